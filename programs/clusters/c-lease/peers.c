// The connections between nodes. A node sends on those that it has dialled, and receives on those
// that it has accepted. Messages may be lost, so their senders repeat them.
#include "server.h"

#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>

enum {
    REDIAL_MS = 50,
    CONNECT_MS = 500,
    SILENCE_MS = 2000,
    INBOUND_MAX = 16,
    BUFFER_BYTES = 32768,
};

static struct outbound {
    struct sockaddr_in address;
    int socket;
    bool connected;
    u64 dialled_ms;
    u64 unanswered_since_ms; // 0 if the peer has sent something since the last message to it.
    size_t size;
    char buffer[BUFFER_BYTES];
} outbound[NODES + 1];

static struct inbound {
    int socket;
    unsigned peer; // 0 until the first message.
    u64 accepted_ms;
    size_t size;
    char buffer[BUFFER_BYTES];
} inbound[INBOUND_MAX];

static int listener;

void peers_open(char *names) {
    for (int peer = 1; peer <= NODES; peer++) {
        const char *name = strsep(&names, ",");
        struct addrinfo hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
        struct addrinfo *found;
        if (!name || getaddrinfo(name, NULL, &hints, &found) != 0) fatal("cannot resolve node %d", peer);
        memcpy(&outbound[peer].address, found->ai_addr, sizeof outbound[peer].address);
        freeaddrinfo(found);
        outbound[peer].address.sin_port = htons(PEER_PORT);
        outbound[peer].socket = -1;
    }
    for (int i = 0; i < INBOUND_MAX; i++) inbound[i].socket = -1;
    listener = listen_on(PEER_PORT);
}

static void hang_up(struct outbound *link) {
    close(link->socket);
    link->socket = -1;
    link->connected = false;
    link->size = 0;
    link->unanswered_since_ms = 0;
}

static void dial(struct outbound *link) {
    link->dialled_ms = now_ms;
    link->socket = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    must(link->socket >= 0, "create a socket");
    int enabled = 1;
    setsockopt(link->socket, IPPROTO_TCP, TCP_NODELAY, &enabled, sizeof enabled);
    int result = connect(link->socket, (struct sockaddr *)&link->address, sizeof link->address);
    if (result != 0 && errno != EINPROGRESS) hang_up(link);
}

static void flush(struct outbound *link) {
    if (!link->connected || link->size == 0) return;
    ssize_t sent = send(link->socket, link->buffer, link->size, MSG_NOSIGNAL);
    if (sent >= 0) memmove(link->buffer, link->buffer + sent, link->size -= sent);
    else if (errno != EAGAIN) hang_up(link);
}

// The bytes leave at the end of the round, so that the round's messages share a system call.
void peers_send(int to, const struct message *message, const void *payload) {
    struct outbound *link = &outbound[to];
    if (link->socket < 0 && now_ms >= link->dialled_ms + REDIAL_MS) dial(link);
    size_t bytes = sizeof *message + message->payload_bytes;
    if (link->socket < 0 || bytes > BUFFER_BYTES || link->size > BUFFER_BYTES - bytes) return;
    memcpy(link->buffer + link->size, message, sizeof *message);
    if (payload) memcpy(link->buffer + link->size + sizeof *message, payload, message->payload_bytes);
    link->size += bytes;
    bool expects_answer = message->type == HEARTBEAT || message->type == PRE_VOTE;
    if (expects_answer && !link->unanswered_since_ms) link->unanswered_since_ms = now_ms;
}

static void on_outbound(void *context, short events) {
    struct outbound *link = context;
    // The peer never sends on this connection, so it is readable only at its end.
    if (events & (POLLIN | POLLERR | POLLHUP)) hang_up(link);
    else link->connected = true;
}

static void drop(struct inbound *link) {
    close(link->socket);
    link->socket = -1;
}

// A peer that has lost its power never closes its old connection, so the new one replaces it.
static bool identify(struct inbound *link, unsigned peer) {
    for (struct inbound *old = inbound; old < inbound + INBOUND_MAX; old++) {
        if (old->socket < 0 || old->peer != peer) continue;
        if (bug(HALF_OPEN_PEER_KEPT)) return false;
        drop(old);
    }
    link->peer = peer;
    return true;
}

// Returns false if the connection must be dropped.
static bool deliver(struct inbound *link) {
    size_t used = 0;
    while (link->size - used >= sizeof(struct message)) {
        struct message message;
        u64 payload[CHUNK_BYTES / sizeof(u64)]; // A copy, because entries must be aligned.
        memcpy(&message, link->buffer + used, sizeof message);
        if (message.from < 1 || message.from > NODES || message.payload_bytes > sizeof payload) return false;
        if (link->size - used < sizeof message + message.payload_bytes) break;
        if (!link->peer && !identify(link, message.from)) return false;
        memcpy(payload, link->buffer + used + sizeof message, message.payload_bytes);
        used += sizeof message + message.payload_bytes;
        outbound[message.from].unanswered_since_ms = 0;
        raft_receive(&message, payload);
    }
    memmove(link->buffer, link->buffer + used, link->size -= used);
    return true;
}

static void on_inbound(void *context, short events) {
    (void)events;
    struct inbound *link = context;
    if (link->socket < 0) return;
    ssize_t got = recv(link->socket, link->buffer + link->size, BUFFER_BYTES - link->size, 0);
    if (got < 0 && errno == EAGAIN) return;
    if (got > 0) link->size += got;
    if (got <= 0 || !deliver(link)) drop(link);
}

static void on_listener(void *context, short events) {
    (void)context, (void)events;
    int accepted = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
    if (accepted < 0) return;
    for (struct inbound *link = inbound; link < inbound + INBOUND_MAX; link++) {
        // A connection that has stayed silent must not keep its slot for ever.
        if (link->socket >= 0 && !link->peer && now_ms > link->accepted_ms + SILENCE_MS) drop(link);
        if (link->socket >= 0) continue;
        *link = (struct inbound){.socket = accepted, .accepted_ms = now_ms};
        return;
    }
    close(accepted);
}

// After a partition, a new connection works long before TCP retransmits on the old one.
static bool is_stuck(const struct outbound *link) {
    if (!link->connected) return now_ms > link->dialled_ms + CONNECT_MS;
    return link->unanswered_since_ms && now_ms > link->unanswered_since_ms + SILENCE_MS;
}

// The outbound events come first, because a received message may replace an outbound socket.
void peers_watch(void) {
    for (struct outbound *link = outbound + 1; link <= outbound + NODES; link++) {
        if (link->socket >= 0 && is_stuck(link)) hang_up(link);
        flush(link);
        bool wants_output = !link->connected || link->size > 0;
        if (link->socket >= 0) watch(link->socket, POLLIN | (wants_output ? POLLOUT : 0), on_outbound, link);
    }
    for (struct inbound *link = inbound; link < inbound + INBOUND_MAX; link++)
        if (link->socket >= 0) watch(link->socket, POLLIN, on_inbound, link);
    watch(listener, POLLIN, on_listener, NULL);
}
