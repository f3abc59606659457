// The settings, the shared types and the interface of each file of the server.
#pragma once
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "bugs.h"

typedef uint64_t u64;

enum {
    NODES = 3, // The IDs are 1 to NODES, and 0 means nobody.
    QUORUM = NODES / 2 + 1,
    PEER_PORT = 7000,
    CLIENT_PORT = 7001,

    TICK_MS = 25,
    HEARTBEAT_MS = 100,
    ELECTION_MS = 500, // The shortest election timeout. The longest is twice as long.
    LEASE_MS = 450,    // Less than ELECTION_MS, so that the clocks' rates may differ a little.
    QUORUM_CHECK_MS = 2 * ELECTION_MS,
    RESEND_MS = 300,
    REQUEST_MS = 1500,

    // These are small, so that a light load rolls segments and takes snapshots within seconds.
    SEGMENT_ENTRIES = 16,
    SNAPSHOT_ENTRIES = 32,
    TRAILING_ENTRIES = 8,
    BATCH_ENTRIES = 8,
    WINDOW_ENTRIES = 32,
    CHUNK_BYTES = 1024,
    WORD_BYTES = 24,
};

// A write of a client. The entry with which a leader begins its term has the session 0.
struct command {
    u64 session, sequence;
    char key[WORD_BYTES], value[WORD_BYTES];
};

struct entry {
    u64 term;
    struct command command;
};

// The serialized state machine after the entry `index`, exactly as in the snapshot file.
struct image {
    u64 checksum, size, index, term, pair_count, session_count;
    char data[];
};

enum message_type {
    PRE_VOTE,        // index, log_term: the sender's last entry. term: the term that it would use.
    PRE_VOTE_REPLY,  // ok. term: that of the request if ok, or else the sender's.
    VOTE,            // index, log_term: the sender's last entry.
    VOTE_REPLY,      // ok
    APPEND,          // index, log_term: the entry before those of the payload. commit
    APPEND_REPLY,    // If ok, index is durable. Otherwise index is refused, and hint may match.
    HEARTBEAT,       // commit. token: the leader's clock.
    HEARTBEAT_REPLY, // index is durable. token: that of the heartbeat.
    CHUNK,           // index, log_term, total: the snapshot. offset: the payload's place in it.
    CHUNK_REPLY,     // index: the snapshot. offset: how much of it has arrived.
    FORWARD,         // The payload is a command.
    READ_INDEX,      // token: the read.
    READ_REPLY,      // token: the read. index: what must be applied before it is answered.
};

struct message {
    uint32_t type, from, ok, payload_bytes;
    u64 term, index, log_term, commit, hint, token, offset, total;
};

static inline u64 min(u64 a, u64 b) { return a < b ? a : b; }
static inline u64 max(u64 a, u64 b) { return a > b ? a : b; }

// util.c
void note(const char *format, ...) __attribute__((format(printf, 1, 2)));
void fatal(const char *format, ...) __attribute__((format(printf, 1, 2), noreturn));
void must(bool succeeded, const char *action);
void *resize(void *memory, size_t bytes);
u64 monotonic_ms(void);
u64 wall_ms(void);
u64 checksum(u64 seed, const void *data, size_t bytes);
bool write_at(int file, const void *data, size_t bytes, off_t offset);
void *read_file(const char *name, size_t *bytes);
void sync_directory(void);
int listen_on(int port);

// main.c
extern int self;
extern u64 now_ms; // The monotonic clock when the event loop last looked at it.
void watch(int descriptor, short events, void (*handler)(void *, short), void *context);
void wake_loop(void);

// meta.c
extern struct meta { u64 checksum, term, voted_for, boots; } meta;
void meta_open(void);
void meta_save(void);

// log.c
void log_open(u64 snapshot_index, u64 snapshot_term);
u64 log_base(void);
u64 log_last(void);
u64 log_term(u64 index);
bool log_has(u64 index, u64 term);
const struct entry *log_entry(u64 index);
void log_append(const struct entry *entry);
void log_truncate(u64 last_kept);
void log_reset(u64 index, u64 term);
void log_compact(u64 snapshot_index);

// syncer.c
void syncer_start(void);
void syncer_attach(int file, u64 durable_index);
void syncer_detach(void);
void syncer_roll(int file);
void syncer_request(u64 written_index);
u64 syncer_durable(void);

// machine.c
void machine_apply(const struct command *command);
const char *machine_get(const char *key);
bool machine_has_applied(const struct command *command);
struct image *machine_export(u64 index, u64 term);
void machine_import(const struct image *image);

// snapshot.c
void snapshot_open(void);
const struct image *snapshot_latest(void);
bool snapshot_is_intact(const struct image *image, size_t bytes);
void snapshot_step(void);
void snapshot_install(struct image *image);

// raft.c
enum role { FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER };
extern struct raft { enum role role; int leader; u64 commit, applied; } raft;
void raft_open(void);
void raft_send(int to, struct message message, const void *payload);
void raft_follow(u64 term, int leader);
void raft_enter_term(u64 term, int voted_for);
void raft_commit(u64 index);
void raft_receive(const struct message *message, const void *payload);
void raft_step(void);

// election.c
void election_open(void);
void election_reset_timer(void);
void election_heard_leader(void);
void election_receive(const struct message *message);
void election_step(void);

// leader.c
void leader_begin(void);
void leader_propose(const struct command *command);
bool leader_may_read(void);
void leader_receive(const struct message *message, const void *payload);
void leader_step(void);

// follower.c
void follower_new_term(void);
void follower_receive(const struct message *message, const void *payload);
void follower_step(void);

// peers.c
void peers_open(char *names);
void peers_send(int to, const struct message *message, const void *payload);
void peers_watch(void);

// clients.c
void clients_open(void);
void clients_watch(void);
void clients_read_index(u64 token, u64 index);
void clients_leadership_lost(void);
void clients_step(void);
