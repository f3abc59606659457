#include "kv.h"

#include <string.h>

#include "util.h"

static Pair *pairs;
static size_t count;

// Sets the position at which the key is or belongs, and returns whether it is there.
static bool find(const char *key, size_t *position) {
    size_t low = 0;
    size_t high = count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (strncmp(pairs[middle].key, key, KEY_BYTES) < 0) low = middle + 1;
        else high = middle;
    }
    *position = low;
    return low < count && strncmp(pairs[low].key, key, KEY_BYTES) == 0;
}

const char *kv_get(const char *key) {
    size_t position;
    return find(key, &position) ? pairs[position].value : NULL;
}

void kv_set(const Pair *pair) {
    size_t position;
    if (!find(pair->key, &position)) {
        pairs = resize(pairs, (count + 1) * sizeof *pairs);
        memmove(pairs + position + 1, pairs + position, (count - position) * sizeof *pairs);
        count++;
    }
    pairs[position] = *pair;
}

const void *kv_export(size_t *size) {
    *size = count * sizeof *pairs;
    return pairs;
}

void kv_import(const void *data, size_t size) {
    pairs = resize(pairs, size);
    if (size) memcpy(pairs, data, size);
    count = size / sizeof *pairs;
}
