// The follower: it appends the leader's entries, acknowledges them, and receives snapshots.
#include "server.h"

static u64 matched;      // The log is known to equal that of this term's leader up to here.
static u64 acknowledged; // The last index that an APPEND_REPLY has reported in this term.

static char *incoming; // The part of a snapshot that has arrived.
static u64 incoming_index, incoming_bytes;

void follower_new_term(void) {
    if (!bug(MATCH_SURVIVES_TERM)) matched = 0;
    acknowledged = 0;
    incoming_index = 0;
}

static u64 durable_match(void) { return min(matched, syncer_durable()); }

static void acknowledge(void) {
    acknowledged = durable_match();
    raft_send(raft.leader, (struct message){.type = APPEND_REPLY, .ok = true, .index = acknowledged}, NULL);
}

void follower_step(void) {
    if (raft.leader && durable_match() > acknowledged) acknowledge();
}

// The hint skips all uncommitted entries of the conflicting term, which saves round trips.
static void refuse(const struct message *append) {
    u64 hint = min(append->index, log_last());
    if (hint == append->index)
        while (hint > raft.commit && log_term(hint) == log_term(append->index)) hint--;
    struct message reply = {.type = APPEND_REPLY, .index = append->index, .hint = hint};
    raft_send(append->from, reply, NULL);
}

static void on_append(const struct message *append, const struct entry *entries) {
    // What the log has dropped was committed, so every leader has the same entries there.
    if (append->index >= log_base() && !log_has(append->index, append->log_term)) {
        refuse(append);
        return;
    }
    u64 index = append->index;
    for (size_t i = 0; i < append->payload_bytes / sizeof *entries; i++) {
        if (++index <= log_base() || log_has(index, entries[i].term)) continue;
        if (index <= raft.commit) fatal("the leader contradicts the committed entry %" PRIu64, index);
        if (index <= log_last()) log_truncate(index - 1);
        log_append(&entries[i]);
    }
    matched = max(matched, index);
    raft_commit(min(append->commit, min(matched, log_last())));
}

static void on_heartbeat(const struct message *heartbeat) {
    // The entries after `matched` may be left over from a deposed leader.
    u64 limit = bug(HEARTBEAT_COMMIT_UNCHECKED) ? log_last() : min(matched, log_last());
    raft_commit(min(heartbeat->commit, limit));
    // The index repairs the loss of an APPEND_REPLY.
    u64 index = bug(HEARTBEAT_ACKS_UNSYNCED) ? matched : durable_match();
    struct message reply = {.type = HEARTBEAT_REPLY, .index = index, .token = heartbeat->token};
    raft_send(heartbeat->from, reply, NULL);
}

static void on_chunk(const struct message *chunk, const void *data) {
    // An install drops the log, which must not happen to entries that the leader has counted.
    if (chunk->index <= raft.commit || log_has(chunk->index, chunk->log_term)) {
        matched = max(matched, chunk->index);
        acknowledge();
        return;
    }
    if (chunk->index != incoming_index) {
        incoming_index = chunk->index;
        incoming_bytes = 0;
    }
    if (chunk->offset == incoming_bytes) {
        incoming = resize(incoming, incoming_bytes + chunk->payload_bytes);
        memcpy(incoming + incoming_bytes, data, chunk->payload_bytes);
        incoming_bytes += chunk->payload_bytes;
    }
    if (incoming_bytes < chunk->total) {
        struct message reply = {.type = CHUNK_REPLY, .index = chunk->index, .offset = incoming_bytes};
        raft_send(chunk->from, reply, NULL);
        return;
    }
    struct image *image = (struct image *)incoming;
    if (!snapshot_is_intact(image, incoming_bytes)) fatal("the leader's snapshot is corrupt");
    incoming = NULL;
    incoming_index = 0;
    snapshot_install(image);
    matched = chunk->index;
}

void follower_receive(const struct message *message, const void *payload) {
    if (message->type == APPEND) on_append(message, payload);
    else if (message->type == HEARTBEAT) on_heartbeat(message);
    else on_chunk(message, payload);
}
