// descriptor_cases CASE [DIR]: what random calls don't reach. Most cases hold on the real kernel too.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/sendfile.h>
#include <sys/shm.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#define FAILS(call, error) assert((call) == -1 && errno == error)

static char sent[3 << 20], received[sizeof sent];
static struct sockaddr_in address = {.sin_family = AF_INET};
static int pair[2];

static int tcp_socket(int option) {
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    assert(!option || !setsockopt(fd, SOL_SOCKET, option, &(int){1}, sizeof(int)));
    return fd;
}

static int listener(int option) {
    int fd = tcp_socket(option);
    address.sin_port = 0, address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert(!bind(fd, &address, sizeof address) && !listen(fd, 1));
    assert(!getsockname(fd, &address, &(socklen_t){sizeof address}));
    return fd;
}

static void connect_pair(int server) {
    assert(!connect(pair[1] = tcp_socket(0), &address, sizeof address));
    pair[0] = accept(server, 0, 0);
}

static int watch(int fd, unsigned events) {
    int epoll = epoll_create1(0);
    assert(!epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &(struct epoll_event){.events = events}));
    return epoll;
}

// A child writes more than any buffer holds: at once, or each time that epoll reports an edge.
static void pump(int uses_edges) {
    struct epoll_event event;
    long count, done = 0;
    int status;
    if (!fork()) {
        int epoll = watch(pair[1], EPOLLOUT | EPOLLET);
        if (!uses_edges) _exit(write(pair[1], sent, sizeof sent) != sizeof sent);
        fcntl(pair[1], F_SETFL, O_NONBLOCK);
        while (done < (long)sizeof sent) {
            if ((count = write(pair[1], sent + done, sizeof sent - done)) > 0) done += count;
            else assert(errno == EAGAIN && epoll_wait(epoll, &event, 1, -1) == 1);
        }
        _exit(0);
    }
    close(pair[1]);
    int nested = watch(watch(pair[0], EPOLLIN), EPOLLIN);
    for (int turn = 0; done < (long)sizeof sent; turn++, done += count) {
        fd_set set = {0};
        FD_SET(pair[0], &set);
        if (turn % 4 == 0) assert(epoll_wait(nested, &event, 1, -1) == 1);
        if (turn % 4 == 1) assert(select(pair[0] + 1, &set, 0, 0, 0) == 1);
        if (turn % 4 == 2) assert(ppoll(&(struct pollfd){pair[0], POLLIN, 0}, 1, 0, 0) == 1);
        assert((count = read(pair[0], received + done, sizeof sent - done)) > 0);
    }
    assert(!memcmp(sent, received, sizeof sent) && read(pair[0], received, 1) == 0);
    assert(wait(&status) > 0 && status == 0);
}

static void blocking(void) {
    for (size_t i = 0; i < sizeof sent; i++) sent[i] = i % 251;
    for (int uses_edges = 0; uses_edges < 2; uses_edges++) {
        assert(!pipe(pair)), pump(uses_edges);
        assert(!socketpair(AF_UNIX, SOCK_STREAM, 0, pair)), pump(uses_edges);
        connect_pair(listener(0)), pump(uses_edges);
    }
}

static void names(void) {
    int server = listener(SO_REUSEADDR);
    FAILS(bind(tcp_socket(SO_REUSEADDR), &address, sizeof address), EADDRINUSE);
    connect_pair(server);
    FAILS(connect(pair[1], &address, sizeof address), EISCONN);
    // The accepted connection keeps the port.
    close(server);
    FAILS(bind(tcp_socket(0), &address, sizeof address), EADDRINUSE);
    assert(!bind(tcp_socket(SO_REUSEADDR), &address, sizeof address));
    FAILS(connect(tcp_socket(0), &address, sizeof address), ECONNREFUSED);
    listener(SO_REUSEPORT);
    FAILS(bind(tcp_socket(0), &address, sizeof address), EADDRINUSE);
    assert(!bind(server = tcp_socket(SO_REUSEPORT), &address, sizeof address) && !listen(server, 1));

    struct sockaddr_un name = {.sun_family = AF_UNIX};
    socklen_t len = sizeof name;
    for (int i = 0; i < 2; i++) pair[i] = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0);
    assert(!bind(server = socket(AF_UNIX, SOCK_STREAM, 0), &name, 2) && !getsockname(server, &name, &len));
    FAILS(bind(pair[0], &name, len), EADDRINUSE);
    FAILS(connect(pair[0], &name, len), ECONNREFUSED);
    assert(!listen(server, 0) && !connect(pair[0], &name, len));
    FAILS(connect(pair[1], &name, len), EAGAIN);
    assert(write(pair[0], "x", 1) == 1 && read(accept(server, 0, 0), received, 2) == 1);
    assert(!connect(pair[1], &name, len) && !close(server));
    FAILS(read(pair[1], received, 1), ECONNRESET);
}

