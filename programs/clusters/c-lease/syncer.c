// Group commit: a thread syncs all that the log has written, while the event loop goes on.
#include "server.h"

#include <pthread.h>

enum { SEALED_MAX = 16 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;

// The lock guards these. This file closes the descriptors, so none is closed during its sync.
static int active = -1;
static int sealed[SEALED_MAX];
static int sealed_count;
static u64 written, durable;
static bool busy;

// A failed sync marks the pages as clean, so a retry would succeed without writing them.
static void sync_segment(int file) {
    if (fdatasync(file) == 0) return;
    if (bug(SYNC_ERROR_IGNORED)) note("cannot sync a segment: %m");
    else fatal("cannot sync a segment: %m");
}

static void *run(void *unused) {
    pthread_mutex_lock(&lock);
    for (;;) {
        while (written <= durable && sealed_count == 0) pthread_cond_wait(&changed, &lock);
        // A sync covers only what was written before it began.
        u64 target = written;
        int file = active;
        int full[SEALED_MAX];
        int full_count = sealed_count;
        memcpy(full, sealed, sizeof full);
        sealed_count = 0;
        busy = true;
        pthread_mutex_unlock(&lock);

        for (int i = 0; i < full_count; i++) {
            if (!bug(ROLL_SKIPS_SYNC)) sync_segment(full[i]);
            close(full[i]);
        }
        sync_segment(file);
        if (full_count > 0) sync_directory();

        pthread_mutex_lock(&lock);
        durable = bug(SYNC_MARK_READ_LATE) ? written : target;
        busy = false;
        pthread_cond_broadcast(&changed);
        wake_loop();
    }
    return unused;
}

void syncer_start(void) {
    pthread_t thread;
    if (pthread_create(&thread, NULL, run, NULL) != 0) fatal("cannot start the sync thread");
}

// Hands over a segment of a log that is durable up to its end.
void syncer_attach(int file, u64 durable_index) {
    pthread_mutex_lock(&lock);
    active = file;
    written = durable = durable_index;
    pthread_mutex_unlock(&lock);
}

// Waits for the thread, so that a sync of old entries can't be credited to their replacements.
void syncer_detach(void) {
    pthread_mutex_lock(&lock);
    while (busy || written > durable || sealed_count > 0) pthread_cond_wait(&changed, &lock);
    if (active >= 0) close(active);
    active = -1;
    pthread_mutex_unlock(&lock);
}

void syncer_roll(int file) {
    pthread_mutex_lock(&lock);
    while (sealed_count == SEALED_MAX) pthread_cond_wait(&changed, &lock);
    sealed[sealed_count++] = active;
    active = file;
    pthread_cond_broadcast(&changed);
    pthread_mutex_unlock(&lock);
}

void syncer_request(u64 written_index) {
    pthread_mutex_lock(&lock);
    if (written_index > written) {
        written = written_index;
        pthread_cond_broadcast(&changed);
    }
    pthread_mutex_unlock(&lock);
}

u64 syncer_durable(void) {
    pthread_mutex_lock(&lock);
    u64 index = durable;
    pthread_mutex_unlock(&lock);
    return index;
}
