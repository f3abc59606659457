#include "store.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "bugs.h"

// In both files, the first eight bytes hold the checksum of the rest.
typedef struct {
    u64 crc;
    u64 term;
    u64 voted_for;
} VoteFile;

typedef struct {
    u64 crc;
    u64 index;
    u64 term;
    char data[];
} SnapshotFile;

Snapshot snapshot;
static SnapshotFile *snapshot_file;
static int directory_fd;

char *file_read(const char *name, size_t *size) {
    int fd = open(name, O_RDONLY);
    if (fd < 0 && errno == ENOENT) return NULL;
    struct stat status;
    if (fd < 0 || fstat(fd, &status) < 0) fatal("cannot open %s: %m", name);
    *size = status.st_size;
    char *data = resize(NULL, *size);
    for (size_t done = 0; done < *size;) {
        ssize_t got = read(fd, data + done, *size - done);
        if (got <= 0) fatal("cannot read %s: %m", name);
        done += got;
    }
    close(fd);
    return data;
}

bool file_write(int fd, const void *data, size_t size, size_t offset) {
    for (size_t done = 0; done < size;) {
        ssize_t written = pwrite(fd, (const char *)data + done, size - done, offset + done);
        if (written <= 0) return false;
        done += written;
    }
    return true;
}

bool file_sync(int fd) {
    if (fsync(fd) < 0) return false;
    // A sync can take seconds, and a timer that is set after it must not start in the past.
    clock_update();
    return true;
}

int file_replace(const char *name, const void *data, size_t size) {
    bool is_snapshot = strcmp(name, "snapshot") == 0;
    char temporary[32];
    snprintf(temporary, sizeof temporary, "%s.tmp", name);
    int fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC, 0644);
    if (fd < 0) fatal("cannot create %s: %m", temporary);
    if (!file_write(fd, data, size, 0) && !(is_snapshot && bug(SNAPSHOT_WRITE_UNCHECKED)))
        fatal("cannot write %s: %m", temporary);
    // Sync before the rename, which could otherwise become durable without the data.
    if (!(is_snapshot && bug(SNAPSHOT_NOT_SYNCED)) && !file_sync(fd))
        fatal("cannot sync %s: %m", temporary);
    if (rename(temporary, name) < 0) fatal("cannot rename %s: %m", temporary);
    if (!file_sync(directory_fd)) fatal("cannot sync the data directory: %m");
    return fd;
}

static u64 checksum(const void *file, size_t size) {
    return crc32(0, (const char *)file + sizeof(u64), size - sizeof(u64));
}

static void *read_checked(const char *name, size_t size_min, size_t *size) {
    u64 *file = (u64 *)file_read(name, size);
    if (file && (*size < size_min || *file != checksum(file, *size)))
        fatal("the file %s is corrupt", name);
    return file;
}

static void adopt_snapshot(SnapshotFile *file, size_t file_size) {
    free(snapshot_file);
    snapshot_file = file;
    snapshot = (Snapshot){file->index, file->term, file_size - sizeof *file, file->data};
}

void store_open(const char *directory) {
    if (chdir(directory) < 0) fatal("cannot enter %s: %m", directory);
    directory_fd = open(".", O_RDONLY | O_DIRECTORY);
    // The previous process may have ended between a rename and its sync.
    if (directory_fd < 0 || !file_sync(directory_fd)) fatal("cannot sync %s: %m", directory);
    size_t size;
    SnapshotFile *file = read_checked("snapshot", sizeof *file, &size);
    if (file) adopt_snapshot(file, size);
}

void store_load_vote(u64 *term, int *voted_for) {
    size_t size;
    VoteFile *file = read_checked("vote", sizeof *file, &size);
    *term = file ? file->term : 0;
    *voted_for = file ? (int)file->voted_for : 0;
    free(file);
}

void store_save_vote(u64 term, int voted_for) {
    VoteFile file = {.term = term, .voted_for = voted_for};
    file.crc = checksum(&file, sizeof file);
    close(file_replace("vote", &file, sizeof file));
}

void store_save_snapshot(u64 index, u64 term, const void *data, size_t size) {
    size_t file_size = sizeof(SnapshotFile) + size;
    SnapshotFile *file = resize(NULL, file_size);
    file->index = index;
    file->term = term;
    if (size) memcpy(file->data, data, size);
    file->crc = checksum(file, file_size);
    close(file_replace("snapshot", file, file_size));
    adopt_snapshot(file, file_size);
}
