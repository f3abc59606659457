// What all roles share: the term, the commit index, and the dispatch of messages.
#include "server.h"

struct raft raft;

void raft_open(void) {
    meta_open();
    snapshot_open();
    const struct image *snapshot = snapshot_latest();
    log_open(snapshot->index, snapshot->term);
    raft.commit = raft.applied = snapshot->index;
    if (raft.commit > log_last()) fatal("the commit index is beyond the end of the log");
    note("started in term %" PRIu64 " with a snapshot at %" PRIu64 " and a log up to %" PRIu64,
         meta.term, snapshot->index, log_last());
    election_open();
}

// A message has the node's term, unless the caller has set another one.
void raft_send(int to, struct message message, const void *payload) {
    message.from = self;
    if (message.term == 0) message.term = meta.term;
    peers_send(to, &message, payload);
}

void raft_enter_term(u64 term, int voted_for) {
    meta.term = term;
    meta.voted_for = voted_for;
    meta_save();
    follower_new_term();
}

void raft_follow(u64 term, int leader) {
    if (raft.role == LEADER) {
        note("stepping down in term %" PRIu64, meta.term);
        clients_leadership_lost();
    }
    if (term > meta.term) raft_enter_term(term, 0);
    if (leader && leader != raft.leader) note("following n%d in term %" PRIu64, leader, term);
    if (raft.role != FOLLOWER) election_reset_timer();
    raft.role = FOLLOWER;
    raft.leader = leader;
}

void raft_commit(u64 index) {
    raft.commit = max(raft.commit, index);
    while (raft.applied < raft.commit) machine_apply(&log_entry(++raft.applied)->command);
}

static void receive_from_leader(const struct message *message, const void *payload) {
    if (message->term < meta.term) {
        // While the others follow that leader, they refuse this node's pre-votes. So only this
        // reply can make the leader move on to a term in which this node takes part.
        if (!bug(STALE_LEADER_NOT_TOLD))
            raft_send(message->from, (struct message){.type = APPEND_REPLY}, NULL);
        return;
    }
    raft_follow(message->term, message->from);
    follower_receive(message, payload);
    election_heard_leader();
}

void raft_receive(const struct message *message, const void *payload) {
    switch (message->type) {
    case PRE_VOTE:
    case PRE_VOTE_REPLY:
    case VOTE:
    case VOTE_REPLY:
        election_receive(message);
        break;
    case APPEND:
    case HEARTBEAT:
    case CHUNK:
        receive_from_leader(message, payload);
        break;
    case READ_REPLY:
        // The sender had the lease after the read began, so its term no longer matters.
        clients_read_index(message->token, message->index);
        break;
    case FORWARD:
    case READ_INDEX:
        if (raft.role == LEADER) leader_receive(message, payload);
        break;
    default:
        if (message->term > meta.term) raft_follow(message->term, 0);
        if (message->term == meta.term && raft.role == LEADER) leader_receive(message, payload);
    }
}

void raft_step(void) {
    if (raft.role == LEADER) {
        leader_step();
    } else {
        follower_step();
        election_step();
    }
}
