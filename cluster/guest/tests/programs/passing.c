// passing CASE DIR: passes descriptors over Unix sockets. Each case but `cycle` holds on the real kernel too.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/wait.h>
#include <unistd.h>

#define FAILS(call, error) assert((call) == -1 && errno == error)

static int pair[2], got[4], got_count, got_flags;
static char text[16];
static union { struct cmsghdr header; char bytes[2048]; } control;

static long give(const char *data, int count, int *fds) {
    control.header = (struct cmsghdr){CMSG_LEN(4 * count), SOL_SOCKET, SCM_RIGHTS};
    memcpy(CMSG_DATA(&control.header), fds, 4 * count);
    struct iovec part = {(char *)data, strlen(data)};
    return sendmsg(pair[0], &(struct msghdr){0, 0, &part, 1, &control, CMSG_SPACE(4 * count)}, 0);
}

// Reads up to `len` bytes, with room for `room` descriptors.
static long take(int len, int room, int flags) {
    struct iovec part = {memset(text, 0, sizeof text), len};
    struct msghdr message = {0, 0, &part, 1, &control, room ? CMSG_LEN(4 * room) : 0};
    long result = recvmsg(pair[1], &message, flags);
    got_count = message.msg_controllen ? (control.header.cmsg_len - CMSG_LEN(0)) / 4 : 0;
    got_flags = message.msg_flags;
    memcpy(got, CMSG_DATA(&control.header), 4 * got_count);
    return result;
}

// Sends the writing end of a new pipe, and returns its reading end.
static int give_pipe(const char *data) {
    int ends[2];
    assert(!pipe2(ends, O_NONBLOCK) && give(data, 1, ends + 1) == strlen(data) && !close(ends[1]));
    return ends[0];
}

static int has_writer(int reader) { return read(reader, &(char){0}, 1) != 0; }

static void kinds(void) {
    int status, ends[2];
    assert(!socketpair(AF_UNIX, SOCK_STREAM, 0, pair));
    if (!fork()) {
        int lowest = dup(0);
        assert(!close(lowest) && take(9, 4, MSG_CMSG_CLOEXEC) == 1 && got_count == 3);
        assert(got_flags == MSG_CMSG_CLOEXEC);
        for (int i = 0; i < 3; i++) assert(got[i] == lowest + i && fcntl(got[i], F_GETFD) == FD_CLOEXEC);
        assert(write(got[0], "child", 5) == 5 && !fsync(got[0]) && !flock(got[0], LOCK_EX | LOCK_NB));
        assert(read(got[2], text, 1) == 1 && !text[0] && write(got[1], "pipe", 4) == 4);
        _exit(0);
    }
    int file = open("file", O_RDWR | O_CREAT, 0600), zeros = open("/dev/zero", O_RDONLY);
    assert(!pipe(ends) && write(file, "parent ", 7) == 7 && !flock(file, LOCK_EX));
    assert(give("x", 3, (int[]){file, ends[1], zeros}) == 1 && !close(ends[1]) && !close(zeros));
    assert(wait(&status) > 0 && !status && lseek(file, 0, SEEK_CUR) == 12);
    assert(read(ends[0], text, 9) == 4 && read(ends[0], text, 9) == 0);
}

static void boundaries(void) {
    assert(!socketpair(AF_UNIX, SOCK_STREAM, 0, pair) && write(pair[0], "ab", 2) == 2);
    give_pipe("cd"), give_pipe("ef"), assert(write(pair[0], "gh", 2) == 2);
    assert(take(1, 4, 0) == 1 && got_count == 0);
    assert(take(9, 4, MSG_PEEK) == 3 && got_count == 1 && !close(got[0]));
    assert(take(9, 4, MSG_WAITALL) == 3 && got_count == 1 && !strcmp(text, "bcd") && !fcntl(got[0], F_GETFD));
    assert(take(1, 4, 0) == 1 && got_count == 1);
    assert(take(9, 4, 0) == 3 && got_count == 0);
    for (int type = SOCK_DGRAM; type <= SOCK_SEQPACKET; type += SOCK_SEQPACKET - SOCK_DGRAM) {
        assert(!socketpair(AF_UNIX, type, 0, pair) && write(pair[0], "ab", 2) == 2);
        give_pipe(""), give_pipe("cd");
        assert(take(9, 4, 0) == 2 && got_count == 0 && take(9, 4, 0) == 0 && got_count == 1);
        assert(take(1, 4, 0) == 1 && got_count == 1 && got_flags == MSG_TRUNC);
    }
}

static void losses(void) {
    assert(!socketpair(AF_UNIX, SOCK_STREAM, 0, pair));
    int reader = give_pipe("a");
    assert(has_writer(reader) && read(pair[1], text, 9) == 1 && !has_writer(reader));
    reader = give_pipe("b");
    assert(take(9, 0, 0) == 1 && got_flags == MSG_CTRUNC && !has_writer(reader));
    assert(give("c", 2, (int[]){reader, reader}) == 1);
    assert(take(9, 1, 0) == 1 && got_count == 1 && got_flags == MSG_CTRUNC);
    assert(!has_writer(give_pipe("")));
    FAILS(give("d", 1, (int[]){999}), EBADF);
    FAILS(give("d", 1, (int[]){-1}), EBADF);
    FAILS(give("d", 254, (int[254]){0}), EINVAL);
    FAILS(sendmsg(pair[0], &(struct msghdr){.msg_control = &control, .msg_controllen = 32}, 0), EINVAL);
    reader = give_pipe("e");
    assert(!close(pair[1]) && !has_writer(reader));
}

// Leaves a listener in a socket that only its own queue refers to.
static void cycle(void) {
    struct sockaddr_in address = {AF_INET, htons(7000)};
    int server = socket(AF_INET, SOCK_STREAM, 0);
    assert(!bind(server, &address, sizeof address) && !listen(server, 1));
    assert(!socketpair(AF_UNIX, SOCK_STREAM, 0, pair) && give("x", 2, (int[]){server, pair[1]}) == 1);
}

int main(int argc, char **argv) {
    assert(!chdir(argv[2]));
#define CASE(name) if (!strcmp(argv[1], #name)) name(), puts("ok")
    CASE(kinds);
    CASE(boundaries);
    CASE(losses);
    CASE(cycle);
}
