// Catches the signal of a fault, and ends in one of several ways.
// Usage: faults WAY [nodefer|alternate]
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static const char *way;
static volatile char *page;
static sigjmp_buf resumed;
static int crashed[2];

static int is(const char *name) { return strcmp(way, name) == 0; }

static void ignore(int signal) {}

static void handle(int signal) {
    if (is("returns")) {
        usleep(1000);
        mprotect((char *)page, 1, PROT_WRITE);
        return;
    }
    if (strstr(way, "jumps_")) siglongjmp(resumed, 1);
    if (is("reports")) usleep(1000), raise(SIGUSR1), creat("/data/report", 0600);
    if (is("aborts")) abort();
    if (is("kills")) kill(getpid(), SIGKILL);
    if (is("executes")) execl("/bin/true", "true", NULL);
    if (is("tells_a_thread") && write(crashed[1], "", 1)) pause();
    _exit(1);
}

static void *await_crash(void *unused) {
    char byte;
    if (read(crashed[0], &byte, 1)) usleep(1000);
    _exit(1);
}

int main(int argc, char **argv) {
    static char stack[1 << 17];
    way = argv[1];
    int flags = argc < 3 ? 0 : strcmp(argv[2], "nodefer") ? SA_ONSTACK : SA_NODEFER;
    sigaltstack(&(stack_t){stack, 0, sizeof stack}, 0);
    struct sigaction action = {.sa_handler = handle, .sa_flags = flags};
    sigaction(SIGSEGV, &action, 0);
    sigaction(SIGILL, &action, 0);
    signal(SIGUSR1, ignore);
    page = mmap(0, 1, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (is("tells_a_thread") && !pipe(crashed)) pthread_create(&(pthread_t){0}, 0, await_crash, 0);
    if (is("traps")) __builtin_trap();
    if (!sigsetjmp(resumed, 1)) *page = 1;
    if (is("jumps_and_waits")) usleep(1000);
    if (is("jumps_and_saves")) creat("/data/file", 0600);
    return !is("jumps_and_succeeds");
}
