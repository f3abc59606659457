#include "util.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <time.h>

#include "bugs.h"

u64 now_ms;

void clock_update(void) {
    struct timespec time;
    clock_gettime(bug(WALL_CLOCK_TIMERS) ? CLOCK_REALTIME : CLOCK_MONOTONIC, &time);
    now_ms = time.tv_sec * 1000ULL + time.tv_nsec / 1000000;
}

static void print_line(const char *level, const char *format, va_list arguments) {
    char text[256];
    vsnprintf(text, sizeof text, format, arguments);
    fprintf(stderr, "%s %s\n", level, text);
}

void note(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    print_line("INFO", format, arguments);
    va_end(arguments);
}

void fatal(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    print_line("FATAL", format, arguments);
    va_end(arguments);
    exit(1);
}

// SplitMix64, so that only the first number costs a system call.
u64 random_u64(void) {
    static u64 state;
    if (!state && getrandom(&state, sizeof state, 0) != sizeof state) fatal("getrandom: %m");
    u64 mixed = state += 0x9e3779b97f4a7c15;
    mixed = (mixed ^ mixed >> 30) * 0xbf58476d1ce4e5b9;
    mixed = (mixed ^ mixed >> 27) * 0x94d049bb133111eb;
    return mixed ^ mixed >> 31;
}

uint32_t crc32(uint32_t seed, const void *data, size_t size) {
    const uint8_t *bytes = data;
    uint32_t crc = ~seed;
    for (size_t i = 0; i < size; i++) {
        crc ^= bytes[i];
        for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (crc & 1 ? 0xedb88320 : 0);
    }
    return ~crc;
}

void *resize(void *memory, size_t size) {
    memory = realloc(memory, max(size, 1));
    if (!memory) fatal("out of memory");
    return memory;
}
