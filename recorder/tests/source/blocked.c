/* Blocks in a file operation until it is killed: `blocked CASE FIFO`. It prints the
 * number of its process. The marks at the ends of lines are what the test looks for. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define NOINLINE __attribute__((noinline))

static volatile int result;

NOINLINE void save(const char *path) {
    result = open(path, O_RDONLY); // direct 0, variable 0, aligned 0, touched 0, callback 0, made 0, exec 0
}

NOINLINE void touch(char *memory, size_t size) {
    memset(memory, 1, size);
}

NOINLINE void variable(const char *path, size_t size) {
    char buffer[size];
    touch(buffer, size);
    save(path); // variable 1
    result = buffer[size / 2];
}

NOINLINE void aligned(const char *path) {
    char buffer[256] __attribute__((aligned(128)));
    touch(buffer, sizeof buffer);
    save(path); // aligned 1
    result = buffer[7];
}

NOINLINE void touched(const char *path) {
    char buffer[100000];
    touch(buffer, sizeof buffer);
    save(path); // touched 1
    result = buffer[7];
}

NOINLINE void callback(void (*call)(const char *), const char *path) {
    call(path); // callback 1
    result = 1;
}

/* Most of this frame still holds what earlier calls left there. `syscall`, unlike `open`,
 * does not save the frame pointer. */
NOINLINE void roomy(const char *path) {
    char buffer[8000];
    result = syscall(SYS_openat, AT_FDCWD, path, O_RDONLY); // stale 0
    touch(buffer, 1);
    result = buffer[0];
}

NOINLINE void earlier(const char *path, int depth) {
    char buffer[300];
    touch(buffer, sizeof buffer);
    if (depth > 0)
        earlier(path, depth - 1);
    else
        roomy(path);
    result = buffer[7];
}

NOINLINE void stale(const char *path) {
    earlier("/dev/null", 10);
    roomy(path); // stale 1
    result = 1;
}

void announce(void) {
    printf("%d\n", getpid());
    fflush(stdout);
}

/* As Python does for each of its functions: a few instructions that call the interpreter,
 * and a line in a file that names them. */
void made(const char *path) {
    static const unsigned char code[] = {
        0x55,             // push rbp
        0x48, 0x89, 0xe5, // mov rbp, rsp
        0xff, 0xd6,       // call rsi
        0x5d, 0xc3,       // pop rbp; ret
    };
    char name[64];
    void *at = mmap(0, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    memcpy(at, code, sizeof code);
    snprintf(name, sizeof name, "/tmp/perf-%d.map", getpid());
    FILE *names = fopen(name, "w");
    fprintf(names, "%lx %lx py::save:/home/me/kv.py\n", (long)at, sizeof code);
    fclose(names);
    announce();
    ((void (*)(const char *, void (*)(const char *)))at)(path, save); // made 1
    result = 1;
}

int main(int count, char **args) {
    (void)count;
    if (strcmp(args[1], "made"))
        announce();
    if (!strcmp(args[1], "direct"))
        save(args[2]); // direct 1
    else if (!strcmp(args[1], "variable"))
        variable(args[2], 3000); // variable 2
    else if (!strcmp(args[1], "aligned"))
        aligned(args[2]); // aligned 2
    else if (!strcmp(args[1], "touched"))
        touched(args[2]); // touched 2
    else if (!strcmp(args[1], "callback"))
        callback(save, args[2]); // callback 2
    else if (!strcmp(args[1], "stale"))
        stale(args[2]); // stale 2
    else if (!strcmp(args[1], "made"))
        made(args[2]); // made 2
    else if (!strcmp(args[1], "exec")) {
        save(args[2]); // exec 1
        execv(args[3], args + 3);
    }
    return result;
}
