// Does each kind of file operation once, so that its recording has each kind of event.
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

static void fill(int file, char byte, size_t len, off_t offset) {
    static _Alignas(4096) char bytes[4096];
    memset(bytes, byte, len);
    assert(pwrite(file, bytes, len, offset) == (ssize_t)len);
}

static void acknowledge(const char *line) {
    puts(line);
    fflush(stdout);
}

int main(void) {
    int old = open("dir/old", O_RDWR);
    fill(old, 'a', 1500, 100);
    assert(fdatasync(old) == 0);
    acknowledge("overwritten");

    int new = open("new.tmp", O_RDWR | O_CREAT, 0640);
    fill(new, 'b', 1500, 0);
    assert(sync_file_range(new, 0, 1500, SYNC_FILE_RANGE_WRITE) == 0);
    assert(rename("new.tmp", "new") == 0);
    acknowledge("renamed to \"n\u00e9w\"");
    assert(fsync(new) == 0);
    assert(fsync(open(".", O_RDONLY)) == 0);

    assert(mkdir("made", 0750) == 0);
    assert(symlink("../new", "made/symlink") == 0);
    assert(mkfifo("made/fifo", 0600) == 0);
    assert(mknod("made/socket", S_IFSOCK | 0600, 0) == 0);
    assert(link("new", "made/link") == 0);
    assert(renameat2(AT_FDCWD, "new", AT_FDCWD, "dir/old", RENAME_EXCHANGE) == 0);
    assert(unlink("hard") == 0);
    assert(rmdir("empty") == 0);
    assert(chmod("new", 0600) == 0);
    assert(ftruncate(old, 700) == 0);
    assert(fallocate(new, 0, 0, 4096) == 0);
    assert(fallocate(new, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 512, 512) == 0);
    acknowledge("moved");
    assert(syncfs(new) == 0);

    fill(open(".", O_RDWR | O_TMPFILE, 0600), 'c', 10, 0);
    fill(open("direct", O_RDWR | O_CREAT | O_DIRECT, 0644), 'd', 512, 0);
    char *map = mmap(NULL, 4096, PROT_WRITE, MAP_SHARED, new, 0);
    memset(map + 2000, 'e', 100);
    assert(msync(map, 4096, MS_SYNC) == 0);
    acknowledge("done");
}
