// Makes file calls with unusual and invalid arguments, and prints their results and effects.
// Usage: file_calls DIRECTORY CASE
#define _GNU_SOURCE
#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <sys/xattr.h>
#include <unistd.h>
#include <utime.h>

#define PAGE 4096
#define CLOSED 99
#define RW (PROT_READ | PROT_WRITE)
#define ONE(at, len) &(struct iovec){at, len}, 1

static char page[2 * PAGE] __attribute__((aligned(PAGE)));
static int file, reader, writer, path_only, dir, pipes[2];

// Each line also has the length, the position and a hash of the file, which show any effect.
static void show(const char *call, long result) {
    static unsigned char bytes[8 * PAGE];
    int error = result < 0 ? errno : 0;
    unsigned long hash = 0, len = pread(reader, bytes, sizeof bytes, 0);
    for (unsigned long i = 0; i < len; i++) hash = hash * 31 + bytes[i];
    printf("%s = %ld; %lu bytes, at %ld, hash %lx\n", call, error ? -error : result, len,
           lseek(file, 0, SEEK_CUR), hash);
}
#define TRY(call) show(#call, (long)(call))

static void syncs(void) {
    int descriptors[] = {file, reader, path_only, dir, pipes[0], CLOSED, -1, AT_FDCWD,
                         open("/dev/null", O_RDWR), open(".", O_PATH), open("/", O_PATH)};
    for (unsigned i = 0; i < sizeof descriptors / sizeof *descriptors; i++) {
        int descriptor = descriptors[i];
        printf("descriptor %u\n", i);
        TRY(fsync(descriptor));
        TRY(fdatasync(descriptor));
        TRY(sync_file_range(descriptor, 0, 0, SYNC_FILE_RANGE_WRITE));
        TRY(syscall(SYS_fadvise64, descriptor, 0, 0, POSIX_FADV_DONTNEED));
        TRY(readahead(descriptor, 0, 1));
        TRY(syscall(SYS_fstat, descriptor, page));
        TRY(fgetxattr(descriptor, "user.a", page, 1) < 0 && errno == EBADF && descriptor == CLOSED);
    }
    TRY(syncfs(path_only));
    TRY(syncfs(CLOSED));
    TRY(sync_file_range(file, -1, 0, 0));
    TRY(sync_file_range(file, 0, -1, 0));
    TRY(sync_file_range(file, 1, LONG_MAX, 0));
    TRY(sync_file_range(file, 0, 0, 8));
    TRY(syscall(SYS_fadvise64, file, 0, 0, 9));
    TRY(syscall(SYS_fadvise64, file, 0, -1L, 0));
    TRY(readahead(writer, 0, 1));
    char *map = mmap(0, 3 * PAGE, RW, MAP_SHARED, file, 0);
    munmap(map + PAGE, PAGE);
    for (int flags = 0; flags < 13; flags++) {
        TRY(msync(map, 1, flags));
        TRY(msync(map + 4, 4, flags));
        TRY(msync(map, 0, flags));
        TRY(msync(map, 3 * PAGE, flags));
    }
    TRY(msync(map, -2L * PAGE, MS_SYNC));
    TRY(mmap(0, 1, RW, MAP_SHARED, reader, 0));
    TRY(mprotect(mmap(0, 1, PROT_READ, MAP_SHARED, reader, 0), 1, RW));
}

static void writes(void) {
    TRY(write(reader, page, 1));
    TRY(write(path_only, page, 1));
    TRY(write(open("file", O_ACCMODE), page, 1));
    TRY(syscall(SYS_write, file, 1L, 1L));
    TRY(syscall(SYS_write, file, page, -1L));
    TRY(pwrite(reader, page, 1, -1));
    TRY(pwrite(file, page, 2, LONG_MAX));
    TRY(syscall(SYS_writev, file, page, 1025));
    TRY(writev(file, ONE(page, -1L)));
    TRY(pread(pipes[0], page, 1, 0));
    TRY(pwritev2(file, ONE(page, 1), -2, 0));
    TRY(pwritev2(file, ONE(page, 1), 0, 1 << 30));
    TRY(pwritev2(file, ONE("hipri", 5), -1, RWF_HIPRI));
    TRY(pwritev2(file, ONE("append", 6), 0, RWF_APPEND));
    TRY(pwritev2(file, ONE("append", 6), -1, RWF_APPEND | RWF_SYNC));
    TRY(ftruncate(reader, 0));
    TRY(ftruncate(file, -1));
    TRY(truncate("missing", -1));
    TRY(fallocate(reader, 0, 0, 1));
    TRY(fallocate(reader, 0, 0, 0));
    TRY(fallocate(file, 0, LONG_MAX, 1));
    TRY(fallocate(file, FALLOC_FL_PUNCH_HOLE, 0, 1));
    TRY(fcntl(file, F_SET_RW_HINT, &(uint64_t){2}));
    TRY(fcntl(file, F_SET_RW_HINT, &(uint64_t){99}));
    TRY(fcntl(CLOSED, F_SET_RW_HINT, &(uint64_t){2}));
}

