/* Makes the calls that its argument names. `db` has a page at 0 and one at FAR. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define FAR 16384
#define IS(name) (strcmp(argv[1], name) == 0)
static char page[4096] __attribute__((aligned(4096)));

static int submit(int count) {
    aio_context_t context = 0;
    struct io_event done[2];
    struct iocb write = {.aio_fildes = open("db", O_WRONLY | O_DIRECT | O_DSYNC),
                         .aio_lio_opcode = IOCB_CMD_PWRITE, .aio_buf = (uintptr_t)page,
                         .aio_nbytes = 4096}, *list[] = {&write, &write};
    return syscall(SYS_io_setup, 2, &context) ||
           syscall(SYS_io_submit, context, count, list) != count ||
           syscall(SYS_io_getevents, context, count, count, done, 0) != count;
}

int main(int argc, char **argv) {
    if (IS("redirect") || IS("own-buffering")) {
        if (IS("own-buffering")) setlinebuf(stdout);
        int saved = dup(1);
        dup2(creat("out", 0644), 1);
        puts("a"), puts("b"), fflush(stdout);
        return dup2(saved, 1) != 1;
    }
    int db = open("db", O_RDWR), failed = 0;
    memset(page, 'A', 4096);
    /* The page at FAR is written first, and then the one at 0 is written and synced. */
    if (IS("msync")) {
        char *far = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, db, FAR);
        char *map = mmap(0, FAR, PROT_READ | PROT_WRITE, MAP_SHARED, db, 0);
        memset(far, 'A', 4096), memset(map, 'A', 4096);
        failed = msync(map, 100, MS_SYNC);
    } else if (pwrite(db, page, 4096, FAR) != 4096) return 1;
    struct iovec one = {page, 4096};
    off64_t from = FAR, to = 0;
    if (IS("RWF_DSYNC")) failed = pwritev2(db, &one, 1, 0, RWF_DSYNC) != 4096;
    if (IS("O_DSYNC")) failed = write(open("db", O_WRONLY | O_DSYNC), page, 4096) != 4096;
    if (IS("io_submit")) failed = submit(1);
    if (IS("batch")) failed = submit(2);
    if (IS("copy_file_range"))
        failed = copy_file_range(db, &from, open("db", O_WRONLY | O_SYNC), &to, 4096, 0) != 4096;
    if (IS("fdatasync"))
        failed = pwritev2(db, &one, 1, 0, RWF_DSYNC) != 4096 || fdatasync(db);
    if (IS("syncfs")) failed = write(db, page, 4096) != 4096 || syscall(SYS_syncfs, db);
    if (IS("other-syncfs"))
        failed = pwritev2(db, &one, 1, 0, RWF_DSYNC) != 4096 ||
                 syscall(SYS_syncfs, open("/proc", O_RDONLY));
    return failed;
}
