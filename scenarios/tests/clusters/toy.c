// A server that keeps a list of numbers, and its clients. $BUG seeds a mistake in either.
//
//   toy server [BACKUP]        acknowledges a number once it is on its disk, and on that of BACKUP
//   toy client write|add|enqueue [PROXY]
//   toy alarm                  sleeps until the date is a minute later
//   toy proxy ADDRESS          passes each request on
//   toy final read|drain ADDRESS
#include <arpa/inet.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/statfs.h>
#include <time.h>
#include <unistd.h>

enum { NUMBERS_MAX = 8000, LIST = 0, LAST = -1 };
static int numbers[NUMBERS_MAX], count, is_read_only, key, timeout_ms = 400, *applied, to_apply[2];
static char answer[8 * NUMBERS_MAX];

static int has(const char *bug) { return strcmp(getenv("BUG"), bug) == 0; }

static void quit(int signal) { _exit(7); }

static void go_on(int signal) {}

static void must(int holds, const char *what) {
    if (holds) return;
    fprintf(stderr, "fatal: %s\n", what);
    if (getenv("FOR")) sleep(atoi(getenv("FOR")));
    if (has("segfaults")) raise(SIGSEGV);
    if (has("catches")) signal(SIGSEGV, quit), *(volatile int *)0 = 0;
    if (has("handles")) signal(SIGSEGV, go_on), raise(SIGSEGV);
    if (has("divides")) raise(SIGFPE);
    if (has("strays")) raise(SIGBUS);
    if (has("aborts")) abort();
    void *volatile block = malloc(4);
    if (has("frees-twice")) free(block), free(block);
    exit(7);
}

static int is_ready(int fd, short event) { return poll(&(struct pollfd){fd, event, 0}, 1, timeout_ms) == 1; }

// Sends a number to store, LIST or LAST. Returns whether a whole line came back.
static int ask(const char *host, int request) {
    struct sockaddr_in to = {AF_INET, htons(7000), {inet_addr(host)}, {0}};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), length = 0, more;
    connect(fd, (struct sockaddr *)&to, sizeof to);
    if (is_ready(fd, POLLOUT) && write(fd, &request, 4) == 4)
        while (is_ready(fd, POLLIN) && (more = read(fd, answer + length, sizeof answer - length)) > 0) length += more;
    close(fd);
    if (length == 0 || answer[length - 1] != '\n') return 0;
    answer[length - 1] = 0;
    return 1;
}

static void install_snapshot(void) {
    int file = creat("/data/snapshot.new", 0600);
    must(write(file, numbers, 4 * count) > 0 && !fsync(file) && !close(file), "cannot write a snapshot");
    must(!rename("/data/snapshot.new", "/data/snapshot") && puts("installed a snapshot"), "cannot install it");
}

// The log is written again, because a failed sync may have left some of it only in the page cache.
static int recover(void) {
    int old = open("/data/log", O_RDONLY), size = old < 0 ? 0 : read(old, numbers, sizeof numbers);
    for (int i = 0; i < size / 4; i++)
        if (numbers[i]) numbers[count++] = numbers[i];
    printf("recovered %d numbers <b>\033[2J\357\277\277\n", count);
    must(!has("no-start") && !(has("no-restart") && count), "cannot open the log");
    must(!has("no-zeros") || count == size / 4, "zeros in the log");
    if (has("hangs") && count) pause();
    while (has("livelocks") && count) install_snapshot();
    if (has("wipes") && count) count = 0, is_read_only = 1;
    if (has("invents") && count) numbers[count++] = 99999;
    int log = open("/data/new", O_WRONLY | O_CREAT | O_TRUNC, 0600);
    must(write(log, numbers, 4 * count) == 4 * count && !fsync(log), "cannot copy the log");
    must(!rename("/data/new", "/data/log") && !fsync(open("/data", O_RDONLY)), "cannot rename");
    return log;
}

static int listening(void) {
    struct sockaddr_in any = {AF_INET, htons(7000), {0}, {0}};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    must(!bind(listener, (struct sockaddr *)&any, sizeof any) && !listen(listener, 128), "cannot listen");
    return listener;
}

