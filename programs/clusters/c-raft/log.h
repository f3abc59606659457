// The Raft log: the entries after log_base(), in memory and in the file `log`.
#pragma once
#include "kv.h"
#include "util.h"

typedef struct {
    u64 term;
    // The node that has the client's connection, and its number for the request. Both are 0 in
    // the no-op entry with which a leader begins its term.
    u64 origin;
    u64 request;
    Pair pair;
} Entry;

void log_open(void);
u64 log_base(void);
u64 log_last(void);
u64 log_term(u64 index);
bool log_matches(u64 index, u64 term);
const Entry *log_entry(u64 index);

// Appends and truncations are durable only after log_sync.
void log_append(const Entry *entry);
void log_truncate(u64 first_removed);
void log_sync(void);

// Both replace the file. Compaction keeps the entries after the new base, and a reset keeps none.
void log_compact(u64 base);
void log_reset(u64 base, u64 base_term);
