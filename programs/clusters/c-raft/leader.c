// The leader's side of replication, and the confirmation of reads (ReadIndex).
#include <string.h>

#include "bugs.h"
#include "clients.h"
#include "raft.h"
#include "store.h"

enum { READS_MAX = 256 };

typedef struct {
    u64 next;
    u64 match;
    // A follower has at most one append or chunk in flight, which was sent after sent_round.
    bool in_flight;
    u64 sent_round;
    u64 sent_commit;
    u64 acked_round;
    size_t snapshot_offset;
} Progress;

typedef struct {
    int origin;
    u64 request;
    // The first round of heartbeats that began after the read had arrived.
    u64 round;
} Read;

static Progress followers[NODES_MAX + 1];
static Read reads[READS_MAX];
static size_t read_count;
static u64 last_round;
static bool heartbeat_wanted;

void leader_begin(void) {
    FOR_EACH_PEER(peer) followers[peer] = (Progress){.next = log_last() + 1};
    read_count = 0;
    // Entries of earlier terms are committed only by way of an entry of this term.
    leader_propose((Entry){0});
}

u64 leader_propose(Entry entry) {
    entry.term = raft.term;
    log_append(&entry);
    return log_last();
}

void leader_want_heartbeat(void) { heartbeat_wanted = true; }

void leader_read(int origin, u64 request) {
    // A read that finds no room times out at its origin.
    if (read_count == READS_MAX) return;
    reads[read_count++] = (Read){.origin = origin, .request = request, .round = last_round + 1};
    leader_want_heartbeat();
}

static bool round_is_confirmed(u64 round) {
    int acks = 1;
    FOR_EACH_PEER(peer) acks += followers[peer].acked_round >= round;
    return acks >= quorum();
}

static void release_reads(void) {
    // Until its no-op is committed, a leader may not know how far its predecessor has committed.
    if (log_term(raft.commit) != raft.term && !bug(READ_BEFORE_NOOP)) return;
    size_t done = 0;
    for (; done < read_count && round_is_confirmed(reads[done].round); done++) {
        const Read *read = &reads[done];
        Message reply = {.type = READ_INDEX_REPLY, .request = read->request, .index = raft.commit};
        if (read->origin == self) clients_read_confirmed(reply.request, reply.index);
        else raft_send(read->origin, &reply);
    }
    read_count -= done;
    memmove(reads, reads + done, read_count * sizeof *reads);
}

void leader_receive(int from, const Message *message) {
    Progress *follower = &followers[from];
    switch (message->type) {
    case APPEND_ACCEPTED:
        follower->match = max(follower->match, message->index);
        follower->next = follower->match + 1;
        follower->snapshot_offset = 0;
        follower->in_flight = false;
        break;
    case APPEND_REJECTED:
        follower->next = min(message->index, log_last() + 1);
        follower->match = min(follower->match, follower->next - 1);
        follower->in_flight = false;
        break;
    case CHUNK_WANTED:
        follower->snapshot_offset = message->offset;
        follower->in_flight = false;
        break;
    case HEARTBEAT_REPLY:
        follower->acked_round = bug(READ_STALE_ACK) ? last_round : message->round;
        // Messages stay in order, so if a later heartbeat is answered first, the message in flight
        // or its answer was lost.
        if (message->round > follower->sent_round && !bug(APPEND_NEVER_RESENT))
            follower->in_flight = false;
        release_reads();
        break;
    case PROPOSE:
        leader_propose(message->entries[0]);
        break;
    case READ_INDEX:
        leader_read(from, message->request);
        break;
    }
}

static void advance_commit(void) {
    for (u64 index = log_last(); index > raft.commit; index--) {
        // A later leader can overwrite an entry of an earlier term even if a majority has it.
        if (log_term(index) != raft.term && !bug(COMMIT_OLD_TERM)) return;
        int copies = 1;
        FOR_EACH_PEER(peer) copies += followers[peer].match >= index;
        if (copies >= quorum()) raft.commit = index;
    }
}

static void send_heartbeats(void) {
    heartbeat_wanted = false;
    last_round++;
    FOR_EACH_PEER(peer) {
        // Beyond the match index, the follower may have entries that differ from the leader's.
        u64 commit = bug(HEARTBEAT_COMMIT) ? raft.commit : min(raft.commit, followers[peer].match);
        raft_send(peer, &(Message){.type = HEARTBEAT, .round = last_round, .commit = commit});
    }
}

static bool send_chunk(int peer) {
    size_t offset = min(followers[peer].snapshot_offset, snapshot.size);
    Message message = {
        .type = CHUNK,
        .payload_bytes = min(snapshot.size - offset, CHUNK_BYTES),
        .index = snapshot.index,
        .log_term = snapshot.term,
        .offset = offset,
        .total = snapshot.size,
    };
    memcpy(message.chunk, snapshot.data + offset, message.payload_bytes);
    if (!raft_send(peer, &message)) return false;
    if (offset == 0) note("sending the snapshot at %llu to node %d", snapshot.index, peer);
    return true;
}

static bool send_entries(int peer) {
    u64 previous = followers[peer].next - 1;
    size_t count = min(log_last() - previous, APPEND_ENTRIES_MAX);
    Message message = {
        .type = APPEND,
        .payload_bytes = count * sizeof(Entry),
        .index = previous,
        .log_term = log_term(previous),
        .commit = raft.commit,
    };
    for (size_t i = 0; i < count; i++) message.entries[i] = *log_entry(previous + 1 + i);
    return raft_send(peer, &message);
}

void leader_replicate(void) {
    advance_commit();
    release_reads();
    if (heartbeat_wanted) send_heartbeats();
    FOR_EACH_PEER(peer) {
        Progress *follower = &followers[peer];
        // A new commit index is worth an empty append, because a client may be waiting for it.
        bool has_news = follower->next <= log_last() || follower->sent_commit < raft.commit;
        if (follower->in_flight || !has_news) continue;
        follower->in_flight = follower->next <= log_base() ? send_chunk(peer) : send_entries(peer);
        follower->sent_round = last_round;
        follower->sent_commit = raft.commit;
    }
}
