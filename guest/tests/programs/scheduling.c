// scheduling CASE: threads for a stall to hold, and loops that never end. For a simulated machine only.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static volatile int flag;

static void *idle(void *unused) {
    while (pause()) {}
    return 0;
}

// Prints its name once a second.
static void *tick(void *name) {
    prctl(PR_SET_NAME, name);
    while (!sleep(1)) dprintf(1, "%s\n", (char *)name);
    return 0;
}

static void spawn(void *(*body)(void *), char *argument) { pthread_create(&(pthread_t){0}, 0, body, argument); }
static void ignore(int signal) {}

static void tickers(void) {
    if (!fork()) tick("child");
    for (int i = 0; i < 9; i++) spawn(idle, 0);
    spawn(tick, "sibling");
    idle(0);
}

static void *raise_flag(void *unused) {
    sleep(1);
    flag = 1;
    return 0;
}

static void spinner(void) {
    spawn(raise_flag, 0);
    usleep(500000);
    while (!flag) {}
}

static void *replace(void *unused) {
    sleep(1);
    execl("/bin/echo", "echo", "replaced", NULL);
    return 0;
}

static void replaced(void) { spawn(replace, 0), idle(0); }

static void writes(void) {
    for (;;) dprintf(1, "again\n");
}

static void reads_clock(void) {
    for (;;) clock_gettime(CLOCK_MONOTONIC, &(struct timespec){0});
}

// This call never stops at the simulator, and spends its time in the kernel.
static void reads_zeros(void) {
    static char bytes[16 << 20];
    for (int zeros = open("/dev/zero", O_RDONLY); pread(zeros, bytes, sizeof bytes, 0) > 0;) {}
}

static void faults(void) {
    signal(SIGSEGV, ignore);
    *(volatile int *)(long)flag = 1;
}

static void alarms(void) {
    signal(SIGALRM, SIG_IGN);
    setitimer(ITIMER_REAL, &(struct itimerval){{0, 1}, {0, 1}}, 0);
    idle(0);
}

int main(int argc, char **argv) {
    prctl(PR_SET_NAME, "first");
#define CASE(name) if (!strcmp(argv[1], #name)) return name(), 0
    CASE(tickers);
    CASE(spinner);
    CASE(replaced);
    CASE(writes);
    CASE(reads_clock);
    CASE(reads_zeros);
    CASE(faults);
    CASE(alarms);
    return 2;
}
