// Saves "new" over a durable "old", in ways that meet faults or go through maps.
// Usage: stores CASE
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

#define PAGE 4096
#define RW (PROT_READ | PROT_WRITE)

static int file;

static char *map(int access) {
    char *map = mmap(0, PAGE, access, MAP_SHARED, file, 0);
    assert(map != MAP_FAILED);
    return map;
}

static char *store(char *map) {
    for (int i = 0; i < 3; i++) ((volatile char *)map)[i] = "new"[i];
    return map;
}

static void rejected_syncs(void) {
    char *stored = store(map(RW));
    assert(msync(stored + 1, 2, MS_SYNC) < 0 && msync(stored, 3, MS_SYNC | MS_ASYNC) < 0);
    assert(syncfs(open("file", O_PATH)) < 0);
}

static void made_writable(void) {
    char *later = map(PROT_READ);
    assert(mprotect(later, PAGE, RW) == 0);
    store(later);
    assert(fdatasync(file) == 0);
}

static void read_only_map(void) {
    assert(write(file, "new", 3) == 3 && msync(map(PROT_READ), 3, MS_SYNC) == 0);
}

static void read_only_descriptor(void) {
    assert(write(file, "new", 3) == 3);
    file = open("file", O_RDONLY);
    assert(msync(map(PROT_READ), 3, MS_SYNC) == 0);
}

static void append_again(void) {
    int appender = open("file", O_WRONLY | O_APPEND);
    while (write(appender, "new", 3) < 0) assert(errno == EIO && lseek(file, 0, SEEK_END) == 3);
    assert(fsync(file) == 0);
}

static void synced_write_again(void) {
    int synced = open("file", O_WRONLY | O_DSYNC);
    assert(write(synced, "new", 3) < 0 && errno == EIO && write(synced, "new", 3) == 3);
}

static char *fail_sync(void) {
    char *stored = store(map(RW));
    assert(msync(stored, 3, MS_SYNC) < 0 && errno == EIO);
    return stored;
}

static void only_fail_sync(void) {
    fail_sync();
}

static void store_again(void) {
    assert(msync(store(fail_sync()), 3, MS_SYNC) == 0);
}

static void store_again_in_child(void) {
    char *stored = fail_sync();
    if (fork() == 0) store(stored), _exit(0);
    assert(wait(0) > 0 && msync(stored, 3, MS_SYNC) == 0);
}

static void only_sync_again(void) {
    assert(msync(fail_sync(), 3, MS_SYNC) == 0);
}

static void only_sync_again_after_fork(void) {
    char *stored = fail_sync();
    if (fork() == 0) _exit(0);
    assert(wait(0) > 0 && msync(stored, 3, MS_SYNC) == 0);
}

// The child has the map before the sync fails.
static void sync_again_beside_child(int stores_again) {
    char *stored = map(RW), byte;
    int has_failed[2];
    assert(pipe(has_failed) == 0);
    if (fork() == 0) {
        if (read(has_failed[0], &byte, 1) == 1 && stores_again) store(stored);
        _exit(0);
    }
    assert(msync(store(stored), 3, MS_SYNC) < 0 && write(has_failed[1], "", 1) == 1);
    assert(wait(0) > 0 && msync(stored, 3, MS_SYNC) == 0);
}

static void store_again_in_earlier_child(void) {
    sync_again_beside_child(1);
}

static void only_sync_again_beside_child(void) {
    sync_again_beside_child(0);
}

static void fail_sync_and_unmap(void) {
    assert(munmap(fail_sync(), PAGE) == 0);
}

static void fail_sync_and_replace_map(void) {
    store(mmap(fail_sync(), PAGE, RW, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0));
}

static void fail_sync_and_exec(void) {
    fail_sync();
    execl("/bin/true", "true", NULL);
}

static void sync_all(void) {
    sync();
}

static void store_and_sync(void) {
    assert(msync(store(map(RW)), 3, MS_SYNC) == 0);
}

static void read_and_sync(void) {
    char *unchanged = map(RW);
    assert(!strcmp(unchanged, "new") && msync(unchanged, 3, MS_SYNC) == 0);
}

static void large_map(int access) {
    static char bytes[300 << 10];
    assert(write(file, bytes, sizeof bytes) == sizeof bytes);
    map(access);
    assert(fsync(file) == 0);
}

static void large_writable_map(void) {
    large_map(RW);
}

static void large_read_only_map(void) {
    large_map(PROT_READ);
}

static long free_blocks(void) {
    struct statvfs status;
    assert(statvfs(".", &status) == 0);
    return status.f_bfree;
}

static void delete_mapped(void) {
    long before = free_blocks();
    assert(fallocate(file, 0, 0, 10 * PAGE) == 0 && munmap(map(PROT_READ), PAGE) == 0);
    assert(close(file) == 0 && unlink("file") == 0 && free_blocks() >= before);
}

int main(int argc, char **argv) {
    assert(argc == 2 && chdir("/data") == 0);
    file = open("file", O_RDWR);
#define CASE(name) if (!strcmp(argv[1], #name)) return name(), 0
    CASE(rejected_syncs);
    CASE(made_writable);
    CASE(read_only_map);
    CASE(read_only_descriptor);
    CASE(append_again);
    CASE(synced_write_again);
    CASE(only_fail_sync);
    CASE(store_again);
    CASE(store_again_in_child);
    CASE(only_sync_again);
    CASE(only_sync_again_after_fork);
    CASE(store_again_in_earlier_child);
    CASE(only_sync_again_beside_child);
    CASE(fail_sync_and_unmap);
    CASE(fail_sync_and_replace_map);
    CASE(fail_sync_and_exec);
    CASE(sync_all);
    CASE(store_and_sync);
    CASE(read_and_sync);
    CASE(large_writable_map);
    CASE(large_read_only_map);
    CASE(delete_mapped);
    return 2;
}
