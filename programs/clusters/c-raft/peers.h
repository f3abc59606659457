// One TCP connection to each other node. Messages may be lost, but those that arrive are in order.
#pragma once
#include <poll.h>

#include "message.h"

enum { NODES_MAX = 7, PEER_POLL_SLOTS = NODES_MAX + 1 };

// Nodes are numbered from 1, and 0 stands for no node.
extern int self;
extern int node_count;

#define FOR_EACH_PEER(peer) \
    for (int peer = 1; peer <= node_count; peer++) \
        if (peer != self)

int listen_on(int port);

void peers_open(int id, char *hosts);
void peers_fill_poll(struct pollfd *slots);
void peers_handle(const struct pollfd *slots, void (*receive)(int from, const Message *message));
// Queues a message until peers_flush. Returns false if the message will certainly not arrive.
bool peers_send(int to, const Message *message);
void peers_flush(void);
