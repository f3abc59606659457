// The log: segment files that are named after their first index, and a copy of them in memory.
#include "server.h"

#include <dirent.h>

struct header {
    u64 checksum, first_index, previous_term;
};

struct record {
    u64 checksum;
    struct entry entry;
};

static u64 base, base_term; // The entry before the first one in `entries`.
static u64 last;
static struct entry *entries;

static u64 *segments; // The first index of each segment, in ascending order.
static size_t segment_count;
static int active;
static off_t active_bytes;

u64 log_base(void) { return base; }
u64 log_last(void) { return last; }
u64 log_term(u64 index) { return index == base ? base_term : log_entry(index)->term; }
bool log_has(u64 index, u64 term) { return index >= base && index <= last && log_term(index) == term; }

const struct entry *log_entry(u64 index) {
    if (index <= base || index > last)
        fatal("entry %" PRIu64 " is outside the log (%" PRIu64 ", %" PRIu64 "]", index, base, last);
    return &entries[index - base - 1];
}

static const char *segment_name(u64 first_index) {
    static char name[32];
    snprintf(name, sizeof name, "log-%010" PRIu64, first_index);
    return name;
}

static u64 newest_segment(void) { return segments[segment_count - 1]; }

static off_t bytes_up_to(u64 first_index, u64 last_index) {
    return sizeof(struct header) + (last_index + 1 - first_index) * sizeof(struct record);
}

static u64 header_checksum(const struct header *header) {
    return checksum(0, &header->first_index, sizeof *header - sizeof(u64));
}

// The checksum covers the record's place, so that stale bytes of a deleted file are not accepted.
static u64 next_record_checksum(const struct entry *entry) {
    u64 place[] = {last, log_term(last)};
    return checksum(checksum(0, place, sizeof place), entry, sizeof *entry);
}

static void remember_entry(const struct entry *entry) {
    entries = resize(entries, (last - base + 1) * sizeof *entries);
    entries[last++ - base] = *entry;
}

static void remember_segment(u64 first_index) {
    segments = resize(segments, (segment_count + 1) * sizeof *segments);
    segments[segment_count++] = first_index;
}

static void create_segment(void) {
    struct header header = {.first_index = last + 1, .previous_term = log_term(last)};
    header.checksum = header_checksum(&header);
    active = open(segment_name(last + 1), O_WRONLY | O_CREAT | O_TRUNC, 0644);
    must(active >= 0 && write_at(active, &header, sizeof header, 0), "create a segment");
    active_bytes = sizeof header;
    remember_segment(last + 1);
}

// Each removal is synced, so that a crash leaves a prefix of the log.
static void remove_newest_segment(void) {
    must(unlink(segment_name(newest_segment())) == 0, "remove a segment");
    segment_count--;
    sync_directory();
}

// This needs no sync, because the recovery removes a segment that the snapshot covers.
static void remove_oldest_segment(void) {
    must(unlink(segment_name(segments[0])) == 0, "remove a segment");
    memmove(segments, segments + 1, --segment_count * sizeof *segments);
}

static void open_newest_segment(void) {
    active = open(segment_name(newest_segment()), O_WRONLY);
    must(active >= 0, "open a segment");
    active_bytes = lseek(active, 0, SEEK_END);
}

void log_append(const struct entry *entry) {
    if (last + 1 - newest_segment() >= SEGMENT_ENTRIES) {
        create_segment();
        syncer_roll(active);
    }
    struct record record = {.checksum = next_record_checksum(entry), .entry = *entry};
    must(write_at(active, &record, sizeof record, active_bytes), "append to the log");
    active_bytes += sizeof record;
    remember_entry(entry);
}

void log_truncate(u64 last_kept) {
    note("truncating the log from %" PRIu64 " to %" PRIu64, last, last_kept);
    syncer_request(last);
    syncer_detach();
    while (newest_segment() > last_kept + 1) remove_newest_segment();
    last = last_kept;
    open_newest_segment();
    active_bytes = bytes_up_to(newest_segment(), last);
    must(ftruncate(active, active_bytes) == 0 && fsync(active) == 0, "truncate a segment");
    syncer_attach(active, last);
}