// A second process applies each number, and nobody waits for that.
static void apply_late(void) {
    applied = mmap(0, 4, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    *applied = count ? numbers[count - 1] : 0;
    must(!pipe(to_apply), "no pipe");
    if (fork()) return;
    while (read(to_apply[0], applied, 4) == 4) {
    }
    exit(0);
}

static void serve(const char *backup) {
    timeout_ms = 200;
    int log = has("no-disk") ? creat("/tmp/log", 0600) : recover();
    if (has("no-disk")) socket(AF_INET, SOCK_RAW, 0);
    int listener = listening(), request;
    if (has("applies-late")) apply_late();
    for (;;) {
        int fd = accept(listener, 0, 0);
        if (!is_ready(fd, POLLIN) || read(fd, &request, 4) != 4) {
        } else if (request == LAST) {
            int last = applied ? *applied : count ? numbers[count - 1] : 0;
            last ? dprintf(fd, "%d\n", last) : dprintf(fd, "null\n");
        } else if (request == LIST) {
            if (has("no-list")) continue;
            char *end = answer;
            *end = 0;
            for (int i = 0; i < count; i++) end += sprintf(end, i ? ",%d" : "%d", numbers[i]);
            dprintf(fd, "[%s]\n", answer);
        } else if (!is_read_only) {
            struct statfs disk;
            must(!has("checks-space") || (!fstatfs(log, &disk) && disk.f_bavail), "no space");
            must(!(has("exits") && request > 20), "too many numbers");
            must(write(log, &request, 4) >= (has("ignores-short") ? 1 : 4) && (has("late-sync") || !fsync(log)), "cannot append");
            numbers[count++] = request;
            if (applied) must(write(to_apply[1], &request, 4) == 4, "cannot apply");
            if (!backup || ask(backup, request) || has("ignores-backup")) dprintf(fd, "done\n");
        }
        close(fd);
        if (has("renames-first") && request > 0 && count % 8 == 0) {
            log = creat("/data/new", 0600);
            must(!rename("/data/new", "/data/log") && write(log, numbers, 4 * count) > 0, "cannot compact");
        }
        if (has("late-sync")) must(!usleep(10000) && !fsync(log), "cannot sync");
    }
}

static void proxy(const char *host) {
    int is_later = !access("/data/started", F_OK), is_broken = has("never-serves") || (has("serves-once") && is_later);
    close(creat("/data/started", 0600));
    for (int listener = listening(), request;;) {
        int fd = accept(listener, 0, 0);
        if (!is_ready(fd, POLLIN) || read(fd, &request, 4) != 4) {
        } else if ((has("holds-later") || has("half-answers")) && is_later) {
            if (has("half-answers")) dprintf(fd, "do");
            continue;
        } else if (is_broken || (has("wears-out") && request > 14)) {
            dprintf(fd, "error");
        } else if (ask(host, request)) {
            dprintf(fd, "%s\n", answer);
        }
        close(fd);
    }
}

static int operate(const char *host, const char *f, int request) {
    const char *entry = "{\"process\":%d,\"type\":\"%s\",\"f\":\"%s\",\"value\":%s,\"key\":%s}\n";
    char value[16] = "null", *name = key == 0 ? "null" : key == 1 ? "1" : "2";
    if (request > 0) sprintf(value, "%d", request);
    int process = has("later");
    if (!has("late-invoke")) printf(entry, process, "invoke", f, value, name);
    int is_ok = ask(host, request);
    if (has("late-invoke")) printf(entry, process, "invoke", f, value, name);
    printf(entry, process, is_ok ? "ok" : request > 0 ? "info" : "fail", f, is_ok && request <= 0 ? answer : value, name);
    return is_ok;
}

int main(int argc, char **argv) {
    setvbuf(stdout, 0, _IOLBF, 0);
    signal(SIGPIPE, SIG_IGN);
    if (!strcmp(argv[1], "server")) serve(argc > 2 ? argv[2] : 0);
    if (!strcmp(argv[1], "alarm")) {
        clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &(struct timespec){time(0) + 60, 0}, 0);
        return puts("awake"), pause();
    }
    if (!strcmp(argv[1], "proxy")) proxy(argv[2]);
    if (!strcmp(argv[1], "final")) {
        must(!has("bad-final"), "a typo");
        return has("idle-final") ? 0 : !operate(argv[3], argv[2], has("last") ? LAST : LIST);
    }
    if (has("chatter")) puts("connecting");
    if (has("patient")) timeout_ms = -1;
    usleep(200000);
    for (int number = has("later") ? 5000 : 1;; number++) {
        while (has("half-line") && number == 15) printf("{"), fflush(stdout), pause();
        // The server has one register, so the late read of the first key gets a wrong answer.
        if (has("moves-on") || has("rereads")) key = number == 1 ? 1 : 2;
        const char *host = argc > 3 && number % 2 ? argv[3] : "10.0.0.1";
        must(operate(host, argv[2], number) || !has("gives-up"), "no answer");
        if (has("rereads") && number == 30) key = 1;
        // Each read directly follows a successful write.
        if (has("covers-up")) {
            if (operate(host, argv[2], ++number)) operate(host, "read", LAST);
            usleep(100000);
            continue;
        }
        do usleep(100000);
        while (!strcmp(argv[2], "write") && !has("never-reads") && !operate("10.0.0.1", "read", LAST));
    }
}