static void time_wait(void) {
    for (int option = 0; option <= SO_REUSEADDR; option += SO_REUSEADDR) {
        for (int first = 0; first < 2; first++) {
            int server = listener(option);
            connect_pair(server);
            assert(!close(server) && !close(pair[first]) && !read(pair[!first], received, 1));
            // The end of a connection is not awaited by `close`, but the state of its socket shows it.
            assert(!shutdown(pair[!first], SHUT_WR));
            while (!shutdown(pair[!first], SHUT_WR)) sched_yield();
            assert(!close(pair[!first]));
            int is_held = first == 0;
            assert(bind(server = tcp_socket(0), &address, sizeof address) == -is_held && !close(server));
            assert(bind(tcp_socket(SO_REUSEADDR), &address, sizeof address) == -(is_held && !option));
        }
    }
}

static int resize(int fd, int option, int bytes) {
    assert(!setsockopt(fd, SOL_SOCKET, option, &bytes, sizeof bytes));
    assert(!getsockopt(fd, SOL_SOCKET, option, &bytes, &(socklen_t){sizeof bytes}));
    return bytes;
}

static void buffers(void) {
    assert(resize(tcp_socket(0), SO_SNDBUF, 1) == 4608 && resize(tcp_socket(0), SO_RCVBUF, 1) == 2304);
    for (size_t i = 0; i < sizeof sent; i++) sent[i] = i % 251;
    int server = listener(0);
    assert(resize(server, SO_RCVBUF, 65536) == 131072);
    connect_pair(server);
    assert(resize(pair[1], SO_SNDBUF, 65536) == 131072);
    long count = send(pair[1], sent, sizeof sent, MSG_DONTWAIT);
    assert(count > 30000 && count < 300000 && recv(pair[0], received, count, MSG_WAITALL) == count);
    pump(1);
}

static void socket_arguments(void) {
    int udp = socket(AF_INET, SOCK_DGRAM, 0), epoll = epoll_create1(0);
    struct sockaddr_un name = {AF_UNIX, "name"};
    struct epoll_event exclusive = {EPOLLIN | EPOLLEXCLUSIVE}, once = {exclusive.events | EPOLLONESHOT};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert(!socketpair(AF_UNIX, SOCK_STREAM, 0, pair));
    FAILS(listen(udp, 1), EOPNOTSUPP);
    FAILS(sendto(udp, "x", 1, 0, &address, sizeof address), EINVAL);
    FAILS(sendto(pair[0], "x", 1, 0, &name, sizeof name), EISCONN);
    FAILS(sendmsg(pair[0], &(struct msghdr){&name, -1}, 0), EINVAL);
    FAILS(setsockopt(tcp_socket(0), SOL_TCP, TCP_MAXSEG, &(int){10}, sizeof(int)), EINVAL);
    FAILS(epoll_ctl(epoll, EPOLL_CTL_ADD, udp, &once), EINVAL);
    FAILS(epoll_ctl(epoll, EPOLL_CTL_ADD, epoll_create1(0), &exclusive), EINVAL);
    assert(!epoll_ctl(epoll, EPOLL_CTL_ADD, udp, &exclusive));
}

static void fairness(void) {
    int epoll = epoll_create1(0);
    struct epoll_event event = {.events = EPOLLIN};
    for (; event.data.fd < 3; event.data.fd++) assert(!epoll_ctl(epoll, EPOLL_CTL_ADD, eventfd(1, 0), &event));
    for (int i = 0; i < 7; i++) assert(epoll_wait(epoll, &event, 1, 0) == 1 && event.data.fd == i % 3);
}

static void order(void) {
    int epoll = epoll_create1(0);
    struct epoll_event events[3], event = {.events = EPOLLIN};
    for (; event.data.fd < 3; event.data.fd++) assert(!epoll_ctl(epoll, EPOLL_CTL_ADD, eventfd(1, 0), &event));
    for (int i = 0; i < 30; i++) {
        assert(epoll_wait(epoll, events, 3, 0) == 3);
        printf("%d%d%d\n", events[0].data.fd, events[1].data.fd, events[2].data.fd);
    }
}

