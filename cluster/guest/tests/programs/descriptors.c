// descriptors FIRST COUNT real|simulated old|new: makes random calls for each seed, and prints the
// results. Without arguments, it prints the last argument that suits this kernel.
// No call blocks, and no buffer comes near its size, so the output depends only on the seeds.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/uio.h>
#include <unistd.h>

enum { FIRST = 20, END = 27, STEPS = 150, WRITES = 30 };
static enum kind { CLOSED, PIPE, COUNTER, EPOLL, STREAM, PACKETS, DATAGRAMS, TCP, LISTENER } kinds[END];
static const char *names[] = {"closed", "pipe", "eventfd", "epoll", "stream",
                              "packets", "datagrams", "tcp", "listener"};
static unsigned long state;
static int is_real, is_old_kernel, writes, barrier[2], on = 1;
static volatile sig_atomic_t signals;

static unsigned draw(unsigned count) {
    state = state * 6364136223846793005UL + 1442695040888963407UL;
    return (state >> 33) % count;
}

static int maybe(int flag, int one_in) { return draw(one_in) ? 0 : flag; }
static int any(void) { return FIRST + draw(END - FIRST); }
static void count_signal(int number) { signals += number == SIGPIPE; }

static int prefer(enum kind low, enum kind high) {
    int fd = any();
    for (int i = 0; i < 12 && (kinds[fd] < low || kinds[fd] > high); i++) fd = any();
    return fd;
}

static long show(const char *call, int fd, long result) {
    int error = errno;
    printf("\n%s %s %d: ", call, names[kinds[fd]], fd);
    result < 0 ? printf("%s", strerror(error)) : printf("%ld", result);
    return result;
}

// Packets that one processor sends over loopback arrive in order, so those sent earlier, and the
// answers to them, have arrived after a few turns on another connection.
static void flush_loopback(void) {
    char byte = 0;
    for (int i = 0; i < 4; i++)
        assert(write(barrier[i % 2], &byte, 1) == 1 && read(barrier[1 - i % 2], &byte, 1) == 1);
}

// Waits until the real kernel's TCP has nothing left to send or to acknowledge.
static void settle(void) {
    for (int is_busy = is_real; is_busy;) {
        is_busy = 0;
        flush_loopback();
        for (int fd = FIRST; fd < END; fd++) {
            struct tcp_info info;
            int queued;
            if (kinds[fd] != TCP) continue;
            assert(!setsockopt(fd, SOL_TCP, TCP_QUICKACK, &on, sizeof on));
            assert(!getsockopt(fd, SOL_TCP, TCP_INFO, &info, &(socklen_t){sizeof info}));
            assert(!ioctl(fd, TIOCOUTQ, &queued));
            is_busy |= info.tcpi_state == TCP_SYN_SENT || (queued && info.tcpi_state != TCP_CLOSE);
        }
        if (is_busy) poll(0, 0, 1);
    }
}

static int place(int new, enum kind kind) {
    int fd = prefer(CLOSED, CLOSED), was_tcp = kinds[fd] >= TCP;
    assert(dup2(new, fd) == fd && !close(new));
    kinds[fd] = kind;
    show("open", fd, 0);
    if (was_tcp) settle();
    return fd;
}

static int tcp_socket(int flags) {
    int fd = socket(AF_INET, SOCK_STREAM | flags, 0);
    assert(!setsockopt(fd, SOL_TCP, TCP_NODELAY, &on, sizeof on));
    return fd;
}

static int bound_socket(int flags) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    int fd = tcp_socket(flags);
    assert(!bind(fd, &address, sizeof address));
    return fd;
}

static int connect_to(int server, int flags) {
    struct sockaddr_in address;
    int fd = tcp_socket(flags);
    assert(!getsockname(server, &address, &(socklen_t){sizeof address}));
    assert(connect(fd, &address, sizeof address) ? errno == EINPROGRESS : !flags);
    assert(poll(&(struct pollfd){fd, POLLOUT, 0}, 1, -1) == 1);
    return fd;
}

static void open_tcp(void) {
    int server = bound_socket(SOCK_NONBLOCK), variant = draw(6);
    if (variant > 0) assert(!listen(server, 8));
    int client = connect_to(server, SOCK_NONBLOCK);
    if (variant > 0) assert(poll(&(struct pollfd){server, POLLIN, 0}, 1, -1) == 1);
    if (variant > 1) place(accept4(server, 0, 0, SOCK_NONBLOCK), TCP);
    variant == 1 ? place(server, LISTENER) : close(server);
    place(client, TCP);
}

