// Diagnostics, clocks, checksums and wrappers of system calls.
#include "server.h"

#include <netinet/in.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <time.h>

// One write for each line keeps the lines of different threads apart.
static void print_line(const char *prefix, const char *format, va_list arguments) {
    char text[256];
    vsnprintf(text, sizeof text, format, arguments);
    fprintf(stderr, "%s%s\n", prefix, text);
}

void note(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    print_line("", format, arguments);
    va_end(arguments);
}

void fatal(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    print_line("fatal: ", format, arguments);
    va_end(arguments);
    _exit(1);
}

// After an error, the state of a file is unknown. The recovery of the next start sorts that out.
void must(bool succeeded, const char *action) {
    if (!succeeded) fatal("cannot %s: %m", action);
}

void *resize(void *memory, size_t bytes) {
    memory = realloc(memory, max(bytes, 1));
    must(memory, "allocate memory");
    return memory;
}

static u64 clock_ms(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

u64 monotonic_ms(void) { return clock_ms(CLOCK_MONOTONIC); }
u64 wall_ms(void) { return clock_ms(CLOCK_REALTIME); }

// FNV-1a, under which a run of zeros does not have the checksum zero.
u64 checksum(u64 seed, const void *data, size_t bytes) {
    u64 hash = 0xcbf29ce484222325 ^ seed;
    for (const unsigned char *byte = data; bytes--; byte++) hash = (hash ^ *byte) * 0x100000001b3;
    return hash;
}

bool write_at(int file, const void *data, size_t bytes, off_t offset) {
    for (size_t done = 0; done < bytes;) {
        ssize_t written = pwrite(file, (const char *)data + done, bytes - done, offset + done);
        if (written < 0) return false;
        done += written;
    }
    return true;
}

// Returns NULL if the file does not exist.
void *read_file(const char *name, size_t *bytes) {
    int file = open(name, O_RDONLY);
    if (file < 0 && errno == ENOENT) return NULL;
    struct stat status;
    must(file >= 0 && fstat(file, &status) == 0, "open a file");
    char *data = resize(NULL, status.st_size);
    for (*bytes = 0; *bytes < (size_t)status.st_size;) {
        ssize_t got = read(file, data + *bytes, status.st_size - *bytes);
        must(got > 0, "read a file");
        *bytes += got;
    }
    close(file);
    return data;
}

void sync_directory(void) {
    int directory = open(".", O_RDONLY | O_DIRECTORY);
    must(directory >= 0 && fsync(directory) == 0, "sync the data directory");
    close(directory);
}

int listen_on(int port) {
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    int enabled = 1;
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &enabled, sizeof enabled);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
    must(bind(listener, (struct sockaddr *)&address, sizeof address) == 0, "bind a port");
    must(listen(listener, SOMAXCONN) == 0, "listen");
    return listener;
}
