// The file `meta`, which has the term, the vote and the number of starts.
#include "server.h"

struct meta meta;

static u64 meta_checksum(void) { return checksum(0, &meta.term, sizeof meta - sizeof(u64)); }

void meta_save(void) {
    meta.checksum = meta_checksum();
    int file = open("meta.tmp", O_WRONLY | O_CREAT | O_TRUNC, 0644);
    must(file >= 0 && write_at(file, &meta, sizeof meta, 0) && fsync(file) == 0, "write meta.tmp");
    close(file);
    must(rename("meta.tmp", "meta") == 0, "rename meta.tmp");
    sync_directory();
}

void meta_open(void) {
    size_t bytes;
    struct meta *stored = read_file("meta", &bytes);
    if (stored) {
        if (bytes == sizeof meta) meta = *stored;
        if (meta.checksum != meta_checksum()) fatal("the file meta is corrupt");
        free(stored);
    }
    // This save also syncs the directory, and so the renames that a killed process has left.
    meta.boots++;
    meta_save();
}