static void arguments(void) {
    long huge[] = {(long)sent, -1}, message[7] = {0, 0, (long)huge, -1};
    int epoll = watch(eventfd(1, 0), EPOLLIN | EPOLLET), timer = timerfd_create(CLOCK_MONOTONIC, 0);
    connect_pair(listener(0));
    FAILS(syscall(SYS_pipe2, 0L, 0), EFAULT);
    FAILS(syscall(SYS_socketpair, AF_UNIX, SOCK_STREAM, 0, 0L), EFAULT);
    FAILS(syscall(SYS_write, pair[0], 0L, 1L << 40), EFAULT);
    FAILS(syscall(SYS_write, pair[0], sent, -1L), EFAULT);
    FAILS(syscall(SYS_writev, pair[0], huge, 1L), EINVAL);
    FAILS(syscall(SYS_readv, pair[0], huge, 1L << 30), EINVAL);
    FAILS(syscall(SYS_sendmsg, pair[0], message, 0), EMSGSIZE);
    FAILS(syscall(SYS_recvmsg, pair[0], -1L, 0), EFAULT);
    FAILS(syscall(SYS_bind, pair[0], sent, -1), EINVAL);
    FAILS(syscall(SYS_getsockname, pair[0], sent, &(int){-1}), EINVAL);
    FAILS(syscall(SYS_setsockopt, pair[0], SOL_SOCKET, SO_KEEPALIVE, 0L, 4), EFAULT);
    FAILS(syscall(SYS_poll, sent, -1, 0), EINVAL);
    FAILS(syscall(SYS_select, -1, 0L, 0L, 0L, 0L), EINVAL);
    FAILS(syscall(SYS_ppoll, 0L, 0, huge, 0L, 8L), EINVAL);
    FAILS(syscall(SYS_timerfd_settime, timer, 0, -8L, 0L), EFAULT);
    FAILS(syscall(SYS_epoll_wait, epoll, sent, 1 << 30, 0), EINVAL);
    FAILS(lseek(pair[0], 0, SEEK_SET), ESPIPE);
    assert(!isatty(pair[0]) && errno == ENOTTY);
    // A bad address loses neither an edge nor data.
    FAILS(syscall(SYS_epoll_wait, epoll, 0L, 1, 0), EFAULT);
    assert(syscall(SYS_epoll_wait, epoll, sent, 1, 0) == 1 && write(pair[1], "x", 1) == 1);
    FAILS(syscall(SYS_read, pair[0], 0L, 1L), EFAULT);
    assert(read(pair[0], received, 2) == 1);
}

static long lap_s(void) {
    static double last;
    struct timespec now;
    double before = last;
    clock_gettime(CLOCK_MONOTONIC, &now);
    last = now.tv_sec + now.tv_nsec / 1e9;
    return last - before + 0.5;
}

static void ignore(int number) { (void)number; }

// The test runs this case only in simulated time.
static void timeouts(void) {
    int timer = timerfd_create(CLOCK_REALTIME, 0), epoll = watch(timer, EPOLLIN | EPOLLET);
    struct itimerspec setting = {.it_interval = {2, 0}};
    struct timeval left = {9, 500000};
    struct epoll_event event;
    fd_set set = {0};
    long count;
    clock_gettime(CLOCK_REALTIME, &setting.it_value);
    setting.it_value.tv_sec += 3, lap_s();
    assert(!timerfd_settime(timer, TFD_TIMER_ABSTIME, &setting, 0));
    assert(epoll_wait(epoll, &event, 1, -1) == 1 && lap_s() == 3);
    assert(epoll_wait(epoll, &event, 1, 5000) == 0 && lap_s() == 5);
    assert(read(timer, &count, 8) == 8 && count == 3);
    FD_SET(timer, &set);
    assert(select(timer + 1, &set, 0, 0, &left) == 1 && lap_s() == 1 && left.tv_sec == 8);

    connect_pair(listener(0));
    assert(!setsockopt(pair[0], SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){2, 0}, sizeof left));
    FAILS(read(pair[0], received, 1), EAGAIN);
    assert(lap_s() == 2 && write(pair[1], "x", 1) == 1);
    assert(recv(pair[0], received, 2, MSG_WAITALL) == 1 && lap_s() == 2);
    // A call with a timeout is not restarted, and nor is a call that has moved bytes.
    signal(SIGALRM, ignore), alarm(1);
    FAILS(read(pair[0], received, 1), EINTR);
    assert(write(pair[0], "x", 1) == 1 && !alarm(1));
    assert(recv(pair[1], received, 2, MSG_WAITALL) == 1 && lap_s() == 2);
}

