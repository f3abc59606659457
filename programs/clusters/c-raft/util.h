// Logging, time, randomness, checksums and allocation.
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef unsigned long long u64;

// The time of the last clock_update. It is cached, so that a turn of the loop reads the clock once.
extern u64 now_ms;
void clock_update(void);

void note(const char *format, ...) __attribute__((format(printf, 1, 2)));
void fatal(const char *format, ...) __attribute__((format(printf, 1, 2), noreturn));

u64 random_u64(void);
uint32_t crc32(uint32_t seed, const void *data, size_t size);
void *resize(void *memory, size_t size);

static inline u64 min(u64 a, u64 b) { return a < b ? a : b; }
static inline u64 max(u64 a, u64 b) { return a > b ? a : b; }
