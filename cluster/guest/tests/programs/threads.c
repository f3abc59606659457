// Each case uses threads, processes, signals or clocks, and asserts what Linux promises.
#define _GNU_SOURCE
#include <assert.h>
#include <cpuid.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

static volatile int flag;
static int ends[2];

static long millis(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static pthread_t spawn(void *(*body)(void *), char *argument) {
    pthread_t thread;
    assert(pthread_create(&thread, 0, body, argument) == 0);
    return thread;
}

static void *letters(void *letter) {
    for (int i = 0; i < 40; i++) assert(write(1, letter, 1) == 1);
    return 0;
}

// The first four lines depend on the seed.
static void inputs(void) {
    pthread_t a = spawn(letters, "a"), b = spawn(letters, "b");
    pthread_join(a, 0);
    pthread_join(b, 0);
    long called, device;
    assert(getrandom(&called, 8, 0) == 8 && read(open("/dev/urandom", O_RDONLY), &device, 8) == 8);
    printf("\n%lx\n%lx\n%lx\n", called, device, *(long *)getauxval(AT_RANDOM));
    printf("%llu %p %p %d %d\n", __builtin_ia32_rdtsc(), &a, malloc(1), getpid(), sched_getcpu());
    fflush(stdout);
    assert(system("echo >/data/a; echo >/tmp/b; stat /data/a /tmp/b / /proc; date +%N; "
                  "cat /proc/self/maps /proc/meminfo; ls -l /proc/self/fd | cat") == 0);
}

static void clocks(void) {
    long began = millis(CLOCK_MONOTONIC);
    printf("%ld\n", time(0));
    sleep(3600);
    sem_t never;
    sem_init(&never, 0, 0);
    struct timespec until = {time(0) + 100};
    assert(sem_timedwait(&never, &until) == -1 && errno == ETIMEDOUT);
    while (millis(CLOCK_MONOTONIC) - began < 3700020) {}
    struct timeval now;
    gettimeofday(&now, 0);
    assert(millis(CLOCK_REALTIME) - (now.tv_sec * 1000 + now.tv_usec / 1000) <= 1);
    printf("%ld\n", now.tv_sec);
}

static void *raise_flag(void *unused) {
    usleep(100);
    flag = 1;
    return 0;
}

static void spin(void) {
    spawn(raise_flag, 0);
    while (!flag) {}
}

static void count(int signal) { flag++; }
static void feed(int signal) { assert(write(ends[1], "x", 1) == 1); }

static void signals(void) {
    char byte;
    assert(pipe(ends) == 0);
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = feed, .sa_flags = SA_RESTART}, 0);
    alarm(1);
    assert(read(ends[0], &byte, 1) == 1);
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = count}, 0);
    alarm(1);
    assert(read(ends[0], &byte, 1) == -1 && errno == EINTR && flag == 1);
    struct timespec left = {10, 500000000};
    alarm(3);
    assert(nanosleep(&left, &left) == -1 && left.tv_sec == 7 && flag == 2);

    sigset_t none, blocked;
    sigemptyset(&blocked);
    sigaddset(&blocked, SIGALRM);
    sigprocmask(SIG_BLOCK, &blocked, &none);
    alarm(1);
    assert(sleep(2) == 0 && flag == 2);
    assert(ppoll(0, 0, 0, &none) == -1 && errno == EINTR && flag == 3);
    assert(sigtimedwait(&blocked, 0, &left) == -1 && errno == EAGAIN);
    alarm(1);
    assert(sigwaitinfo(&blocked, 0) == SIGALRM && flag == 3);

    signal(SIGPIPE, count);
    close(ends[0]);
    assert(write(ends[1], "x", 1) == -1 && errno == EPIPE && flag == 4);
}

// The machine makes `rdtsc` fault, which must not show.
static void traps(void) {
    sigset_t all, before;
    sigfillset(&all);
    signal(SIGSEGV, SIG_IGN);
    assert(__builtin_ia32_rdtsc() && signal(SIGSEGV, count) == SIG_IGN);
    sigprocmask(SIG_BLOCK, &all, &before);
    assert(__builtin_ia32_rdtsc() && !raise(SIGSEGV) && flag == 0);
    sigprocmask(SIG_SETMASK, &before, 0);
    sysv_signal(SIGSEGV, count);
    assert(__builtin_ia32_rdtsc() && !raise(SIGSEGV) && flag == 2);
    assert(__builtin_ia32_rdtsc() && signal(SIGSEGV, SIG_DFL) == SIG_DFL);
    assert(!prctl(PR_SET_DUMPABLE, 0) && write(creat("/data/file", 0600), "x", 1) == 1);
}

static void features(void) {
    unsigned a, b, c, d;
    __cpuid(1, a, b, c, d);
    if (c & bit_RDRND) puts("rdrand");
    __cpuid_count(7, 0, a, b, c, d);
    if (b & bit_RDSEED) puts("rdseed");
}

static void *idle(void *unused) {
    while (pause()) {}
    return 0;
}

static void *replace(void *unused) {
    execl("/bin/sh", "sh", "-c", "exit 7", NULL);
    abort();
}

static void *outlive(void *first) {
    pthread_join((pthread_t)first, 0);
    exit(8);
}

static int status_of_child(void) {
    int status;
    assert(wait(&status) > 0);
    return WIFEXITED(status) ? WEXITSTATUS(status) : -WTERMSIG(status);
}

static void processes(void) {
    for (int i = 0; i < 2; i++) {
        int signal = i ? SIGKILL : SIGTERM, child = fork();
        if (!child) idle((void *)spawn(idle, 0));
        sleep(1);
        assert(kill(child, signal) == 0 && status_of_child() == -signal);
    }
    if (!fork()) idle((void *)spawn(replace, (char *)spawn(idle, 0)));
    assert(status_of_child() == 7);
    if (!fork()) pthread_exit((void *)spawn(outlive, (char *)pthread_self()));
    assert(status_of_child() == 8);
    if (!fork()) *(volatile int *)(long)flag = 1;
    assert(status_of_child() == -SIGSEGV);
}

static void sharing(void) {
    sem_t *locked = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    sem_init(locked, 1, 0);
    long began = millis(CLOCK_MONOTONIC);
    if (!fork()) {
        sleep(1);
        flock(creat("/data/lock", 0600), LOCK_EX);
        sem_post(locked);
        exit(sleep(5));
    }
    sem_wait(locked);
    int file = open("/data/lock", O_RDONLY);
    assert(flock(file, LOCK_EX | LOCK_NB) == -1 && flock(file, LOCK_EX) == 0);
    assert((millis(CLOCK_MONOTONIC) - began) / 1000 == 6);
}

static void aborts(void) {
    spawn(idle, 0);
    if (!fork()) idle(0);
    abort();
}

int main(int argc, char **argv) {
#define CASE(name) if (!strcmp(argv[1], #name)) return name(), 0
    CASE(inputs);
    CASE(clocks);
    CASE(spin);
    CASE(traps);
    CASE(features);
    CASE(signals);
    CASE(processes);
    CASE(sharing);
    CASE(aborts);
    return 2;
}
