// Raft's state. raft.c has the terms and elections, and leader.c and follower.c the two sides of
// replication.
#pragma once
#include "peers.h"

enum { HEARTBEAT_MS = 100, ELECTION_MS_MIN = 500 };

typedef enum { FOLLOWER, CANDIDATE, LEADER } Role;

typedef struct {
    Role role;
    u64 term;
    int voted_for;
    int leader;
    u64 commit;
    u64 applied;
} Raft;

extern Raft raft;

void raft_open(const char *directory);
void raft_receive(int from, const Message *message);
bool raft_send(int to, Message *message);
void raft_tick(void);
u64 raft_deadline_ms(void);
// Applies the committed entries, and takes a snapshot when one is due. The log must be synced.
void raft_apply(void);
static inline int quorum(void) { return node_count / 2 + 1; }

void leader_begin(void);
void leader_receive(int from, const Message *message);
// Returns the index of the new entry.
u64 leader_propose(Entry entry);
void leader_read(int origin, u64 request);
void leader_want_heartbeat(void);
// Advances the commit index, and sends what the followers lack. The log must be synced.
void leader_replicate(void);

void follower_receive(int from, const Message *message);