static void datagrams(void) {
    int server = socket(AF_INET, SOCK_DGRAM, 0), client = socket(AF_INET, SOCK_DGRAM, 0);
    struct sockaddr_in sender;
    socklen_t len = sizeof sender;
    // TCP has its own ports.
    for (int i = 0; listener(0), bind(server, &address, len); i++) assert(i < 9);
    FAILS(bind(client, &address, len), EADDRINUSE);
    FAILS(write(client, "x", 1), EDESTADDRREQ);
    FAILS(sendto(client, sent, 65508, 0, &address, len), EMSGSIZE);
    assert(!connect(client, &address, len) && write(client, "abc", 3) == 3);
    assert(poll(&(struct pollfd){server, POLLIN, 0}, 1, -1) == 1);
    assert(recv(server, received, 1, MSG_PEEK | MSG_TRUNC) == 3);
    assert(recvfrom(server, received, 2, 0, &sender, &len) == 2);
    FAILS(recv(server, received, 1, MSG_DONTWAIT), EAGAIN);
    assert(sendto(socket(AF_INET, SOCK_DGRAM, 0), "stranger", 8, 0, &sender, len) == 8);
    assert(sendto(server, "z", 1, 0, &sender, len) == 1 && read(client, received, 9) == 1);
    assert(!strcmp(received, "zb"));

    assert(!setsockopt(server, SOL_IP, IP_PKTINFO, &(int){1}, sizeof(int)));
    assert(!setsockopt(server, SOL_IP, IP_RECVTTL, &(int){1}, sizeof(int)));
    long control[16];
    struct msghdr message = {&sender, len, &(struct iovec){received, 9}, 1, control, sizeof control, 0};
    assert(write(client, "q", 1) == 1 && recvmsg(server, &message, 0) == 1 && !message.msg_flags);
    struct cmsghdr *first = CMSG_FIRSTHDR(&message), *second = CMSG_NXTHDR(&message, first);
    struct in_pktinfo *info = (struct in_pktinfo *)CMSG_DATA(first);
    assert(first->cmsg_type == IP_PKTINFO && info->ipi_addr.s_addr == htonl(INADDR_LOOPBACK) && info->ipi_ifindex == 1);
    assert(second->cmsg_type == IP_TTL && *(int *)CMSG_DATA(second) == 64 && !CMSG_NXTHDR(&message, second));
    // A reply names its source, as that of a DNS server does.
    message.msg_controllen = CMSG_SPACE(sizeof *info);
    assert(sendmsg(server, &message, 0) == 9 && read(client, received, 9) == 9);
    assert(write(client, "q", 1) == 1 && recvmsg(server, &message, 0) == 1 && message.msg_flags == MSG_CTRUNC);
}

static void signal_descriptor(void) {
    struct signalfd_siginfo info;
    struct epoll_event event;
    sigset_t set = {0};
    sigaddset(&set, SIGCHLD), sigaddset(&set, SIGURG), sigprocmask(SIG_BLOCK, &set, 0), raise(SIGURG);
    int fd = signalfd(-1, &set, 0), epoll = watch(fd, EPOLLIN);
    for (int i = 0; i < 9; i++) {
        if (i && !fork()) _exit(sched_yield());
        assert(i % 2 || epoll_wait(epoll, &event, 1, -1) == 1);
        assert(read(fd, &info, sizeof info) == sizeof info && info.ssi_signo == (i ? SIGCHLD : SIGURG));
        assert(epoll_wait(epoll, &event, 1, 0) == 0);
    }
}

static void send_file(void) {
    int file = open("file", O_RDWR | O_CREAT, 0600);
    off_t offset = 0;
    for (size_t i = 0; i < sizeof sent; i++) sent[i] = i % 251;
    assert(pwrite(file, sent, sizeof sent, 0) == sizeof sent && !socketpair(AF_UNIX, SOCK_STREAM, 0, pair));
    for (int i = 0; i < 2; i++) {
        if (!fork()) {
            while (sendfile(pair[1], file, i ? 0 : &offset, sizeof sent) > 0) {}
            _exit(0);
        }
        assert(recv(pair[0], received, sizeof sent, MSG_WAITALL) == sizeof sent && wait(0) > 0);
        assert(!memcmp(sent, received, sizeof sent));
    }
}

