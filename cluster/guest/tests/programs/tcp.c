// tcp STEP[=NUMBER]...: one end of a connection to 10.0.0.1, for a simulated machine only.
// Only `offer` does not block. A step that fails prints its error, and `time` prints the seconds since the start.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static struct sockaddr_in address = {.sin_family = AF_INET};
static unsigned char bytes[4 << 20];
static unsigned sent, received;
static int server, fd;
static double start;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static unsigned char byte_at(unsigned position) { return position * 2654435761U >> 24; }
static int set(int level, int name, int value) { return setsockopt(fd, level, name, &value, sizeof value); }

static long put(long len) {
    for (long i = 0; i < len; i++) bytes[i] = byte_at(sent + i);
    long count = send(fd, bytes, len, MSG_NOSIGNAL);
    if (count > 0) sent += count;
    if (count >= 0 && count < len) printf("sent only %ld\n", count);
    return count;
}

static long get(long len) {
    long count = recv(fd, bytes, len, MSG_WAITALL);
    for (long i = 0; i < count; i++) assert(bytes[i] == byte_at(received++));
    return count;
}

static long step(const char *name, long number) {
#define IS(text) !strcmp(name, text)
    if (IS("listen")) {
        server = socket(AF_INET, SOCK_STREAM, 0);
        return bind(server, &address, sizeof address) ?: listen(server, number);
    }
    if (IS("accept") || IS("connect")) sent = received = 0;
    if (IS("accept")) return fd = accept(server, 0, 0);
    if (IS("connect")) {
        // The number is the local port, if it is not 0.
        struct sockaddr_in local = {.sin_family = AF_INET, .sin_port = htons(number)};
        fd = socket(AF_INET, SOCK_STREAM, 0);
        return bind(fd, &local, sizeof local) ?: connect(fd, &address, sizeof address);
    }
    if (IS("send")) return put(number);
    if (IS("receive")) return (number = get(number)) < 0 ? -1 : printf("received %ld\n", number);
    if (IS("reads")) {
        // Prints what each read returns, up to the end of the stream.
        while ((number = recv(fd, bytes, sizeof bytes, 0)) > 0) printf("%ld\n", number);
        return number;
    }
    if (IS("offer")) return printf("%ld\n", send(fd, bytes, number, MSG_DONTWAIT));
    if (IS("send-buffer")) return set(SOL_SOCKET, SO_SNDBUF, number);
    if (IS("pieces")) {
        for (long len; number > 0; number -= len) {
            len = 1 + rand() % (1 << rand() % 18) % number;
            assert(put(len) == len && !usleep(rand() % 20000));
        }
        return 0;
    }
    if (IS("ask") || IS("answer")) {
        while (number--) assert(IS("ask") ? put(9) == 9 && get(9) == 9 : get(9) == 9 && put(9) == 9);
        return 0;
    }
    if (IS("keep-alive"))
        return set(SOL_SOCKET, SO_KEEPALIVE, 1) | set(SOL_TCP, TCP_KEEPIDLE, number) |
               set(SOL_TCP, TCP_KEEPINTVL, 2) | set(SOL_TCP, TCP_KEEPCNT, 3);
    if (IS("user-timeout")) return set(SOL_TCP, TCP_USER_TIMEOUT, number * 1000);
    if (IS("send-timeout"))
        return setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &(struct timeval){number, 0}, sizeof(struct timeval));
    if (IS("shutdown")) return shutdown(fd, SHUT_WR);
    if (IS("close")) return close(fd);
    if (IS("sleep")) return sleep(number);
    if (IS("time")) return printf("%.0f s\n", now() - start);
    if (IS("udp-bind")) return bind(fd = socket(AF_INET, SOCK_DGRAM, 0), &address, sizeof address);
    if (IS("udp-connect")) return connect(fd = socket(AF_INET, SOCK_DGRAM, 0), &address, sizeof address);
    if (IS("raw")) return socket(AF_INET, SOCK_RAW, IPPROTO_ICMP);
    abort();
}

int main(int argc, char **argv) {
    setlinebuf(stdout);
    address.sin_port = htons(7000), address.sin_addr.s_addr = inet_addr("10.0.0.1");
    start = now();
    for (int i = 1; i < argc; i++) {
        char *name = strsep(&argv[i], "=");
        if (step(name, argv[i] ? atol(argv[i]) : 0) < 0) printf("%s: %s\n", name, strerror(errno));
    }
}