static void open_something(void) {
    static const int types[] = {SOCK_STREAM, SOCK_SEQPACKET, SOCK_DGRAM};
    enum kind kind = PIPE + draw(LISTENER);
    int pair[2];
    if (kind >= TCP) {
        open_tcp();
    } else if (kind == EPOLL) {
        place(epoll_create1(0), kind);
    } else if (kind == COUNTER) {
        place(eventfd(2, EFD_NONBLOCK | maybe(EFD_SEMAPHORE, 2)), kind);
    } else {
        if (kind == PIPE) assert(!pipe2(pair, O_NONBLOCK));
        else assert(!socketpair(AF_UNIX, types[kind - STREAM] | SOCK_NONBLOCK, 0, pair));
        place(pair[0], kind);
        place(pair[1], kind);
    }
}

static void put(int fd) {
    static const unsigned long counts[] = {0, 1, 2, -3UL, -2UL, -1UL};
    char bytes[16];
    size_t len = draw(sizeof bytes) + (kinds[fd] == PACKETS && is_old_kernel);
    struct iovec parts[] = {{bytes, len / 2}, {bytes + len / 2, len - len / 2}};
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = 2};
    for (size_t i = 0; i < sizeof bytes; i++) bytes[i] = draw(256);
    if (writes++ >= WRITES) return;
    signals = 0;
    if (kinds[fd] == COUNTER) show("write", fd, write(fd, &counts[draw(6)], len ? 8 : 4));
    else if (!draw(3)) show("write", fd, write(fd, bytes, len));
    else if (!draw(3)) show("writev", fd, writev(fd, parts, 2));
    else if (!draw(2)) show("send", fd, send(fd, bytes, len, maybe(MSG_NOSIGNAL, 2)));
    else show("sendmsg", fd, sendmsg(fd, &message, 0));
    printf(" of %zu%s", len, signals ? " SIGPIPE" : "");
}

static void get(int fd) {
    unsigned long bytes[2] = {0};
    size_t len = 1 + draw(sizeof bytes);
    struct iovec parts[] = {{bytes, len / 2}, {bytes + 1, len - len / 2}};
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = 2};
    int flags = maybe(MSG_PEEK, 3);
    // On Unix streams, Linux loses a pending error when MSG_WAITALL returns less than all.
    if (kinds[fd] != STREAM) flags |= maybe(kinds[fd] == TCP ? MSG_WAITALL : MSG_TRUNC, 3);
    if (!draw(3)) show("read", fd, read(fd, bytes, len - 1));
    else if (!draw(3)) show("readv", fd, readv(fd, parts, 2));
    else if (!draw(2)) show("recv", fd, recv(fd, bytes, len, flags));
    else show("recvmsg", fd, recvmsg(fd, &message, flags));
    printf(" of %zu, flags %x %x: %lx %lx", len, flags, message.msg_flags, bytes[0], bytes[1]);
}

static int draw_events(void) {
    int bits = draw(16);
    return (bits & 3 ? POLLIN : 0) | (bits & 4 ? POLLOUT : 0) | (bits & 8 ? POLLRDHUP : 0);
}

static void control(int fd, int step) {
    static const int operations[] = {EPOLL_CTL_ADD, EPOLL_CTL_ADD, EPOLL_CTL_MOD, EPOLL_CTL_DEL};
    int epoll = prefer(EPOLL, EPOLL), operation = operations[draw(4)];
    struct epoll_event event = {draw_events(), {.u64 = step}};
    // Linux repeats the edge of a writable Unix socket whenever its peer reads. The machine doesn't.
    int is_unix = kinds[fd] >= STREAM && kinds[fd] < TCP;
    if (kinds[fd] != EPOLL && !(is_unix && event.events & EPOLLOUT)) event.events |= maybe(EPOLLET, 2);
    event.events |= maybe(EPOLLONESHOT, 5);
    show("epoll_ctl", fd, epoll_ctl(epoll, operation, fd, &event));
    printf(" in %d, operation %d, %d=%x", epoll, operation, step, event.events);
}

static void wait_epoll(int fd) {
    struct epoll_event events[STEPS];
    int found[STEPS] = {0}, count = show("epoll_wait", fd, epoll_wait(fd, events, STEPS, 0));
    for (int i = 0; i < count; i++) found[events[i].data.u64] = events[i].events;
    for (int i = 0; i < STEPS; i++)
        if (found[i]) printf(" %d=%x", i, found[i]);
}