static void segments(void) {
    int id = shmget(IPC_PRIVATE, 4, 0600), *shared = shmat(id, 0, 0);
    struct shmid_ds status;
    assert(!shmctl(id, IPC_STAT, &status) && !shmctl(id, IPC_RMID, 0) && status.shm_nattch == 1);
    if (!fork()) _exit(*shared = 7);
    assert(wait(0) > 0 && *shared == 7 && !shmdt(shared));
}

static void socket_files(void) {
    struct sockaddr_un name = {AF_UNIX, "socket"}, moved = {AF_UNIX, "./moved"};
    struct ucred peer;
    int server = socket(AF_UNIX, SOCK_STREAM, 0), client = socket(AF_UNIX, SOCK_STREAM, 0);
    assert(!bind(server, &name, sizeof name) && !listen(server, 1));
    assert(!chmod("socket", 0700) && !rename("socket", "moved"));
    FAILS(connect(client, &name, sizeof name), ENOENT);
    assert(!connect(client, &moved, sizeof name));
    assert(!getsockopt(client, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}));
    assert(peer.uid == getuid() && !close(server));
    FAILS(connect(socket(AF_UNIX, SOCK_STREAM, 0), &moved, sizeof name), ECONNREFUSED);
    FAILS(bind(socket(AF_UNIX, SOCK_STREAM, 0), &moved, sizeof name), EADDRINUSE);
}

static struct sockaddr_in6 address_v6(const char *ip, int port) {
    struct sockaddr_in6 address = {AF_INET6, port};
    assert(inet_pton(AF_INET6, ip, &address.sin6_addr) == 1);
    return address;
}

static void expect_v6(struct sockaddr_in6 *address, const char *ip) {
    char text[INET6_ADDRSTRLEN];
    assert(address->sin6_family == AF_INET6);
    assert(!strcmp(inet_ntop(AF_INET6, &address->sin6_addr, text, sizeof text), ip));
}

// It needs `::1`.
static void dual_stack(void) {
    for (int is_v6_only = 0; is_v6_only < 2; is_v6_only++) {
        struct sockaddr_in6 any = address_v6("::", 0), peer;
        socklen_t len = sizeof any;
        int server = socket(AF_INET6, SOCK_STREAM, 0), other = socket(AF_INET, SOCK_STREAM, 0);
        assert(!setsockopt(server, SOL_IPV6, IPV6_V6ONLY, &is_v6_only, 4));
        assert(!bind(server, &any, len) && !listen(server, 9) && !getsockname(server, &any, &len));
        expect_v6(&any, "::");
        struct sockaddr_in v4 = {AF_INET, any.sin6_port, {htonl(INADDR_LOOPBACK)}};
        struct sockaddr_in6 own = address_v6("::1", v4.sin_port), mapped = address_v6("::ffff:127.0.0.1", v4.sin_port);
        assert(!connect(socket(AF_INET6, SOCK_STREAM, 0), &own, len) && accept(server, &peer, &len) >= 0);
        expect_v6(&peer, "::1");
        if (is_v6_only) {
            FAILS(connect(socket(AF_INET, SOCK_STREAM, 0), &v4, sizeof v4), ECONNREFUSED);
            FAILS(connect(socket(AF_INET6, SOCK_STREAM, 0), &mapped, len), ECONNREFUSED);
        } else {
            assert(!connect(socket(AF_INET, SOCK_STREAM, 0), &v4, sizeof v4) && accept(server, &peer, &len) >= 0);
            expect_v6(&peer, "::ffff:127.0.0.1");
            assert(!connect(socket(AF_INET6, SOCK_STREAM, 0), &mapped, len));
        }
        v4.sin_addr.s_addr = INADDR_ANY;
        assert(bind(other, &v4, sizeof v4) == is_v6_only - 1);
        FAILS(setsockopt(other, SOL_IPV6, IPV6_V6ONLY, &is_v6_only, 4), ENOPROTOOPT);
    }
    // As `getaddrinfo` does, when it sorts addresses.
    struct sockaddr_in6 own = address_v6("::1", htons(9)), foreign = address_v6("2001:db8::1", 0), from;
    struct sockaddr_in v4 = {AF_INET, htons(9), {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof from;
    int probe = socket(AF_INET6, SOCK_DGRAM, 0);
    FAILS(bind(probe, &foreign, len), EADDRNOTAVAIL);
    assert(!connect(probe, &own, len) && !getsockname(probe, &from, &len));
    expect_v6(&from, "::1");
    assert(!connect(probe, &(struct sockaddr){AF_UNSPEC}, sizeof v4));
    assert(!connect(probe, &v4, sizeof v4) && !getsockname(probe, &from, &len));
    expect_v6(&from, "::ffff:127.0.0.1");
}

// Only for a machine.
static void questions(void) {
    struct ifaddrs *it;
    for (assert(!getifaddrs(&it)); it; it = it->ifa_next)
        if (it->ifa_addr->sa_family == AF_INET)
            printf("%s %s\n", it->ifa_name, inet_ntoa(((struct sockaddr_in *)it->ifa_addr)->sin_addr));
    FAILS(ioctl(0, 0x1234, 0), ENOTTY);
    FAILS(fcntl(0, 999), EINVAL);
    FAILS(setsockopt(tcp_socket(0), SOL_SOCKET, 999, sent, 4), ENOPROTOOPT);
}

static void late_ipv6_only(void) {
    int on = 1;
    for (int type = SOCK_STREAM; type <= SOCK_DGRAM; type++) {
        struct sockaddr_in6 any = {AF_INET6};
        int fd = socket(AF_INET6, type, 0), value = 0;
        assert(!setsockopt(fd, SOL_IPV6, IPV6_V6ONLY, &value, 4) && !bind(fd, (void *)&any, sizeof any));
        FAILS(setsockopt(fd, SOL_IPV6, IPV6_V6ONLY, &on, 4), EINVAL);
        assert(!getsockopt(fd, SOL_IPV6, IPV6_V6ONLY, &value, &(socklen_t){4}) && !value);
    }
}

static int has_peer(int fd, pid_t process, uid_t user) {
    struct ucred peer;
    assert(!getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}));
    return peer.pid == process && peer.uid == user;
}

