// Uses Linux AIO. Usage: aio DIRECTORY CASE
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#define PAGE 4096
#define COUNT 4

static char pages[COUNT][PAGE] __attribute__((aligned(PAGE)));
static aio_context_t context;
static struct io_event events[COUNT];
static int file, direct;

static void show(const char *call, long result) {
    printf("%s = %ld\n", call, result < 0 ? -errno : result);
}
#define TRY(call) show(#call, call)

static struct iocb request(int operation, int descriptor, void *at, long len, long offset) {
    return (struct iocb){.aio_lio_opcode = operation, .aio_fildes = descriptor,
                         .aio_buf = (long)at, .aio_nbytes = len, .aio_offset = offset};
}

static struct iocb with_flags(struct iocb block, int flags) {
    block.aio_rw_flags = flags;
    return block;
}

static struct iocb with_eventfd(struct iocb block, int descriptor) {
    block.aio_flags = IOCB_FLAG_RESFD;
    block.aio_resfd = descriptor;
    return block;
}

static long submit(struct iocb *block) {
    return syscall(SYS_io_submit, context, 1L, &block);
}

static long reap(long least, long most, struct timespec *timeout) {
    return syscall(SYS_io_getevents, context, least, most, events, timeout);
}

// Returns the result of the completion, with a million added so that it differs from an error.
static long run(struct iocb block) {
    block.aio_data = 77;
    if (submit(&block) < 0) return -1;
    assert(reap(1, 1, 0) == 1 && events->data == 77 && events->obj == (long)&block);
    return 1000000 + events->res;
}

static void arguments(void) {
    struct iocb good = request(IOCB_CMD_PWRITE, file, "text", 4, 0), bad = request(99, file, 0, 0, 0);
    struct timespec soon = {0, 1000000};
    int counter = eventfd(0, 0);
    eventfd_t count;
    TRY(syscall(SYS_io_setup, 1, &context));
    TRY(syscall(SYS_io_setup, 0, &(aio_context_t){0}));
    TRY(syscall(SYS_io_submit, 1L, 1L, &(struct iocb *){&good}));
    TRY(syscall(SYS_io_submit, context, -1L, 0));
    TRY(syscall(SYS_io_submit, context, 3L, (struct iocb *[]){&good, &bad, &good}));
    TRY(reap(2, 1, 0));
    TRY(reap(1, COUNT, 0));
    TRY(reap(1, 1, &soon));
    TRY(reap(0, 1, 0));
    TRY(syscall(SYS_io_cancel, context, &good, events));
    TRY(run(bad));
    TRY(run(request(IOCB_CMD_PWRITE, 99, pages, 1, 0)));
    TRY(run(request(IOCB_CMD_PWRITE, open("file", O_RDONLY), pages, 1, 0)));
    TRY(run(request(IOCB_CMD_PWRITE, file, pages, 1, -1)));
    TRY(run(request(IOCB_CMD_PWRITE, file, (void *)1, 1, 0)));
    TRY(run(with_flags(good, 1 << 30)));
    TRY(run(request(IOCB_CMD_FSYNC, file, 0, 1, 0)));
    TRY(run(request(IOCB_CMD_FDSYNC, file, 0, 0, 0)));
    TRY(run(with_eventfd(good, file)));
    TRY(run(with_eventfd(good, 99)));
    TRY(run(with_eventfd(with_flags(good, RWF_DSYNC), counter)));
    TRY(eventfd_read(counter, &count) + count);
    TRY(run(request(IOCB_CMD_PWRITEV, direct, (struct iovec[]){{pages[1], PAGE}, {pages[2], PAGE}}, 2, PAGE)));
    TRY(run(request(IOCB_CMD_PWRITE, direct, pages, 100, 0)));
    TRY(run(with_flags(request(IOCB_CMD_PWRITE, direct, pages, PAGE, COUNT * PAGE), RWF_NOWAIT)));
    TRY(run(request(IOCB_CMD_PREAD, direct, pages, 3 * PAGE, 2 * PAGE)));
    TRY(pages[0][0]);
    TRY(run(request(IOCB_CMD_PREAD, file, pages, 4, 0)));
    TRY(pages[0][1]);
    fflush(stdout);
    if (fork() == 0) _exit(submit(&good) == -1 && errno == EINVAL);
    int status;
    TRY(wait(&status) < 0 ? -1 : status);
    struct iocb last = request(IOCB_CMD_PWRITE, direct, pages[3], PAGE, 0);
    TRY(submit(&last));
    TRY(syscall(SYS_io_destroy, context));
    TRY(pread(file, pages, 1, 0) + pages[0][0]);
    TRY(syscall(SYS_io_destroy, context));
}

// Writes each page to the same place, and prints the order of the completions and the winner.
static void race(void) {
    struct iocb blocks[COUNT], *list[COUNT];
    struct pollfd counter = {eventfd(0, 0), POLLIN};
    for (int i = 0; i < COUNT; i++) {
        blocks[i] = with_eventfd(request(IOCB_CMD_PWRITE, direct, pages[i], PAGE, 0), counter.fd);
        blocks[i].aio_data = pages[i][0];
        list[i] = &blocks[i];
    }
    assert(syscall(SYS_io_submit, context, (long)COUNT, list) == COUNT);
    assert(poll(&counter, 1, -1) == 1 && reap(COUNT, COUNT, 0) == COUNT);
    for (int i = 0; i < COUNT; i++) putchar(events[i].data);
    assert(pread(file, pages, 1, 0) == 1);
    printf("\n%c\n", pages[0][0]);
}

static struct iocb first_page(void) {
    return request(IOCB_CMD_PWRITE, direct, pages, PAGE, 0);
}

static void unsynced(void) {
    run(first_page());
}

static void synced_by_flag(void) {
    run(with_flags(first_page(), RWF_DSYNC));
}

static void synced_after_completion(void) {
    run(first_page());
    run(request(IOCB_CMD_FDSYNC, direct, 0, 0, 0));
}

static void synced_too_early(void) {
    struct iocb write = first_page(), sync = request(IOCB_CMD_FDSYNC, direct, 0, 0, 0);
    assert(submit(&write) == 1 && submit(&sync) == 1 && reap(2, 2, 0) == 2);
}

static void abandoned(void) {
    struct iocb write = first_page();
    assert(submit(&write) == 1);
}

static void failed(void) {
    assert(run(with_flags(first_page(), RWF_DSYNC)) == 1000000 - EIO);
}

int main(int argc, char **argv) {
    assert(argc == 3 && chdir(argv[1]) == 0 && syscall(SYS_io_setup, COUNT, &context) == 0);
    file = open("file", O_RDWR | O_CREAT, 0600);
    direct = open("file", O_RDWR | O_DIRECT);
    assert(write(file, pages, sizeof pages) == sizeof pages);
    assert(fsync(file) == 0 && fsync(open(".", O_RDONLY)) == 0);
    for (int i = 0; i < COUNT; i++) memset(pages[i], 'a' + i, PAGE);
#define CASE(name) if (!strcmp(argv[2], #name)) return name(), 0
    CASE(arguments);
    CASE(race);
    CASE(unsynced);
    CASE(synced_by_flag);
    CASE(synced_after_completion);
    CASE(synced_too_early);
    CASE(abandoned);
    CASE(failed);
    return 2;
}
