// The state machine: a sorted array of keys and values, whose bytes are also its snapshot.
#pragma once
#include <stddef.h>

// Both sizes include the terminating zero.
enum { KEY_BYTES = 16, VALUE_BYTES = 24 };

typedef struct {
    char key[KEY_BYTES];
    char value[VALUE_BYTES];
} Pair;

const char *kv_get(const char *key);
void kv_set(const Pair *pair);
const void *kv_export(size_t *size);
void kv_import(const void *data, size_t size);