// Replaces the log with an empty one that continues a durable snapshot.
void log_reset(u64 index, u64 term) {
    syncer_detach();
    while (segment_count > 0) remove_newest_segment();
    base = last = index;
    base_term = term;
    create_segment();
    must(fsync(active) == 0, "sync a segment");
    sync_directory();
    syncer_attach(active, last);
}

// Some entries stay, so that a follower that is slightly behind needs no snapshot.
void log_compact(u64 snapshot_index) {
    while (segment_count > 1 && segments[1] + TRAILING_ENTRIES <= snapshot_index + 1) {
        u64 new_base = segments[1] - 1;
        base_term = log_term(new_base);
        memmove(entries, entries + (new_base - base), (last - new_base) * sizeof *entries);
        base = new_base;
        remove_oldest_segment();
    }
}

static void list_segments(void) {
    struct dirent **names;
    int count = scandir(".", &names, NULL, alphasort);
    must(count >= 0, "list the data directory");
    for (int i = 0; i < count; i++) {
        u64 first_index;
        if (sscanf(names[i]->d_name, "log-%" SCNu64, &first_index) == 1) remember_segment(first_index);
        free(names[i]);
    }
    free(names);
}

// What a start reads may be only in the page cache. After a failed sync those pages even count
// as clean, so they must be written again before a sync has an effect.
static void make_durable(u64 first_index, const char *data) {
    off_t valid_bytes = bytes_up_to(first_index, last);
    int file = open(segment_name(first_index), O_WRONLY);
    must(file >= 0, "open a segment");
    if (!bug(TORN_TAIL_KEPT)) must(ftruncate(file, valid_bytes) == 0, "truncate a segment");
    if (!bug(RECOVERY_SKIPS_SYNC))
        must(write_at(file, data, valid_bytes, 0) && fsync(file) == 0, "rewrite a segment");
    close(file);
}

// Loads a segment's intact records, and returns false if the segment does not continue the log.
static bool load_segment(u64 first_index, bool is_oldest) {
    size_t bytes;
    char *data = read_file(segment_name(first_index), &bytes);
    must(data, "read a segment");
    const struct header *header = (const struct header *)data;
    bool usable = bytes >= sizeof *header && header->checksum == header_checksum(header) &&
                  header->first_index == first_index;
    if (!usable && bug(EMPTY_SEGMENT_FATAL)) fatal("%s has no header", segment_name(first_index));
    if (usable && is_oldest) {
        base = last = first_index - 1;
        base_term = header->previous_term;
    }
    usable = usable && first_index == last + 1 && header->previous_term == log_term(last);
    if (usable) {
        const struct record *record = (const struct record *)(header + 1);
        for (; (const char *)(record + 1) <= data + bytes; record++) {
            if (record->checksum != next_record_checksum(&record->entry)) break;
            remember_entry(&record->entry);
        }
        if ((const char *)record != data + bytes) note("%s has a torn end", segment_name(first_index));
        make_durable(first_index, data);
    }
    free(data);
    return usable;
}

void log_open(u64 snapshot_index, u64 snapshot_term) {
    list_segments();
    while (segment_count > 1 && segments[1] <= snapshot_index + 1) remove_oldest_segment();
    if (segment_count > 0 && segments[0] > snapshot_index + 1)
        fatal("the log begins at %" PRIu64 ", but the snapshot ends at %" PRIu64, segments[0],
              snapshot_index);

    // Entries become durable in order, so none after the first gap has been acknowledged.
    size_t loaded = 0;
    while (loaded < segment_count && load_segment(segments[loaded], loaded == 0)) loaded++;
    while (segment_count > loaded) remove_newest_segment();

    // A crash during an install leaves the new snapshot beside the old log.
    bool continues_snapshot = log_has(snapshot_index, snapshot_term) || bug(LOG_BEHIND_SNAPSHOT);
    if (segment_count == 0 || !continues_snapshot) {
        log_reset(snapshot_index, snapshot_term);
        return;
    }
    open_newest_segment();
    syncer_attach(active, last);
}
