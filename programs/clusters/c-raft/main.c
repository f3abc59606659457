// The server's event loop.
#include <errno.h>
#include <stdlib.h>

#include "bugs.h"
#include "clients.h"
#include "raft.h"

// The timers of connections and requests are checked at least this often. It is longer than a
// heartbeat, so that a follower seldom wakes only for them.
enum { POLL_MS_MAX = 125 };

static void wait_for_input(void) {
    struct pollfd slots[PEER_POLL_SLOTS + CLIENT_POLL_SLOTS];
    peers_fill_poll(slots);
    clients_fill_poll(slots + PEER_POLL_SLOTS);
    int timeout_ms = min(max(raft_deadline_ms(), now_ms) - now_ms, POLL_MS_MAX);
    if (poll(slots, sizeof slots / sizeof *slots, timeout_ms) < 0 && errno != EINTR)
        fatal("poll: %m");
    clock_update();
    peers_handle(slots, raft_receive);
    clients_handle(slots + PEER_POLL_SLOTS);
}

int main(int argc, char **argv) {
    if (argc != 4) fatal("usage: c-raft-server ID DATA_DIRECTORY HOST,HOST,...");
    bug_select();
    clock_update();
    peers_open(atoi(argv[1]), argv[3]);
    raft_open(argv[2]);
    clients_open();
    for (;;) {
        wait_for_input();
        raft_tick();
        clients_submit();
        if (bug(ACK_BEFORE_SYNC)) peers_flush();
        // The queued messages acknowledge entries, so they must not leave before this sync.
        log_sync();
        if (raft.role == LEADER) leader_replicate();
        peers_flush();
        raft_apply();
        clients_finish();
    }
}
