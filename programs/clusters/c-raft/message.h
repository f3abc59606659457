// The messages between nodes. They travel in the host's byte order, without the unused payload.
#pragma once
#include "log.h"

enum { APPEND_ENTRIES_MAX = 8, CHUNK_BYTES = 512 };

typedef enum {
    PING,             // keeps an idle connection alive
    NEWER_TERM,       // answers a request of an earlier term
    VOTE,             // index and log_term describe the candidate's last entry
    VOTE_GRANTED,     // a refusal is not sent
    APPEND,           // index and log_term describe the entry before `entries`; has commit
    APPEND_ACCEPTED,  // the logs match up to index; also ends the transfer of a snapshot
    APPEND_REJECTED,  // the leader should go on at index
    HEARTBEAT,        // has round and commit
    HEARTBEAT_REPLY,  // repeats round
    CHUNK,            // the bytes at offset of the snapshot with index, log_term and total
    CHUNK_WANTED,     // the leader should go on at offset
    PROPOSE,          // forwards a write as entries[0]
    READ_INDEX,       // has request
    READ_INDEX_REPLY, // the read `request` may be served once index is applied
} MessageType;

typedef struct {
    uint32_t type;
    uint32_t payload_bytes;
    u64 term;
    u64 index;
    u64 log_term;
    u64 commit;
    u64 round;
    u64 request;
    uint32_t offset;
    uint32_t total;
    union {
        Entry entries[APPEND_ENTRIES_MAX];
        char chunk[CHUNK_BYTES];
    };
} Message;

enum { MESSAGE_HEADER_BYTES = offsetof(Message, chunk) };
