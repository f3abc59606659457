// The leader: pipelined replication, the transfer of snapshots, the commit index and the lease.
#include "server.h"

static struct progress {
    u64 match, next;
    bool probing; // The follower's position is unknown, so only one append is sent at a time.
    bool probe_sent;
    u64 resend_at_ms;
    u64 contact_ms;         // When the newest heartbeat that the follower has answered was sent.
    struct image *transfer; // A copy, because a newer snapshot must not restart the transfer.
    u64 transfer_offset;
} followers[NODES + 1];

static u64 first_index; // The entry with which this term began.
static u64 elected_ms;
static u64 heartbeat_at_ms;

static u64 lease_clock_ms(void) { return bug(LEASE_ON_WALL_CLOCK) ? wall_ms() : monotonic_ms(); }

// The greatest value that a majority has reached.
static u64 quorum_value(const u64 values[NODES + 1]) {
    u64 best = 0;
    for (int node = 1; node <= NODES; node++) {
        int reached = 0;
        for (int other = 1; other <= NODES; other++) reached += values[other] >= values[node];
        if (reached >= QUORUM) best = max(best, values[node]);
    }
    return best;
}

static u64 quorum_contact_ms(void) {
    u64 contacts[NODES + 1];
    for (int node = 1; node <= NODES; node++) contacts[node] = followers[node].contact_ms;
    contacts[self] = UINT64_MAX;
    return quorum_value(contacts);
}

bool leader_may_read(void) {
    if (raft.role != LEADER) return false;
    // Until its first commit, a leader does not know how much its predecessor has committed.
    if (raft.commit < first_index && !bug(READ_BEFORE_FIRST_COMMIT)) return false;
    // Any amount of time may have passed since the event loop looked at the clock.
    u64 time_ms = bug(LEASE_CACHED_CLOCK) ? now_ms : lease_clock_ms();
    return time_ms < quorum_contact_ms() + LEASE_MS;
}

static void send_chunk(int peer) {
    struct progress *follower = &followers[peer];
    const struct image *image = follower->transfer;
    struct message chunk = {
        .type = CHUNK, .index = image->index, .log_term = image->term, .total = image->size,
        .offset = follower->transfer_offset,
        .payload_bytes = min(CHUNK_BYTES, image->size - follower->transfer_offset)};
    raft_send(peer, chunk, (const char *)image + chunk.offset);
    follower->resend_at_ms = now_ms + RESEND_MS;
}

static void begin_transfer(int peer) {
    const struct image *image = snapshot_latest();
    note("sending the snapshot at %" PRIu64 " to n%d", image->index, peer);
    followers[peer].transfer = memcpy(resize(NULL, image->size), image, image->size);
    followers[peer].transfer_offset = 0;
    send_chunk(peer);
}

static void end_transfer(struct progress *follower) {
    free(follower->transfer);
    follower->transfer = NULL;
}

static void replicate(int peer) {
    struct progress *follower = &followers[peer];
    while (!follower->transfer && follower->next <= log_last()) {
        u64 previous = follower->next - 1;
        if (follower->probing ? follower->probe_sent : previous >= follower->match + WINDOW_ENTRIES) return;
        if (previous < log_base()) {
            begin_transfer(peer);
            return;
        }
        u64 count = min(BATCH_ENTRIES, log_last() - previous);
        struct message append = {.type = APPEND, .index = previous, .log_term = log_term(previous),
                                 .commit = raft.commit, .payload_bytes = count * sizeof(struct entry)};
        raft_send(peer, append, log_entry(follower->next));
        if (follower->probing || previous == follower->match) follower->resend_at_ms = now_ms + RESEND_MS;
        if (follower->probing) follower->probe_sent = true;
        else follower->next += count;
    }
}

static void probe_at(struct progress *follower, u64 next) {
    follower->next = next;
    follower->probing = true;
    follower->probe_sent = false;
}

void leader_propose(const struct command *command) {
    log_append(&(struct entry){.term = meta.term, .command = *command});
    // The followers write in parallel with the leader's own sync.
    for (int peer = 1; peer <= NODES; peer++)
        if (peer != self) replicate(peer);
}