static void limits(void) {
    signal(SIGXFSZ, SIG_IGN);
    setrlimit(RLIMIT_FSIZE, &(struct rlimit){4 * PAGE, 4 * PAGE});
    TRY(pwrite(file, page, 10, 4 * PAGE - 3));
    TRY(pwrite(file, page, 10, 4 * PAGE));
    TRY(ftruncate(file, 4 * PAGE + 1));
    TRY(fallocate(file, 0, 0, 5 * PAGE));
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){20, 20});
    while (dup(file) >= 0) {}
    TRY(open("file", O_RDWR | O_TRUNC));
    TRY(open("new", O_RDWR | O_CREAT, 0600));
    TRY(access("new", F_OK));
}

// Other filesystems than ext4 have other rules for these calls.
static void direct(void) {
    int direct = open("file", O_RDWR | O_DIRECT);
    TRY(fcntl(direct, F_GETFL) & O_DIRECT);
    TRY(pwrite(direct, page, PAGE, PAGE));
    TRY(pwrite(direct, page, 100, 0));
    TRY(pwrite(direct, page, PAGE, 100));
    TRY(pwrite(direct, page + 1, PAGE, 0));
    TRY(write(dup(direct), page, 100));
    TRY(pwrite(direct, page, 0, 100));
    TRY(pread(direct, page, 100, 0));
    TRY(pread(direct, page, PAGE, 100));
    TRY(read(direct, page + 1, PAGE));
    TRY(pwritev2(direct, ONE(page, PAGE), 3 * PAGE, RWF_NOWAIT));
    TRY(ftruncate(file, PAGE + 10));
    TRY(read(direct, page, 2 * PAGE));
    TRY(read(direct, page, 2 * PAGE));
    TRY(fcntl(direct, F_SETFL, 0));
    TRY(pwrite(direct, page, 100, 1));
    TRY(fcntl(file, F_SETFL, O_DIRECT));
    TRY(write(file, page, 100));
    TRY(fcntl(dir, F_SETFL, O_DIRECT));
    TRY(open(".", O_RDONLY | O_DIRECT));
    TRY(fallocate(file, FALLOC_FL_INSERT_RANGE, 0, PAGE));
    TRY(fallocate(file, FALLOC_FL_COLLAPSE_RANGE, PAGE, PAGE));
    TRY(fallocate(file, FALLOC_FL_COLLAPSE_RANGE, 0, 100));
}

static void names(void) {
    assert(mkdir("dir", 0700) == 0 && symlink("dir", "link") == 0);
    TRY(open("new/", O_RDWR | O_CREAT, 0600));
    TRY(open("new", O_RDWR | O_CREAT | O_DIRECTORY | O_TMPFILE, 0600));
    TRY(rename("file", "new/"));
    TRY(rename("link/", "new"));
    TRY(renameat2(dir, "file", dir, "dir", RENAME_NOREPLACE | RENAME_EXCHANGE));
    TRY(renameat2(dir, "file", dir, "new", 64));
    TRY(link("file", "new/"));
    TRY(linkat(dir, "file", dir, "new", 1));
    TRY(symlink("file", "new/"));
    TRY(symlink("", "new"));
    TRY(unlinkat(dir, "file", 1));
    TRY(unlink("link/"));
    TRY(rmdir("link/"));
    TRY(mkdir("file/", 0700));
    TRY(mkdirat(pipes[0], "new", 0700));
    TRY(mknod("new", S_IFMT, 0));
    TRY(access("new", F_OK));
    TRY(rename("dir/", "moved/"));
    TRY(mknod("node", S_IFREG | 0600, 0));
    TRY(write(open("node", O_WRONLY), page, 1));
    TRY(syscall(SYS_newfstatat, dir, "file", page, 1));
    TRY(syscall(SYS_stat, 0, page));
    TRY(syscall(SYS_statx, dir, "file", AT_STATX_SYNC_TYPE, 0, page));
    TRY(getxattr("missing", "user.a", page, 1));
    TRY(syscall(SYS_openat2, dir, "new", (uint64_t[]){O_RDWR, 0600, 0}, 24));
    TRY(syscall(SYS_openat2, dir, "new", (uint64_t[]){1L << 40, 0, 0}, 24));
    TRY(syscall(SYS_openat2, dir, "new", (uint64_t[]){O_RDWR, 0, 0}, 16));
    TRY(write(syscall(SYS_openat2, dir, "file", (uint64_t[]){O_RDWR, 0, 0}, 24), "openat2", 7));
}

static long modified_ns(void) {
    struct stat status;
    assert(fstat(file, &status) == 0);
    return status.st_mtim.tv_sec * 1000000000 + status.st_mtim.tv_nsec;
}

static void times(void) {
    TRY(syscall(SYS_utime, "file", &(struct utimbuf){1, 2}));
    TRY(modified_ns());
    TRY(syscall(SYS_utimes, "file", (struct timeval[]){{1, 2}, {3, 4}}));
    TRY(syscall(SYS_utimes, "file", (struct timeval[]){{1, 1000000}, {5, 6}}));
    TRY(utimensat(dir, "file", (struct timespec[]){{1, -1}, {5, 6}}, 0));
    TRY(utimensat(dir, "file", (struct timespec[]){{1, 2}, {5, 6}}, 1));
    TRY(futimens(path_only, (struct timespec[]){{1, 2}, {5, 6}}));
    TRY(modified_ns());
}