static void peer_credentials(void) {
    struct sockaddr_un at = {AF_UNIX, "credentials"};
    int listener = socket(AF_UNIX, SOCK_STREAM, 0), pair[2], status;
    assert(has_peer(listener, 0, -1) && has_peer(socket(AF_INET, SOCK_STREAM, 0), 0, -1));
    assert(!bind(listener, (void *)&at, sizeof at) && !listen(listener, 1) && !socketpair(AF_UNIX, SOCK_STREAM, 0, pair));
    assert(has_peer(listener, getpid(), geteuid()));
    pid_t child = fork();
    if (!child) {
        int fd = socket(AF_UNIX, SOCK_STREAM, 0);
        _exit(connect(fd, (void *)&at, sizeof at) || !has_peer(fd, getppid(), geteuid()) || !has_peer(pair[0], getppid(), geteuid()));
    }
    assert(wait(&status) == child && !status && has_peer(accept(listener, 0, 0), child, geteuid()));
}

static void note_child(int signal) {}

static void subreaper(void) {
    int value, status, gate[2];
    pid_t reaper = getpid();
    sigset_t blocked, none;
    assert(!prctl(PR_SET_CHILD_SUBREAPER, 1) && !prctl(PR_GET_CHILD_SUBREAPER, &value) && value && !pipe(gate));
    if (!fork()) {
        assert(!prctl(PR_GET_CHILD_SUBREAPER, &value) && !value);
        if (fork()) _exit(0);
        // The pause lets a simulated reaper begin its wait first.
        assert(read(gate[0], &value, 1) == 1 && !usleep(1000));
        _exit(getppid() == reaper ? 7 : 1);
    }
    assert(wait(&status) > 0 && !status);
    sigemptyset(&none), sigemptyset(&blocked), sigaddset(&blocked, SIGCHLD);
    sigprocmask(SIG_BLOCK, &blocked, 0), signal(SIGCHLD, note_child);
    assert(write(gate[1], "x", 1) == 1);
    FAILS(sigsuspend(&none), EINTR);
    assert(wait(&status) > 0 && WEXITSTATUS(status) == 7);
    FAILS(wait(0), ECHILD);
}

int main(int argc, char **argv) {
    assert(argc < 3 || !chdir(argv[2]));
#define CASE(name) if (!strcmp(argv[1], #name)) name(), puts("ok")
    CASE(blocking);
    CASE(names);
    CASE(dual_stack);
    CASE(time_wait);
    CASE(buffers);
    CASE(socket_arguments);
    CASE(fairness);
    CASE(order);
    CASE(arguments);
    CASE(timeouts);
    CASE(datagrams);
    CASE(signal_descriptor);
    CASE(send_file);
    CASE(segments);
    CASE(socket_files);
    CASE(questions);
    CASE(late_ipv6_only);
    CASE(peer_credentials);
    CASE(subreaper);
}
