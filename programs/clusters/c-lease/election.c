// Elections with pre-vote, and the followers' part of the lease: after a node has heard its
// leader, it helps to elect nobody for ELECTION_MS.
#include "server.h"

#include <sys/random.h>

static u64 campaign_at_ms;
static u64 loyal_until_ms;
static unsigned supporters; // One bit for each node.

void election_reset_timer(void) { campaign_at_ms = monotonic_ms() + ELECTION_MS + random() % ELECTION_MS; }

void election_heard_leader(void) {
    u64 heard_ms = monotonic_ms();
    loyal_until_ms = heard_ms + ELECTION_MS;
    campaign_at_ms = loyal_until_ms + random() % ELECTION_MS;
}

void election_open(void) {
    unsigned seed;
    must(getrandom(&seed, sizeof seed, 0) == sizeof seed, "get a random number");
    srandom(seed);
    // The previous process may have renewed a lease just before it ended.
    if (bug(RESTART_FORGETS_LEASE)) election_reset_timer();
    else election_heard_leader();
    // The nodes of a new cluster start together, so they take turns to avoid a split vote.
    if (meta.term == 0) campaign_at_ms = monotonic_ms() + ELECTION_MS + self * HEARTBEAT_MS;
}

static void ask_for_votes(enum role role, enum message_type type, u64 term) {
    raft.role = role;
    raft.leader = 0;
    supporters = 1u << self;
    election_reset_timer();
    struct message request = {
        .type = type, .term = term, .index = log_last(), .log_term = log_term(log_last())};
    for (int peer = 1; peer <= NODES; peer++)
        if (peer != self) raft_send(peer, request, NULL);
}

void election_step(void) {
    if (now_ms < campaign_at_ms) return;
    note("asking for pre-votes for term %" PRIu64, meta.term + 1);
    ask_for_votes(PRE_CANDIDATE, PRE_VOTE, meta.term + 1);
}

static bool is_loyal(void) { return raft.role == LEADER || monotonic_ms() < loyal_until_ms; }

static bool has_all_entries(const struct message *request) {
    u64 own_term = log_term(log_last());
    if (request->log_term != own_term && !bug(VOTE_IGNORES_LOG_TERM)) return request->log_term > own_term;
    return request->index >= log_last();
}

static void on_pre_vote(const struct message *request) {
    bool granted = request->term > meta.term && !is_loyal() && has_all_entries(request);
    struct message reply = {.type = PRE_VOTE_REPLY, .ok = granted, .term = granted ? request->term : 0};
    raft_send(request->from, reply, NULL);
}

static void on_vote(const struct message *request) {
    if (is_loyal()) return;
    if (request->term > meta.term) raft_follow(request->term, 0);
    bool is_free = meta.voted_for == 0 || meta.voted_for == request->from;
    bool granted = request->term == meta.term && is_free && has_all_entries(request);
    if (granted) {
        meta.voted_for = request->from;
        if (!bug(VOTE_NOT_SAVED)) meta_save();
        note("voting for n%u in term %" PRIu64, request->from, meta.term);
        election_reset_timer();
    }
    raft_send(request->from, (struct message){.type = VOTE_REPLY, .ok = granted}, NULL);
}

static bool completes_quorum(const struct message *reply) {
    supporters |= 1u << reply->from;
    return __builtin_popcount(supporters) >= QUORUM;
}

static void on_reply(const struct message *reply) {
    if (!reply->ok) {
        if (reply->term > meta.term) raft_follow(reply->term, 0);
    } else if (reply->type == PRE_VOTE_REPLY) {
        if (raft.role != PRE_CANDIDATE || reply->term != meta.term + 1 || !completes_quorum(reply)) return;
        note("campaigning in term %" PRIu64, meta.term + 1);
        raft_enter_term(meta.term + 1, self);
        ask_for_votes(CANDIDATE, VOTE, meta.term);
    } else if (raft.role == CANDIDATE && reply->term == meta.term && completes_quorum(reply)) {
        leader_begin();
    }
}

void election_receive(const struct message *message) {
    if (message->type == PRE_VOTE) on_pre_vote(message);
    else if (message->type == VOTE) on_vote(message);
    else on_reply(message);
}
