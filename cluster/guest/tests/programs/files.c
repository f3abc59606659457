// Usage: files DIRECTORY CASE [SEED]
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define PICK(array) array[rand() % (sizeof array / sizeof *array)]

static long random_call(int kind) {
    static const char *names[] = {"a", "b", "c", "d", "d/a", "d/b", "d/../a", "d/.", "./b"};
    static int modes[] = {O_RDWR, O_RDWR | O_CREAT, O_RDWR | O_CREAT | O_EXCL, O_RDONLY,
                          O_RDWR | O_CREAT | O_TRUNC, O_RDWR | O_APPEND, O_RDWR | O_DSYNC};
    static int spaces[] = {0, FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE};
    static char bytes[6000];
    const char *one = PICK(names), *other = PICK(names);
    int file = 100 + rand() % 3, len = 1 + rand() % 5000, offset = rand() % 9000;
    struct stat status;
    memset(bytes, rand(), sizeof bytes);
    switch (kind) {
    case 0 ... 3: {
        int opened = open(one, PICK(modes), 0600);
        if (opened < 0) return -1;
        if (fstat(opened, &status) == 0 && S_ISREG(status.st_mode)) dup2(opened, file);
        else fsync(opened);
        return close(opened);
    }
    case 4: return write(file, bytes, len);
    case 5: return pwrite(file, bytes, len, offset);
    case 6: return writev(file, (struct iovec[]){{"head", 4}, {bytes, len}}, 2);
    case 7: return ftruncate(file, offset);
    case 8: return truncate(one, offset);
    case 9: return fallocate(file, PICK(spaces), offset, len);
    case 10: return fdatasync(file);
    case 11: return rename(one, other);
    case 12: return renameat2(AT_FDCWD, one, AT_FDCWD, other, 1 + rand() % 2);
    case 13: return linkat(AT_FDCWD, one, AT_FDCWD, other, AT_SYMLINK_FOLLOW);
    case 14: return symlink(names[rand() % 4], one);
    case 15 ... 16: return unlink(one);
    case 17: return mkdir(rand() % 2 ? "d" : one, 0700);
    case 18: return rmdir(one);
    case 19: return stat(one, &status) ? -1 : S_ISREG(status.st_mode) ? status.st_size : 0;
    default: {
        long sum = len = pread(file, bytes, len, offset);
        for (int i = 0; i < len; i++) sum += (unsigned char)bytes[i] * i;
        return sum;
    }
    }
}

static void random_calls(void) {
    for (int i = 0; i < 300; i++) {
        int kind = rand() % 22;
        long result = random_call(kind);
        printf("%d: kind %d = %ld\n", i, kind, result < 0 ? -errno : result);
    }
}

// A durable file that holds "old".
static int old(const char *name, int flags) {
    int file = open(name, O_RDWR | O_CREAT | flags, 0600);
    assert(pwrite(file, "old", 3, 0) == 3 && fsync(file) == 0 && fsync(open(".", O_RDONLY)) == 0);
    return file;
}

static int renew(int file) {
    assert(pwrite(file, "new", 3, 0) == 3);
    return file;
}

static void renew_directly(int file) {
    static char sector[512] __attribute__((aligned(512))) = "new";
    assert(fcntl(file, F_SETFL, O_DIRECT) == 0 && pwrite(file, sector, 512, 0) == 512);
    assert(ftruncate(file, 3) == 0);
}

static void *store(int file) {
    return memcpy(mmap(0, 3, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0), "new", 3);
}

static void syncs(void) {
    syncfs(renew(old("kept-syncfs", 0)));
    fsync(renew(old("kept-fsync", 0)));
    fdatasync(dup(renew(old("kept-dup", 0))));
    renew(old("kept-dsync", O_DSYNC));
    pwritev2(old("kept-flag", 0), &(struct iovec){"new", 3}, 1, 0, RWF_DSYNC);
    msync(store(old("kept-msync", 0)), 3, MS_SYNC);
    renew(old("lost-write", 0));
    renew_directly(old("lost-direct", 0));
    sync_file_range(renew(old("lost-range", 0)), 0, 0, 7);
    msync(store(old("lost-map", 0)), 3, MS_ASYNC);
    syncfs(open("/tmp", O_RDONLY));
}

static void *overwrite(void *file) {
    usleep(1000);
    renew(*(int *)file);
    return 0;
}

static void during_sync(void) {
    int file = old("file", 0);
    pthread_t thread;
    pthread_create(&thread, 0, overwrite, &file);
    fsync(file);
    assert(pthread_tryjoin_np(thread, 0) == 0);
}

static void during_synced_write(void) {
    int file = old("file", O_DSYNC);
    char seen[4] = "";
    pthread_t thread;
    pthread_create(&thread, 0, overwrite, &file);
    usleep(3000);
    assert(read(file, seen, 3) == 3 && !strcmp(seen, "new"));
}

static void store_and_rename(void) {
    store(old("file", 0));
    rename("file", "other");
}

static void hole_store(void) {
    old("file", 0);
    int file = open("sparse", O_RDWR | O_CREAT, 0600);
    assert(ftruncate(file, 1 << 20) == 0);
    memset(mmap(0, 1 << 20, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0), 1, 1 << 20);
    pause();
}

int main(int argc, char **argv) {
    assert(chdir(argv[1]) == 0);
    srand(argc > 3 ? atoi(argv[3]) : 0);
#define CASE(name) if (!strcmp(argv[2], #name)) return name(), 0
    CASE(random_calls);
    CASE(syncs);
    CASE(during_sync);
    CASE(during_synced_write);
    CASE(store_and_rename);
    CASE(hole_store);
    return 2;
}
