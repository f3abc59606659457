// Calls that signals must not interrupt, and one that they must. The argument names the case.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ptrace.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <unistd.h>

#define MUST(holds) ((holds) ? (void)0 : (perror(#holds), exit(1)))

static volatile sig_atomic_t signals;

// A call that is restarted without end fails the test instead of hanging it.
static void count(int signal) {
    if (++signals > 1000) _exit(1);
}

static void alarm_after(long first_us, long then_us) {
    setitimer(ITIMER_REAL, &(struct itimerval){{0, then_us}, {0, first_us}}, NULL);
}

static void change_files(void) {
    for (int round = 0; signals < 300; round++) {
        struct statfs about;
        FILE *file;
#define UNDER_SIGNAL(holds) (alarm_after(1 + round % 40, 0), MUST(holds))
        UNDER_SIGNAL((file = fopen("a", "w")) && fclose(file) == 0);
        UNDER_SIGNAL(syscall(SYS_renameat2, AT_FDCWD, "a", AT_FDCWD, "b", 0) == 0);
        UNDER_SIGNAL(unlink("b") == 0);
        UNDER_SIGNAL(mkdir("d", 0755) == 0);
        UNDER_SIGNAL(rmdir("d") == 0);
        UNDER_SIGNAL(statfs(".", &about) == 0);
    }
}

static void open_fifo(void) {
    MUST(mkfifo("fifo", 0600) == 0);
    alarm_after(5000, 5000);
    MUST(open("fifo", O_WRONLY) == -1 && errno == EINTR);
}

static void ignore_signals(void) {
    int ends[2], poll = epoll_create1(0);
    struct epoll_event event = {EPOLLIN};
    MUST(pipe(ends) == 0 && epoll_ctl(poll, EPOLL_CTL_ADD, ends[0], &event) == 0);
    if (fork() == 0) {
        // Each change of a file lets the parent run.
        for (int round = 0; round < 100; round++)
            MUST(kill(getppid(), SIGWINCH) == 0 && mkdir("d", 0755) == 0 && rmdir("d") == 0);
        exit(write(ends[1], "", 1));
    }
    MUST(epoll_wait(poll, &event, 1, -1) == 1);
}

static void trace_child(void) {
    int child = fork();
    while (child == 0) pause();
    MUST(ptrace(PTRACE_SEIZE, child, 0, 0) == 0);
}

int main(int argc, char **argv) {
    int status;
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = count}, NULL);
    // In a child, so that descendants are tested too.
    if (fork() != 0) return wait(&status) < 0 || status != 0;
    if (!strcmp(argv[1], "files")) change_files();
    else if (!strcmp(argv[1], "fifo")) open_fifo();
    else if (!strcmp(argv[1], "ignored")) ignore_signals();
    else trace_child();
    MUST(mkdir("done", 0755) == 0);
}