static int link_descriptor(int descriptor, const char *name) {
    char path[32];
    sprintf(path, "/proc/self/fd/%d", descriptor);
    return linkat(AT_FDCWD, path, AT_FDCWD, name, AT_SYMLINK_FOLLOW);
}

static void unnamed(void) {
    TRY(open(".", O_TMPFILE | O_RDONLY, 0600));
    TRY(link_descriptor(open(".", O_TMPFILE | O_RDWR | O_EXCL, 0600), "new"));
    int unnamed = open(".", O_TMPFILE | O_RDWR, 0600);
    TRY(write(unnamed, "unnamed", 7));
    TRY(link_descriptor(unnamed, "file"));
    TRY(link_descriptor(unnamed, "new"));
    TRY(reader = dup2(open("new", O_RDONLY), 50));
    TRY(unlink("file"));
    TRY(link_descriptor(file, "file"));
}

static void copies(void) {
    int source = open("source", O_RDWR | O_CREAT, 0600), appender = open("file", O_WRONLY | O_APPEND);
    off_t from = 1, to = 5000;
    assert(pwrite(source, "0123456789", 10, 0) == 10);
    TRY(copy_file_range(source, 0, file, 0, 4, 0));
    TRY(copy_file_range(source, 0, file, 0, 100, 0));
    TRY(copy_file_range(source, 0, file, 0, 100, 0));
    TRY(copy_file_range(source, &from, file, &to, 3, 0));
    TRY(from * 10000 + to);
    TRY(copy_file_range(source, &from, file, 0, 1, 1));
    TRY(copy_file_range(source, &from, reader, 0, 1, 0));
    TRY(copy_file_range(source, &from, appender, 0, 1, 0));
    TRY(copy_file_range(writer, &from, source, 0, 1, 0));
    TRY(copy_file_range(dir, 0, file, 0, 1, 0));
    TRY(copy_file_range(pipes[0], 0, file, 0, 1, 0));
    TRY(copy_file_range(reader, &from, file, &(off_t){6}, 5, 0));
    TRY(copy_file_range(source, &(off_t){-1}, file, 0, 5, 0));
    TRY(sendfile(file, source, &from, 2));
    TRY(from);
    TRY(lseek(source, 3, SEEK_SET) + sendfile(file, source, 0, 2));
    TRY(lseek(source, 0, SEEK_CUR));
    TRY(sendfile(appender, source, 0, 1));
    TRY(sendfile(reader, source, 0, 1));
    TRY(sendfile(pipes[1], writer, 0, 1));
    TRY(sendfile(pipes[1], source, &(off_t){-1}, 1));
    TRY(sendfile(CLOSED, source, 0, 1));
}

// Returns the number of entries. With `removes`, each is removed as soon as it is listed.
static int count_entries(int call, int removes) {
    int count = 0;
    lseek(dir, 0, SEEK_SET);
    for (long len; (len = syscall(call, dir, page, 100)) > 0;) {
        for (char *at = page; at < page + len; at += ((struct dirent64 *)at)->d_reclen, count++) {
            struct dirent64 *entry = (struct dirent64 *)at;
            char *name = entry->d_name - (call == SYS_getdents);
            int type = call == SYS_getdents ? at[entry->d_reclen - 1] : entry->d_type;
            struct stat status;
            assert(lstat(name, &status) == 0 && IFTODT(status.st_mode) == type);
            assert(*name == '.' || status.st_ino == entry->d_ino);
            if (removes) unlink(name);
        }
    }
    return count;
}

static void listing(void) {
    for (char name[] = "a"; *name <= 'z'; ++*name) close(creat(name, 0600));
    TRY(syscall(SYS_getdents64, dir, page, 10));
    TRY(syscall(SYS_getdents64, file, page, PAGE));
    TRY(syscall(SYS_getdents64, open(".", O_PATH), page, PAGE));
    TRY(count_entries(SYS_getdents, 0));
    TRY(count_entries(SYS_getdents64, 1));
    TRY(count_entries(SYS_getdents64, 0));
}

int main(int argc, char **argv) {
    assert(argc == 3 && chdir(argv[1]) == 0 && pipe(pipes) == 0);
    file = open("file", O_RDWR | O_CREAT, 0600);
    reader = open("file", O_RDONLY);
    writer = open("file", O_WRONLY);
    path_only = open("file", O_PATH);
    dir = open(".", O_RDONLY);
    for (int i = 0; i < 3; i++) assert(pwrite(file, memset(page, 'a' + i, PAGE), PAGE, i * PAGE) == PAGE);
#define CASE(name) if (!strcmp(argv[2], #name)) return name(), 0
    CASE(syncs);
    CASE(writes);
    CASE(limits);
    CASE(direct);
    CASE(names);
    CASE(times);
    CASE(unnamed);
    CASE(copies);
    CASE(listing);
    return 2;
}
