// clocks CASE: waits for a time, and the choices of a futex. Only `arguments` suits the real kernel too.
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <sys/syscall.h>
#include <sys/sysinfo.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define FAILS(call, error) assert((call) == -1 && errno == error)

static int word;

static struct timespec in(clockid_t clock, int seconds) {
    struct timespec time;
    assert(!clock_gettime(clock, &time));
    time.tv_sec += seconds;
    return time;
}

static double now(clockid_t clock) {
    struct timespec time = in(clock, 0);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static long futex(int operation, int value, void *timeout) {
    return syscall(SYS_futex, &word, operation, value, timeout, &word, FUTEX_BITSET_MATCH_ANY);
}

// Prints the uptime, the boot ID and the process ID.
static void identity(void) {
    struct sysinfo info;
    struct timespec asked;
    double shown, uptime = now(CLOCK_MONOTONIC);
    char id[40];
    assert(fscanf(fopen("/proc/uptime", "r"), "%lf", &shown) == 1 && !sysinfo(&info));
    assert(fscanf(fopen("/proc/sys/kernel/random/boot_id", "r"), "%39s", id) == 1 && strlen(id) == 36);
    assert(!syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &asked));
    double others[] = {shown, info.uptime, asked.tv_sec, now(CLOCK_BOOTTIME)};
    for (int i = 0; i < 4; i++) assert(others[i] > uptime - 1.1 && others[i] < uptime + 0.1);
    printf("%.0f\n%s\n%d\n", uptime, id, getpid());
    assert(!pclose(popen("true", "r")));
}

// Waits for 100 s of a clock in one way, and prints how long that took.
static void await(const char *way, clockid_t clock) {
    double began = now(CLOCK_MONOTONIC);
    struct itimerspec setting = {.it_value = in(clock, 100)}, relative = {.it_value = {100}};
    int timer = timerfd_create(clock, 0);
    long count;
#define IS(text) !strcmp(way, text)
    if (IS("sleep")) assert(!clock_nanosleep(clock, TIMER_ABSTIME, &setting.it_value, 0));
    if (IS("relative-sleep")) assert(!clock_nanosleep(clock, 0, &relative.it_value, 0));
    if (IS("futex"))
        while (!futex(FUTEX_WAIT_BITSET | (clock ? 0 : FUTEX_CLOCK_REALTIME), 0, &setting.it_value)) {}
    if (IS("timer")) assert(!timerfd_settime(timer, TFD_TIMER_ABSTIME, &setting, 0));
    if (IS("relative-timer")) assert(!timerfd_settime(timer, 0, &relative, 0));
    if (IS("cancelled-timer"))
        assert(!timerfd_settime(timer, TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET, &setting, 0));
    while (strstr(way, "timer") && read(timer, &count, 8) < 0)
        printf("%s at %.0f\n", strerror(errno), now(CLOCK_MONOTONIC) - began);
    printf("%.0f\n", now(CLOCK_MONOTONIC) - began);
}

static void *waiter(void *name) {
    futex(FUTEX_WAIT, 0, 0);
    puts(name);
    return 0;
}

// Prints which of two waiters is woken, and whether any wait ends without a cause.
static void choices(void) {
    int spurious = 0;
    for (int i = 0; i < 300; i++) spurious |= !futex(FUTEX_WAIT, 0, &(struct timespec){0, 1000});
    puts(spurious ? "spurious" : "exact");
    pthread_create(&(pthread_t){0}, 0, waiter, "older"), sleep(1);
    for (int i = 0; i < 5; i++) pthread_create(&(pthread_t){0}, 0, waiter, "newer"), sleep(1);
    puts("wake");
    futex(FUTEX_WAKE, 1, 0), sleep(1);
}

static void arguments(void) {
    struct timespec time = {0};
    FAILS(clock_gettime(10, &time), EINVAL);
    FAILS(clock_gettime(99, &time), EINVAL);
    FAILS(clock_getres(99, &time), EINVAL);
    FAILS(syscall(SYS_clock_nanosleep, 99, 0, &time, 0L), EINVAL);
    FAILS(syscall(SYS_clock_nanosleep, CLOCK_MONOTONIC_RAW, 0, &time, 0L), EOPNOTSUPP);
    FAILS(syscall(SYS_getitimer, 3, &(struct itimerval){0}), EINVAL);
    FAILS(futex(FUTEX_WAKE | FUTEX_CLOCK_REALTIME, 1, 0), ENOSYS);
    FAILS(futex(FUTEX_REQUEUE, -1, 0), EINVAL);
    FAILS(getrandom(&time, 1, 64), EINVAL);
    puts("ok");
}

int main(int argc, char **argv) {
#define CASE(name) if (!strcmp(argv[1], #name)) return name(), 0
    CASE(identity);
    CASE(choices);
    CASE(arguments);
    await(argv[1], strcmp(argv[2], "wall") ? CLOCK_MONOTONIC : CLOCK_REALTIME);
}
