// The clients' connections, each with one request at a time. Any node takes requests: it forwards
// a write to the leader, or asks the leader for a read's index, and answers from its own state.
//
//   SET key value   OK, or UNAVAILABLE (no effect), or UNKNOWN (the write may yet take effect)
//   GET key         VALUE value, or NONE, or UNAVAILABLE
#pragma once
#include <poll.h>

#include "log.h"

enum { CLIENTS_MAX = 32, CLIENT_POLL_SLOTS = CLIENTS_MAX + 1 };

void clients_open(void);
void clients_fill_poll(struct pollfd *slots);
void clients_handle(const struct pollfd *slots);
// Hands the waiting requests to the leader, if one is known.
void clients_submit(void);
// Answers the reads whose index is applied, and the requests that have timed out.
void clients_finish(void);

void clients_read_confirmed(u64 request, u64 index);
void clients_entry_applied(u64 index, const Entry *entry);
