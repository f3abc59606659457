// The file `snapshot`: a thread saves the node's own, and the event loop installs the leader's.
#include "server.h"

#include <pthread.h>
#include <stdatomic.h>

enum { RETRY_MS = 1000 };

static struct image *latest; // The content of the file, which the leader sends to followers.
static struct image *saving; // The thread owns this image until it is joined.
static pthread_t thread;
static atomic_bool finished;
static u64 retry_at_ms;

const struct image *snapshot_latest(void) { return latest; }

static u64 image_checksum(const struct image *image) {
    return checksum(0, &image->size, image->size - sizeof image->checksum);
}

bool snapshot_is_intact(const struct image *image, size_t bytes) {
    return bytes >= sizeof *image && image->size == bytes && image->checksum == image_checksum(image);
}

static bool store(const struct image *image, const char *temporary) {
    int file = open(temporary, O_WRONLY | O_CREAT | O_TRUNC, 0644);
    if (file < 0) return false;
    bool stored = write_at(file, image, image->size, 0) || bug(SNAPSHOT_WRITE_UNCHECKED);
    // Sync before the rename, which may otherwise become durable before the content.
    if (stored && !bug(SNAPSHOT_RENAME_UNSYNCED)) stored = fsync(file) == 0;
    close(file);
    if (!stored || rename(temporary, "snapshot") != 0) return false;
    sync_directory();
    return true;
}

static void adopt(struct image *image) {
    free(latest);
    latest = image;
}

// A failed save loses nothing, because the log still has the entries.
static void *save(void *argument) {
    struct image *image = argument;
    image->checksum = image_checksum(image);
    bool stored = store(image, "snapshot.tmp");
    if (!stored) note("cannot save a snapshot: %m");
    finished = true;
    wake_loop();
    return stored ? image : NULL;
}

static void begin_save(void) {
    u64 index = bug(SNAPSHOT_AT_LOG_END) ? log_last() : raft.applied;
    note("saving a snapshot at %" PRIu64, index);
    saving = machine_export(index, log_term(index));
    finished = false;
    if (pthread_create(&thread, NULL, save, saving) != 0) fatal("cannot start the snapshot thread");
    if (bug(COMPACT_BEFORE_SAVE)) log_compact(index);
}

static void finish_save(void) {
    void *stored;
    pthread_join(thread, &stored);
    if (stored) {
        adopt(saving);
        log_compact(latest->index);
    } else {
        free(saving);
        retry_at_ms = now_ms + RETRY_MS;
    }
    saving = NULL;
}

void snapshot_step(void) {
    if (saving && finished) finish_save();
    bool is_due = raft.applied >= latest->index + SNAPSHOT_ENTRIES;
    if (!saving && is_due && now_ms >= retry_at_ms) begin_save();
}

// Takes ownership of the image.
void snapshot_install(struct image *image) {
    note("installing a snapshot at %" PRIu64, image->index);
    // A save that is under way has an older state, so its rename must come first.
    if (saving && !bug(SAVE_OVERWRITES_INSTALL)) finish_save();
    must(store(image, "install.tmp"), "install a snapshot");
    log_reset(image->index, image->term);
    machine_import(image);
    raft.commit = raft.applied = image->index;
    adopt(image);
}

void snapshot_open(void) {
    size_t bytes;
    latest = read_file("snapshot", &bytes);
    if (!latest) latest = machine_export(0, 0);
    else if (snapshot_is_intact(latest, bytes)) machine_import(latest);
    else fatal("the snapshot is corrupt");
}
