/* Writes to `db` through one of the kernel's interfaces. Each argument is a step; see `main`. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/io_uring.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define MUST(condition) ((condition) ? (void)0 : (perror(#condition), exit(1)))
#define IS(name) (strcmp(step, name) == 0)
#define DEPTH 32
#define PAGE 4096
#define RW (PROT_READ | PROT_WRITE)

static int db, flags = O_WRONLY | O_CREAT;
static aio_context_t context;
static struct iocb blocks[DEPTH], *batch[DEPTH];
static long queued, submitted;
static int ring;
static struct io_uring_params params;
static char *queues;
static struct io_uring_sqe *entries;
#define FIELD(offset) ((_Atomic unsigned *)(queues + params.offset))

/* Only the first 41 bytes are in memory, so the kernel splits a longer buffered write there. The
   address is always the same, so that equal steps make calls with equal arguments. */
static char *buffer(void) {
    static char memory[4 << 20] __attribute__((aligned(PAGE)));
    MUST(madvise(memory, sizeof memory, MADV_DONTNEED) == 0);
    memory[0] = 1;
    return flags & O_DIRECT ? memory : memory + PAGE - 41;
}

static void queue_aio(int opcode, void *data, long len, long offset) {
    struct iocb *block = &blocks[submitted + queued];
    *block = (struct iocb){.aio_lio_opcode = opcode, .aio_fildes = db,
                           .aio_buf = (uintptr_t)data, .aio_nbytes = len, .aio_offset = offset};
    batch[queued++] = block;
}

static void *submit(void *unused) {
    MUST(context || syscall(SYS_io_setup, DEPTH, &context) == 0);
    MUST(syscall(SYS_io_submit, context, queued, batch) == queued);
    submitted += queued;
    queued = 0;
    return unused;
}

static void collect(long count) {
    struct io_event events[DEPTH];
    MUST(syscall(SYS_io_getevents, context, count, count, events, NULL) == count);
    for (int i = 0; i < count; i++) MUST(events[i].res >= 0);
    submitted -= count;
}

static void set_up_ring(void) {
    MUST((ring = syscall(SYS_io_uring_setup, DEPTH, &params)) > 0);
    queues = mmap(0, PAGE, RW, MAP_SHARED, ring, IORING_OFF_SQ_RING);
    entries = mmap(0, PAGE, RW, MAP_SHARED, ring, IORING_OFF_SQES);
    MUST(queues != MAP_FAILED && entries != MAP_FAILED);
}

static void queue_uring(int opcode, void *data, long len, long offset) {
    if (!ring) set_up_ring();
    unsigned slot = *FIELD(sq_off.tail) % DEPTH;
    entries[slot] = (struct io_uring_sqe){.opcode = opcode, .fd = db, .addr = (uintptr_t)data,
                                          .len = len, .off = offset, .flags = IOSQE_IO_LINK};
    FIELD(sq_off.array)[slot] = slot;
    ++*FIELD(sq_off.tail);
    queued++;
}

static void enter(void) {
    MUST(syscall(SYS_io_uring_enter, ring, queued, 0, 0, NULL, 0L) == queued);
    while (*FIELD(cq_off.tail) - *FIELD(cq_off.head) < queued)
        syscall(SYS_io_uring_enter, ring, 0, queued, IORING_ENTER_GETEVENTS, NULL, 0L);
    *FIELD(cq_off.head) += queued;
    queued = 0;
}

static void write_by(const char *step, long len, long offset) {
    static struct iovec vectors[DEPTH][2];
    struct iovec *halves = vectors[queued];
    char *data = buffer();
    halves[0] = (struct iovec){data, len / 2};
    halves[1] = (struct iovec){data + len / 2, len - len / 2};
    long given = flags & O_APPEND ? 0 : offset;
    if (IS("aio")) queue_aio(IOCB_CMD_PWRITE, data, len, given);
    else if (IS("aiov")) queue_aio(IOCB_CMD_PWRITEV, halves, 2, given);
    else if (IS("uring")) queue_uring(IORING_OP_WRITE, data, len, given);
    else if (IS("uringv")) queue_uring(IORING_OP_WRITEV, halves, 2, -1);
    else if (IS("pwrite")) MUST(pwrite(db, data, len, given) == len);
    else if (IS("writev")) MUST(writev(db, halves, 2) == len);
    else if (IS("sendfile")) {
        int from = memfd_create("from", 0);
        MUST(ftruncate(from, len) == 0 && sendfile(db, from, NULL, 1 << 30) == len);
        close(from);
    } else {
        int ends[2];
        MUST(IS("splice") || IS("splice-at"));
        MUST(pipe(ends) == 0 && write(ends[1], data, len) == len);
        MUST(splice(ends[0], NULL, db, IS("splice") ? NULL : &offset, 1 << 30, 0) == len);
        close(ends[0]), close(ends[1]);
    }
}

int main(int argc, char **argv) {
    long end = 0;
    for (int i = 1; i < argc; i++) {
        char *len = argv[i], *step = strsep(&len, "=");
        if (len) write_by(step, atol(len), end), end += atol(len);
        else if (IS("direct")) flags |= O_DIRECT;
        else if (IS("dsync")) flags |= O_DSYNC;
        else if (IS("append")) flags |= O_APPEND;
        else if (IS("open")) MUST((db = open("db", flags, 0644)) > 0);
        else if (IS("open-null")) MUST((db = open("/dev/null", O_WRONLY)) > 0);
        else if (IS("rewind")) end = 0;
        else if (IS("submit")) submit(NULL);
        else if (IS("collect")) collect(submitted);
        else if (IS("collect-one")) collect(1);
        else if (IS("destroy")) MUST(syscall(SYS_io_destroy, context) == 0);
        else if (IS("enter")) enter();
        else if (IS("print")) MUST(write(1, "saved\n", 6) == 6);
        else if (IS("fsync")) MUST(fsync(db) == 0);
        else if (IS("syncfs")) MUST(syscall(SYS_syncfs, db) == 0);
        else if (IS("rename")) MUST(rename("db", "new") == 0);
        else if (IS("aio-fsync")) queue_aio(IOCB_CMD_FSYNC, NULL, 0, 0);
        else if (IS("uring-fsync")) queue_uring(IORING_OP_FSYNC, NULL, 0, 0);
        else if (IS("submit-in-thread")) {
            pthread_t thread;
            MUST(!pthread_create(&thread, NULL, submit, NULL) && !pthread_join(thread, NULL));
        } else {
            MUST(IS("probe-uring"));
            set_up_ring();
            MUST(pread(open("/proc/self/mem", O_RDONLY), buffer(), 1, (uintptr_t)entries) == 1);
        }
    }
}
