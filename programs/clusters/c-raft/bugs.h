// The seeded bugs. README.md describes them, and `build` reads their names from this list.
#pragma once
#include <stdbool.h>

#define BUGS(X) \
    X(ACK_BEFORE_SYNC, "ack-before-sync") \
    X(SYNC_ERROR_IGNORED, "sync-error-ignored") \
    X(TORN_TAIL_FATAL, "torn-tail-fatal") \
    X(RECOVERY_SKIPS_SYNC, "recovery-skips-sync") \
    X(TRUNCATE_IN_MEMORY, "truncate-in-memory") \
    X(VOTE_NOT_SAVED, "vote-not-saved") \
    X(VOTE_BY_LENGTH, "vote-by-length") \
    X(STALE_VOTE_COUNTED, "stale-vote-counted") \
    X(WALL_CLOCK_TIMERS, "wall-clock-timers") \
    X(PREV_TERM_UNCHECKED, "prev-term-unchecked") \
    X(HEARTBEAT_COMMIT, "heartbeat-commit") \
    X(COMMIT_OLD_TERM, "commit-old-term") \
    X(APPEND_NEVER_RESENT, "append-never-resent") \
    X(SNAPSHOT_NOT_SYNCED, "snapshot-not-synced") \
    X(SNAPSHOT_WRITE_UNCHECKED, "snapshot-write-unchecked") \
    X(INSTALL_NOT_FINISHED, "install-not-finished") \
    X(CHUNKS_MIXED, "chunks-mixed") \
    X(READ_STALE_ACK, "read-stale-ack") \
    X(READ_BEFORE_NOOP, "read-before-noop") \
    X(REPLY_BY_INDEX, "reply-by-index") \
    X(WRITE_SENT_AGAIN, "write-sent-again") \
    X(TIMEOUT_AS_FAILURE, "timeout-as-failure")

#define BUG_CONSTANT(constant, name) constant,
typedef enum { NO_BUG, BUGS(BUG_CONSTANT) } Bug;

// Reads the variable BUG, and exits if it names no bug.
void bug_select(void);
bool bug(Bug which);
