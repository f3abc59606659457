// The start of a node, and the event loop. Only syncer.c and snapshot.c have other threads.
#include "server.h"

#include <sys/eventfd.h>

enum { WATCHES_MAX = 128 };

int self;
u64 now_ms;

static int wakeup;
static int watch_count;
static struct pollfd slots[WATCHES_MAX];
static struct {
    void (*handler)(void *, short);
    void *context;
} watches[WATCHES_MAX];

// A watch lasts for one round of the loop.
void watch(int descriptor, short events, void (*handler)(void *, short), void *context) {
    slots[watch_count] = (struct pollfd){.fd = descriptor, .events = events};
    watches[watch_count].handler = handler;
    watches[watch_count++].context = context;
}

void wake_loop(void) { eventfd_write(wakeup, 1); }

static void on_wakeup(void *context, short events) {
    (void)context, (void)events;
    eventfd_t count;
    eventfd_read(wakeup, &count);
}

static void run_round(void) {
    watch_count = 0;
    watch(wakeup, POLLIN, on_wakeup, NULL);
    clients_watch();
    peers_watch();
    must(poll(slots, watch_count, TICK_MS) >= 0 || errno == EINTR, "poll");
    for (int i = 0; i < watch_count; i++)
        if (slots[i].revents) watches[i].handler(watches[i].context, slots[i].revents);

    now_ms = monotonic_ms();
    raft_step();
    clients_step();
    snapshot_step();
    // One request for each round lets all of the round's entries share a sync.
    syncer_request(log_last());
}

int main(int count, char **arguments) {
    if (count != 4) fatal("usage: c-lease-server ID DIRECTORY HOST1,HOST2,HOST3");
    self = atoi(arguments[1]);
    if (self < 1 || self > NODES) fatal("the ID must be between 1 and %d", NODES);
    must(chdir(arguments[2]) == 0, "enter the data directory");
    bugs_init();
    wakeup = eventfd(0, EFD_NONBLOCK);
    must(wakeup >= 0, "create an eventfd");

    syncer_start();
    raft_open();
    peers_open(arguments[3]);
    clients_open();
    for (;;) run_round();
}
