// The file is a header and records of a fixed size. Each checksum continues the one before it,
// beginning with a random salt, so that remains of a truncated tail or of an earlier file are
// never taken for the successors of newer records.
#include "log.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "bugs.h"
#include "store.h"

typedef struct {
    u64 base;
    u64 base_term;
    u64 salt;
    u64 crc;
} Header;

typedef struct {
    Entry entry;
    u64 crc;
} Record;

static Header header;
static Record *records;
static size_t count;
static size_t written_count;
static size_t file_size;
static int fd = -1;

u64 log_base(void) { return header.base; }
u64 log_last(void) { return header.base + count; }

const Entry *log_entry(u64 index) {
    if (index <= log_base() || index > log_last())
        fatal("index %llu is outside the log (%llu, %llu]", index, log_base(), log_last());
    return &records[index - header.base - 1].entry;
}

u64 log_term(u64 index) { return index == header.base ? header.base_term : log_entry(index)->term; }

bool log_matches(u64 index, u64 term) {
    return index >= log_base() && index <= log_last() && log_term(index) == term;
}

static u64 header_crc(void) { return crc32(0, &header, offsetof(Header, crc)); }

static u64 record_crc(size_t position) {
    u64 previous = position ? records[position - 1].crc : header.crc;
    return crc32(previous, &records[position].entry, sizeof(Entry));
}

static size_t offset_of(size_t position) { return sizeof header + position * sizeof(Record); }

static void rewrite(u64 base, u64 base_term) {
    header = (Header){.base = base, .base_term = base_term, .salt = random_u64()};
    header.crc = header_crc();
    file_size = offset_of(count);
    char *image = resize(NULL, file_size);
    memcpy(image, &header, sizeof header);
    for (size_t i = 0; i < count; i++) {
        records[i].crc = record_crc(i);
        memcpy(image + offset_of(i), &records[i], sizeof(Record));
    }
    if (fd >= 0) close(fd);
    fd = file_replace("log", image, file_size);
    written_count = count;
    free(image);
}

void log_open(void) {
    size_t size;
    char *image = file_read("log", &size);
    if (!image) {
        log_reset(0, 0);
        return;
    }
    if (size >= sizeof header) memcpy(&header, image, sizeof header);
    if (header.crc != header_crc()) fatal("the header of the log is corrupt");
    records = resize(NULL, size);
    memcpy(records, image + sizeof header, size - sizeof header);
    while (offset_of(count + 1) <= size && records[count].crc == record_crc(count)) count++;
    written_count = count;
    file_size = offset_of(count);

    fd = open("log", O_WRONLY);
    if (fd < 0) fatal("cannot open the log: %m");
    if (file_size < size) {
        if (bug(TORN_TAIL_FATAL)) fatal("the log is corrupt after entry %llu", log_last());
        note("dropping a torn tail of %zu bytes after entry %llu", size - file_size, log_last());
        if (ftruncate(fd, file_size) < 0) fatal("cannot truncate the log: %m");
    }
    // What was just read may be only in the page cache. After a failed sync those pages even
    // count as clean, so they are written again before they are synced.
    if (!bug(RECOVERY_SKIPS_SYNC) && !(file_write(fd, image, file_size, 0) && file_sync(fd)))
        fatal("cannot make the recovered log durable: %m");
    free(image);
}

void log_append(const Entry *entry) {
    records = resize(records, (count + 1) * sizeof *records);
    records[count].entry = *entry;
    records[count].crc = record_crc(count);
    count++;
}

void log_truncate(u64 first_removed) {
    count = first_removed - header.base - 1;
    if (count >= written_count) return;
    written_count = count;
    if (bug(TRUNCATE_IN_MEMORY)) return;
    // An append always follows, and its sync covers the new length.
    file_size = offset_of(count);
    if (ftruncate(fd, file_size) < 0) fatal("cannot truncate the log: %m");
}

void log_sync(void) {
    if (written_count == count) return;
    size_t size = (count - written_count) * sizeof *records;
    if (!file_write(fd, records + written_count, size, file_size))
        fatal("cannot write the log: %m");
    file_size += size;
    written_count = count;
    if (file_sync(fd)) return;
    if (!bug(SYNC_ERROR_IGNORED)) fatal("cannot sync the log: %m");
    note("cannot sync the log: %m");
}

void log_compact(u64 base) {
    u64 base_term = log_term(base);
    size_t dropped = base - header.base;
    count -= dropped;
    memmove(records, records + dropped, count * sizeof *records);
    rewrite(base, base_term);
}

void log_reset(u64 base, u64 base_term) {
    count = 0;
    rewrite(base, base_term);
}
