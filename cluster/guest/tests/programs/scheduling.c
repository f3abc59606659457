// scheduling CASE: threads for a stall to hold, and loops that never end. For a simulated machine only.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/time.h>
#include <sys/wait.h>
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

// After a second, the child makes 300 calls.
static void awaits_child(void) {
    if (fork()) return (void)wait(0);
    sleep(1);
    for (int round = 0; round < 100; round++) close(open("/dev/null", O_RDONLY)), usleep(1000);
    sleep(1);
}

static void writes(void) {
    for (;;) dprintf(1, "again\n");
}

static void reads_clock(void) {
    for (;;) clock_gettime(CLOCK_MONOTONIC, &(struct timespec){0});
}

// These calls never stop at the simulator, and spend their time in the kernel.
static void maps_pages(void) {
    enum { BYTES = 16 << 20 };
    for (;;) munmap(mmap(0, BYTES, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0), BYTES);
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

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static long balance, others;

// Reads under the lock, and writes under it again. No system call comes in between.
static void *deposit(void *unused) {
    for (int round = 0; round < 3; round++) {
        usleep(100000);
        pthread_mutex_lock(&lock);
        long seen = balance;
        pthread_mutex_unlock(&lock);
        __sync_fetch_and_add(&others, 1);
        pthread_mutex_lock(&lock);
        balance = seen + 1;
        pthread_mutex_unlock(&lock);
    }
    return 0;
}

static void deposits(void) {
    pthread_t other;
    pthread_create(&other, 0, deposit, 0);
    usleep(50000);
    deposit(0);
    pthread_join(other, 0);
    dprintf(1, "%ld %ld\n", balance, others);
}

static void report_fault(int signal) { dprintf(1, "fault\n"), _exit(0); }

// Atomic instructions in a child, in a new program, and at a bad address.
static void atomics_everywhere(void) {
    usleep(100000);
    if (!fork()) __sync_fetch_and_add(&others, 1), _exit(7);
    int status;
    wait(&status);
    dprintf(1, "%d\n", WEXITSTATUS(status));
    dprintf(1, "%d\n", WEXITSTATUS(system("exit 8")));
    signal(SIGSEGV, report_fault);
    __sync_fetch_and_add((int *)(long)flag, 1);
}

static void deposits_after_exec(void) {
    usleep(100000);
    execl("/proc/self/exe", "scheduling", "deposits", (char *)NULL);
}

int main(int argc, char **argv) {
    prctl(PR_SET_NAME, "first");
#define CASE(name) if (!strcmp(argv[1], #name)) return name(), 0
    CASE(tickers);
    CASE(spinner);
    CASE(replaced);
    CASE(awaits_child);
    CASE(writes);
    CASE(reads_clock);
    CASE(maps_pages);
    CASE(faults);
    CASE(alarms);
    CASE(deposits);
    CASE(atomics_everywhere);
    CASE(deposits_after_exec);
    return 2;
}
