#include "raft.h"

#include "bugs.h"
#include "clients.h"
#include "store.h"

// Both are small, so that a run of a few seconds compacts the log and transfers snapshots.
enum { SNAPSHOT_EVERY_ENTRIES = 50, TRAIL_ENTRIES = 10 };

Raft raft;
static unsigned voters;
static u64 election_at_ms;
// When a leader sends its next heartbeat, or a candidate repeats its request for votes.
static u64 broadcast_at_ms;

static void restart_election_timer(void) {
    election_at_ms = now_ms + ELECTION_MS_MIN + random_u64() % ELECTION_MS_MIN;
}

void raft_open(const char *directory) {
    store_open(directory);
    store_load_vote(&raft.term, &raft.voted_for);
    log_open();
    if (log_base() > snapshot.index)
        fatal("the log begins at %llu, after the snapshot at %llu", log_base(), snapshot.index);
    // An install saves the snapshot and then resets the log, and a crash may come in between.
    if (!log_matches(snapshot.index, snapshot.term) && !bug(INSTALL_NOT_FINISHED)) {
        note("finishing the install of the snapshot at %llu", snapshot.index);
        log_reset(snapshot.index, snapshot.term);
    }
    kv_import(snapshot.data, snapshot.size);
    raft.commit = snapshot.index;
    raft.applied = snapshot.index;
    if (raft.commit > log_last())
        fatal("the commit index %llu is beyond the last entry %llu", raft.commit, log_last());
    note("node %d starts in term %llu with a snapshot at %llu and a log up to %llu", self,
         raft.term, snapshot.index, log_last());
    restart_election_timer();
}

bool raft_send(int to, Message *message) {
    message->term = raft.term;
    return peers_send(to, message);
}

static void enter_term(u64 term, Role role) {
    bool was_leader = raft.role == LEADER;
    raft.role = role;
    raft.term = term;
    raft.voted_for = role == CANDIDATE ? self : 0;
    raft.leader = 0;
    store_save_vote(raft.term, raft.voted_for);
    if (was_leader) note("stepping down for term %llu", term);
    // A follower's timer runs on, or a candidate with a stale log could hold off all others.
    if (was_leader || role == CANDIDATE) restart_election_timer();
}

static void count_vote(int from) {
    voters |= 1u << from;
    if (raft.role != CANDIDATE || __builtin_popcount(voters) < quorum()) return;
    note("became the leader of term %llu with a log up to %llu", raft.term, log_last());
    raft.role = LEADER;
    raft.leader = self;
    broadcast_at_ms = now_ms;
    leader_begin();
}

static bool is_up_to_date(const Message *request) {
    u64 last_term = log_term(log_last());
    if (request->log_term != last_term && !bug(VOTE_BY_LENGTH))
        return request->log_term > last_term;
    return request->index >= log_last();
}

static void consider_vote(int candidate, const Message *request) {
    if (!raft.voted_for && is_up_to_date(request)) {
        raft.voted_for = candidate;
        if (!bug(VOTE_NOT_SAVED)) store_save_vote(raft.term, raft.voted_for);
        note("voted for node %d in term %llu", candidate, raft.term);
        restart_election_timer();
    }
    if (raft.voted_for == candidate) raft_send(candidate, &(Message){.type = VOTE_GRANTED});
}

static void follow(int leader, const Message *message) {
    if (raft.role == LEADER) fatal("node %d also leads term %llu", leader, raft.term);
    if (raft.leader != leader) note("following node %d in term %llu", leader, raft.term);
    raft.role = FOLLOWER;
    raft.leader = leader;
    follower_receive(leader, message);
    restart_election_timer();
}

void raft_receive(int from, const Message *message) {
    MessageType type = message->type;
    bool from_leader = type == APPEND || type == HEARTBEAT || type == CHUNK;
    if (message->term > raft.term) enter_term(message->term, FOLLOWER);
    if (message->term < raft.term && !(type == VOTE_GRANTED && bug(STALE_VOTE_COUNTED))) {
        if (from_leader || type == VOTE) raft_send(from, &(Message){.type = NEWER_TERM});
        return;
    }
    if (from_leader) follow(from, message);
    else if (type == VOTE) consider_vote(from, message);
    else if (type == VOTE_GRANTED) count_vote(from);
    else if (type == READ_INDEX_REPLY) clients_read_confirmed(message->request, message->index);
    else if (raft.role == LEADER) leader_receive(from, message);
}

void raft_tick(void) {
    if (raft.role != LEADER && now_ms >= election_at_ms) {
        enter_term(raft.term + 1, CANDIDATE);
        note("starting an election for term %llu", raft.term);
        voters = 0;
        broadcast_at_ms = now_ms;
        count_vote(self);
    }
    if (raft.role == FOLLOWER || now_ms < broadcast_at_ms) return;
    broadcast_at_ms = now_ms + HEARTBEAT_MS;
    if (raft.role == LEADER) {
        leader_want_heartbeat();
        return;
    }
    Message request = {.type = VOTE, .index = log_last(), .log_term = log_term(log_last())};
    FOR_EACH_PEER(peer) raft_send(peer, &request);
}

u64 raft_deadline_ms(void) {
    if (raft.role == LEADER) return broadcast_at_ms;
    return raft.role == FOLLOWER ? election_at_ms : min(election_at_ms, broadcast_at_ms);
}

void raft_apply(void) {
    while (raft.applied < raft.commit) {
        const Entry *entry = log_entry(++raft.applied);
        if (entry->origin) kv_set(&entry->pair);
        clients_entry_applied(raft.applied, entry);
    }
    if (raft.applied < snapshot.index + SNAPSHOT_EVERY_ENTRIES) return;
    size_t size;
    const void *data = kv_export(&size);
    store_save_snapshot(raft.applied, log_term(raft.applied), data, size);
    // The trail spares a follower that is only slightly behind a whole snapshot.
    log_compact(raft.applied - TRAIL_ENTRIES);
    note("saved a snapshot of %zu bytes at %llu", size, raft.applied);
}
