// The state machine: the keys, and the last write of each client session.
#include "server.h"

struct pair {
    char key[WORD_BYTES], value[WORD_BYTES];
};

struct session {
    u64 id, sequence;
};

// A test has a few hundred keys at most, so both tables are searched linearly.
static struct pair *pairs;
static size_t pair_count;
static struct session *sessions;
static size_t session_count;

static struct pair *find_pair(const char *key) {
    for (size_t i = 0; i < pair_count; i++)
        if (strcmp(pairs[i].key, key) == 0) return &pairs[i];
    return NULL;
}

static struct session *find_session(u64 id) {
    for (size_t i = 0; i < session_count; i++)
        if (sessions[i].id == id) return &sessions[i];
    return NULL;
}

const char *machine_get(const char *key) {
    const struct pair *pair = find_pair(key);
    return pair ? pair->value : NULL;
}

bool machine_has_applied(const struct command *command) {
    const struct session *session = find_session(command->session);
    return session && command->sequence <= session->sequence;
}

void machine_apply(const struct command *command) {
    if (command->session == 0) return;
    struct session *session = find_session(command->session);
    if (!session) {
        sessions = resize(sessions, (session_count + 1) * sizeof *sessions);
        session = &sessions[session_count++];
        *session = (struct session){.id = command->session};
    }
    // Clients and followers both retry, so the log may have a write several times.
    if (command->sequence < session->sequence) return;
    if (command->sequence == session->sequence && !bug(DEDUP_OFF_BY_ONE)) return;
    session->sequence = command->sequence;

    struct pair *pair = find_pair(command->key);
    if (!pair) {
        pairs = resize(pairs, (pair_count + 1) * sizeof *pairs);
        pair = &pairs[pair_count++];
        memcpy(pair->key, command->key, WORD_BYTES);
    }
    memcpy(pair->value, command->value, WORD_BYTES);
}

// The checksum is left to snapshot.c.
struct image *machine_export(u64 index, u64 term) {
    size_t saved_sessions = bug(SNAPSHOT_OMITS_SESSIONS) ? 0 : session_count;
    size_t pair_bytes = pair_count * sizeof *pairs;
    size_t session_bytes = saved_sessions * sizeof *sessions;
    size_t size = sizeof(struct image) + pair_bytes + session_bytes;
    struct image *image = resize(NULL, size);
    *image = (struct image){.size = size, .index = index, .term = term,
                            .pair_count = pair_count, .session_count = saved_sessions};
    if (pair_bytes) memcpy(image->data, pairs, pair_bytes);
    if (session_bytes) memcpy(image->data + pair_bytes, sessions, session_bytes);
    return image;
}

void machine_import(const struct image *image) {
    pair_count = image->pair_count;
    session_count = image->session_count;
    size_t pair_bytes = pair_count * sizeof *pairs;
    size_t session_bytes = session_count * sizeof *sessions;
    pairs = memcpy(resize(pairs, pair_bytes), image->data, pair_bytes);
    sessions = memcpy(resize(sessions, session_bytes), image->data + pair_bytes, session_bytes);
}
