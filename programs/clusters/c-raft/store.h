// The data directory, and its two files that are always replaced whole: `vote` and `snapshot`.
// Every I/O error ends the process, because recovery is the only code that copes with a file in
// an unknown state.
#pragma once
#include "util.h"

typedef struct {
    u64 index;
    u64 term;
    size_t size;
    char *data;
} Snapshot;

// The latest durable snapshot. Its index is 0 if there is none.
extern Snapshot snapshot;

// Enters the directory and loads the snapshot.
void store_open(const char *directory);
void store_load_vote(u64 *term, int *voted_for);
void store_save_vote(u64 term, int voted_for);
void store_save_snapshot(u64 index, u64 term, const void *data, size_t size);

// Returns the contents, which the caller frees, or NULL if the file does not exist.
char *file_read(const char *name, size_t *size);
bool file_write(int fd, const void *data, size_t size, size_t offset);
bool file_sync(int fd);
// Replaces a file atomically and durably, and returns a descriptor of the new file.
int file_replace(const char *name, const void *data, size_t size);