static void poll_all(void) {
    struct pollfd entries[END];
    for (int fd = 0; fd < END; fd++) entries[fd] = (struct pollfd){fd < FIRST ? -1 : fd, draw_events(), 1};
    printf("\npoll %d", poll(entries, END, 0));
    for (int fd = FIRST; fd < END; fd++) printf(" %s=%x", names[kinds[fd]], entries[fd].revents);
}

static void select_some(int fd) {
    fd_set sets[3] = {0};
    FD_SET(fd, sets);
    for (int i = 0; i < 9; i++) FD_SET(prefer(PIPE, LISTENER), &sets[i % 3]);
    show("select", fd, select(END, sets, sets + 1, sets + 2, &(struct timeval){0}));
    for (int i = 0; i < 3; i++) printf(" %lx", sets[i].fds_bits[0] >> FIRST);
}

static void inspect(int fd) {
    static const int options[] = {SO_ERROR, SO_ERROR, SO_TYPE, SO_ACCEPTCONN, SO_PROTOCOL, SO_LINGER};
    int value = 0;
    socklen_t len = 2;
    if (!draw(5)) show("F_GETFL", fd, fcntl(fd, F_GETFL));
    else if (!draw(4)) show("getpeername", fd, getpeername(fd, (struct sockaddr *)&value, &len));
    else if (!draw(2) && kinds[fd] >= STREAM) show("FIONREAD", fd, ioctl(fd, FIONREAD, &value));
    else show("getsockopt", fd, getsockopt(fd, SOL_SOCKET, options[draw(6)], &value, &len));
    printf(" %d %u", value, len);
}

static int reset_on_close(int fd) {
    return setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
}

static void act(int step) {
    int fd = draw(20) ? prefer(PIPE, LISTENER) : any(), was_tcp = kinds[fd] >= TCP, value;
    switch (step < 2 ? 0 : draw(40)) {
    case 0: open_something(); break;
    case 1: show("close", fd, close(fd)), kinds[fd] = CLOSED; break;
    case 2:
        if (draw(2)) show("linger", fd, reset_on_close(fd));
        else if (kinds[fd]) show("dup", fd, place(dup(fd), kinds[fd]));
        break;
    case 3 ... 4:
        if (kinds[fd] != LISTENER) show("shutdown", fd, shutdown(fd, value = draw(4))), printf(" %d", value);
        break;
    case 5:
        fd = prefer(LISTENER, LISTENER);
        value = accept4(fd, 0, 0, SOCK_NONBLOCK);
        if (!show("accept", fd, value < 0 ? -1 : 0)) place(value, TCP);
        break;
    case 6 ... 13: put(fd); break;
    case 14 ... 20: get(fd); return;
    case 21 ... 25: control(fd, step); return;
    case 26 ... 32: wait_epoll(prefer(EPOLL, EPOLL)); return;
    case 33 ... 35: poll_all(); return;
    case 36: select_some(fd); return;
    default: inspect(fd); return;
    }
    if (was_tcp) settle();
}

// Kernels differ in whether a close with one unread empty packet resets the peer. Recent ones with
// CONFIG_AF_UNIX_OOB don't, and nor does a machine. Only the others are compared without empty packets.
static int probe(void) {
    int pair[2];
    assert(!socketpair(AF_UNIX, SOCK_SEQPACKET, 0, pair) && !send(pair[0], "", 0, 0) && !close(pair[1]));
    return puts(read(pair[0], &(char){0}, 1) ? "old" : "new") < 0;
}

int main(int argc, char **argv) {
    if (argc == 1) return probe();
    is_old_kernel = !strcmp(argv[4], "old");
    signal(SIGPIPE, count_signal);
    for (int fd = 3; fd < END; fd++) close(fd);
    if ((is_real = !strcmp(argv[3], "real"))) {
        cpu_set_t set = {0};
        CPU_SET(sched_getcpu(), &set);
        int server = bound_socket(0);
        assert(!sched_setaffinity(0, sizeof set, &set) && !listen(server, 1));
        barrier[0] = connect_to(server, 0);
        barrier[1] = accept(server, 0, 0);
    }
    for (int seed = atoi(argv[1]), end = seed + atoi(argv[2]); seed < end; seed++) {
        printf("seed %d", seed);
        state = seed, writes = 0;
        place(epoll_create1(0), EPOLL);
        for (int step = 0; step < STEPS; step++) act(step);
        for (int fd = FIRST; fd < END; fd++) {
            // Leaves no port of the host in TIME-WAIT.
            if (kinds[fd] == TCP) reset_on_close(fd);
            close(fd), kinds[fd] = CLOSED;
        }
        puts("");
    }
}
