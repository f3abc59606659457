// The follower's side of replication. Its answers leave only after the main loop has synced the log.
#include <string.h>

#include "bugs.h"
#include "raft.h"
#include "store.h"

// The part of a snapshot that has arrived, and the term of the leader that has sent it.
static Snapshot incoming;
static u64 incoming_leader_term;

static void commit_up_to(u64 index) { raft.commit = max(raft.commit, index); }

static Message accepted(u64 index) { return (Message){.type = APPEND_ACCEPTED, .index = index}; }
static Message rejected(u64 next) { return (Message){.type = APPEND_REJECTED, .index = next}; }

static void require_uncommitted(u64 index) {
    if (index <= raft.commit) fatal("the leader's log conflicts with committed entry %llu", index);
}

static Message receive_entries(const Message *message) {
    if (message->index < log_base()) return accepted(log_base());
    if (message->index > log_last()) return rejected(log_last() + 1);
    if (log_term(message->index) != message->log_term && !bug(PREV_TERM_UNCHECKED)) {
        require_uncommitted(message->index);
        return rejected(raft.commit + 1);
    }
    u64 index = message->index;
    for (size_t i = 0; i < message->payload_bytes / sizeof(Entry); i++) {
        const Entry *entry = &message->entries[i];
        index++;
        if (log_matches(index, entry->term)) continue;
        if (index <= log_last()) {
            require_uncommitted(index);
            note("removing the conflicting entries %llu to %llu", index, log_last());
            log_truncate(index);
        }
        log_append(entry);
    }
    commit_up_to(min(message->commit, index));
    return accepted(index);
}

static void install(u64 index, u64 term) {
    // The snapshot comes first, because recovery can reset a log but cannot fill a gap.
    store_save_snapshot(index, term, incoming.data, incoming.size);
    log_reset(index, term);
    kv_import(snapshot.data, snapshot.size);
    raft.commit = index;
    raft.applied = index;
    incoming.size = 0;
    note("installed a snapshot of %zu bytes at %llu", snapshot.size, index);
}

static Message receive_chunk(const Message *message) {
    // An install would discard the entries after the snapshot, which may have been acknowledged.
    if (message->index <= raft.commit || log_matches(message->index, message->log_term)) {
        commit_up_to(message->index);
        return accepted(message->index);
    }
    // The leader always sends from its latest snapshot, which may change during a transfer.
    bool same_snapshot = incoming.index == message->index || bug(CHUNKS_MIXED);
    if (message->offset == 0 || incoming_leader_term != message->term || !same_snapshot) {
        incoming_leader_term = message->term;
        incoming.index = message->index;
        incoming.size = 0;
    }
    if (message->offset == incoming.size) {
        incoming.data = resize(incoming.data, incoming.size + message->payload_bytes);
        memcpy(incoming.data + incoming.size, message->chunk, message->payload_bytes);
        incoming.size += message->payload_bytes;
    }
    if (incoming.size < message->total)
        return (Message){.type = CHUNK_WANTED, .offset = incoming.size};
    install(message->index, message->log_term);
    return accepted(message->index);
}

static Message receive_heartbeat(const Message *message) {
    commit_up_to(min(message->commit, log_last()));
    return (Message){.type = HEARTBEAT_REPLY, .round = message->round};
}

void follower_receive(int from, const Message *message) {
    Message reply;
    if (message->type == APPEND) reply = receive_entries(message);
    else if (message->type == CHUNK) reply = receive_chunk(message);
    else reply = receive_heartbeat(message);
    raft_send(from, &reply);
}