// A heartbeat also announces a commit, for which the followers' clients are waiting.
static void send_heartbeats(void) {
    struct message heartbeat = {.type = HEARTBEAT, .commit = raft.commit, .token = lease_clock_ms()};
    for (int peer = 1; peer <= NODES; peer++)
        if (peer != self) raft_send(peer, heartbeat, NULL);
    heartbeat_at_ms = now_ms + HEARTBEAT_MS;
}

void leader_begin(void) {
    note("leading in term %" PRIu64 " with a log up to %" PRIu64, meta.term, log_last());
    raft.role = LEADER;
    raft.leader = self;
    first_index = log_last() + 1;
    elected_ms = lease_clock_ms();
    for (int peer = 1; peer <= NODES; peer++) {
        end_transfer(&followers[peer]);
        followers[peer] = (struct progress){.next = first_index, .probing = true};
    }
    send_heartbeats();
    leader_propose(&(struct command){0});
}

static void on_durable(struct progress *follower, u64 index) {
    if (index <= follower->match) return;
    follower->match = min(index, log_last());
    if (follower->transfer && index < follower->transfer->index) return;
    end_transfer(follower);
    follower->next = follower->probing ? follower->match + 1 : max(follower->next, follower->match + 1);
    follower->probing = false;
    follower->resend_at_ms = now_ms + RESEND_MS;
}

static void on_refusal(struct progress *follower, const struct message *reply) {
    // One lost append makes the follower refuse all that were sent after it.
    if (follower->transfer || (follower->probing && reply->index != follower->next - 1)) return;
    follower->match = min(follower->match, reply->hint);
    probe_at(follower, reply->hint + 1);
}

// A broken connection drops messages. The reply shows that the follower can be reached again.
static void resend_if_overdue(int peer) {
    struct progress *follower = &followers[peer];
    if (follower->match == log_last() || now_ms < follower->resend_at_ms) return;
    if (follower->transfer) {
        if (!bug(CHUNK_NOT_RESENT)) send_chunk(peer);
    } else if (!bug(APPEND_NOT_RESENT)) {
        probe_at(follower, follower->probing ? follower->next : follower->match + 1);
    }
}

static void on_chunk_reply(struct progress *follower, const struct message *reply) {
    if (!follower->transfer || reply->index != follower->transfer->index) return;
    // To answer the reply to a repeated chunk would double all later chunks.
    if (reply->offset == follower->transfer_offset || reply->offset >= follower->transfer->size) return;
    follower->transfer_offset = reply->offset;
    send_chunk(reply->from);
}

void leader_receive(const struct message *message, const void *payload) {
    struct progress *follower = &followers[message->from];
    switch (message->type) {
    case APPEND_REPLY:
        if (message->ok) on_durable(follower, message->index);
        else on_refusal(follower, message);
        break;
    case HEARTBEAT_REPLY: {
        // The follower's loyalty began after the heartbeat was sent, however late the reply is.
        u64 contact_ms = bug(LEASE_FROM_REPLY_TIME) ? lease_clock_ms() : message->token;
        follower->contact_ms = max(follower->contact_ms, contact_ms);
        on_durable(follower, message->index);
        resend_if_overdue(message->from);
        break;
    }
    case CHUNK_REPLY:
        on_chunk_reply(follower, message);
        break;
    case FORWARD:
        if (message->payload_bytes == sizeof(struct command)) leader_propose(payload);
        break;
    case READ_INDEX: {
        // Without a lease there is no reply, and the follower asks again.
        struct message reply = {.type = READ_REPLY, .token = message->token, .index = raft.commit};
        if (leader_may_read()) raft_send(message->from, reply, NULL);
        break;
    }
    }
}

static bool advance_commit(void) {
    u64 matches[NODES + 1];
    for (int node = 1; node <= NODES; node++) matches[node] = followers[node].match;
    matches[self] = bug(LEADER_COUNTS_UNSYNCED) ? log_last() : syncer_durable();
    u64 index = quorum_value(matches);
    // An entry of an earlier term can still be replaced, even if a majority has it.
    if (index <= raft.commit || index < first_index) return false;
    raft_commit(index);
    return true;
}

void leader_step(void) {
    if (lease_clock_ms() > max(elected_ms, quorum_contact_ms()) + QUORUM_CHECK_MS) {
        raft_follow(meta.term, 0);
        return;
    }
    if (advance_commit() || now_ms >= heartbeat_at_ms) send_heartbeats();
    for (int peer = 1; peer <= NODES; peer++)
        if (peer != self) replicate(peer);
}
