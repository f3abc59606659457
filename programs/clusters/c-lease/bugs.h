// The seeded bugs. The variable BUG selects one of them, and `build` reads this list.
#pragma once
#include <stdbool.h>

#define BUGS(X) \
    X(HEARTBEAT_ACKS_UNSYNCED, "heartbeat-acks-unsynced") \
    X(LEADER_COUNTS_UNSYNCED, "leader-counts-unsynced") \
    X(SYNC_MARK_READ_LATE, "sync-mark-read-late") \
    X(ROLL_SKIPS_SYNC, "roll-skips-sync") \
    X(SYNC_ERROR_IGNORED, "sync-error-ignored") \
    X(RECOVERY_SKIPS_SYNC, "recovery-skips-sync") \
    X(TORN_TAIL_KEPT, "torn-tail-kept") \
    X(EMPTY_SEGMENT_FATAL, "empty-segment-fatal") \
    X(VOTE_IGNORES_LOG_TERM, "vote-ignores-log-term") \
    X(VOTE_NOT_SAVED, "vote-not-saved") \
    X(RESTART_FORGETS_LEASE, "restart-forgets-lease") \
    X(STALE_LEADER_NOT_TOLD, "stale-leader-not-told") \
    X(HEARTBEAT_COMMIT_UNCHECKED, "heartbeat-commit-unchecked") \
    X(MATCH_SURVIVES_TERM, "match-survives-term") \
    X(APPEND_NOT_RESENT, "append-not-resent") \
    X(SNAPSHOT_RENAME_UNSYNCED, "snapshot-rename-unsynced") \
    X(SNAPSHOT_AT_LOG_END, "snapshot-at-log-end") \
    X(COMPACT_BEFORE_SAVE, "compact-before-save") \
    X(SNAPSHOT_WRITE_UNCHECKED, "snapshot-write-unchecked") \
    X(LOG_BEHIND_SNAPSHOT, "log-behind-snapshot") \
    X(SAVE_OVERWRITES_INSTALL, "save-overwrites-install") \
    X(CHUNK_NOT_RESENT, "chunk-not-resent") \
    X(LEASE_ON_WALL_CLOCK, "lease-on-wall-clock") \
    X(LEASE_FROM_REPLY_TIME, "lease-from-reply-time") \
    X(LEASE_CACHED_CLOCK, "lease-cached-clock") \
    X(READ_BEFORE_FIRST_COMMIT, "read-before-first-commit") \
    X(SNAPSHOT_OMITS_SESSIONS, "snapshot-omits-sessions") \
    X(SESSION_IDS_REUSED, "session-ids-reused") \
    X(DEDUP_OFF_BY_ONE, "dedup-off-by-one") \
    X(STEP_DOWN_FAILS_WRITES, "step-down-fails-writes") \
    X(HALF_OPEN_PEER_KEPT, "half-open-peer-kept")

enum bug {
    NO_BUG,
#define X(constant, name) constant,
    BUGS(X)
#undef X
};

void bugs_init(void);
bool bug(enum bug candidate);
