#define _GNU_SOURCE
#include "peers.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <string.h>
#include <unistd.h>

enum { PEER_PORT = 7000, BUFFER_BYTES = 65536, BACKLOG = 32 };
enum { REDIAL_MS = 100, CONNECT_MS = 1000, PING_MS = 1000, SILENCE_MS = 5000 };

typedef struct {
    char bytes[BUFFER_BYTES];
    size_t size;
} Buffer;

typedef struct {
    struct sockaddr_in address;
    int fd;
    bool connected;
    // When to dial if there is no socket, and otherwise when to give the socket up.
    u64 deadline_ms;
    u64 ping_at_ms;
    Buffer in;
    Buffer out;
} Link;

int self;
int node_count;
static Link links[NODES_MAX + 1];
static int listener;
static const int enable = 1;

int listen_on(int port) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &enable, sizeof enable) < 0 ||
        bind(fd, (struct sockaddr *)&address, sizeof address) < 0 || listen(fd, BACKLOG) < 0)
        fatal("cannot listen on port %d: %m", port);
    return fd;
}

void peers_open(int id, char *hosts) {
    self = id;
    for (char *host = strtok(hosts, ","); host; host = strtok(NULL, ",")) {
        if (node_count == NODES_MAX) fatal("there are more than %d nodes", NODES_MAX);
        struct addrinfo hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
        struct addrinfo *found;
        if (getaddrinfo(host, NULL, &hints, &found) != 0) fatal("cannot resolve %s", host);
        Link *link = &links[++node_count];
        memcpy(&link->address, found->ai_addr, sizeof link->address);
        link->address.sin_port = htons(PEER_PORT);
        link->fd = -1;
        freeaddrinfo(found);
    }
    if (self < 1 || self > node_count) fatal("there is no node %d", self);
    listener = listen_on(PEER_PORT);
}

static void consume(Buffer *buffer, size_t size) {
    buffer->size -= size;
    memmove(buffer->bytes, buffer->bytes + size, buffer->size);
}

static void disconnect(int peer, const char *reason) {
    Link *link = &links[peer];
    if (link->connected) note("lost the connection to node %d: %s", peer, reason);
    if (link->fd >= 0) close(link->fd);
    link->fd = -1;
    link->connected = false;
    link->in.size = 0;
    link->out.size = 0;
    link->deadline_ms = now_ms + REDIAL_MS;
}

static void establish(int peer) {
    Link *link = &links[peer];
    setsockopt(link->fd, IPPROTO_TCP, TCP_NODELAY, &enable, sizeof enable);
    link->connected = true;
    link->deadline_ms = now_ms + SILENCE_MS;
    link->ping_at_ms = now_ms;
    note("connected to node %d", peer);
}

static void dial(int peer) {
    Link *link = &links[peer];
    link->fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    link->deadline_ms = now_ms + CONNECT_MS;
    if (connect(link->fd, (struct sockaddr *)&link->address, sizeof link->address) < 0 &&
        errno != EINPROGRESS)
        disconnect(peer, strerror(errno));
}

static void accept_peer(void) {
    struct sockaddr_in address;
    socklen_t size = sizeof address;
    int fd = accept4(listener, (struct sockaddr *)&address, &size, SOCK_NONBLOCK);
    if (fd < 0) return;
    for (int peer = self + 1; peer <= node_count; peer++) {
        if (links[peer].address.sin_addr.s_addr != address.sin_addr.s_addr) continue;
        disconnect(peer, "it has connected again");
        links[peer].fd = fd;
        establish(peer);
        return;
    }
    close(fd);
}

static void read_messages(int peer, void (*receive)(int, const Message *)) {
    Link *link = &links[peer];
    ssize_t got = recv(link->fd, link->in.bytes + link->in.size, BUFFER_BYTES - link->in.size, 0);
    if (got < 0 && errno == EAGAIN) return;
    if (got <= 0) {
        disconnect(peer, got ? strerror(errno) : "closed by the peer");
        return;
    }
    link->in.size += got;
    link->deadline_ms = now_ms + SILENCE_MS;
    while (link->in.size >= MESSAGE_HEADER_BYTES) {
        Message message = {0};
        memcpy(&message, link->in.bytes, MESSAGE_HEADER_BYTES);
        size_t size = (size_t)MESSAGE_HEADER_BYTES + message.payload_bytes;
        if (size > sizeof message) disconnect(peer, "malformed message");
        if (link->in.size < size) return;
        memcpy(&message, link->in.bytes, size);
        consume(&link->in, size);
        if (message.type != PING) receive(peer, &message);
    }
}

void peers_fill_poll(struct pollfd *slots) {
    slots[0] = (struct pollfd){.fd = listener, .events = POLLIN};
    for (int peer = 1; peer <= NODES_MAX; peer++) {
        const Link *link = &links[peer];
        slots[peer] = (struct pollfd){.fd = peer <= node_count ? link->fd : -1, .events = POLLIN};
        if (!link->connected || link->out.size) slots[peer].events |= POLLOUT;
    }
}

void peers_handle(const struct pollfd *slots, void (*receive)(int, const Message *)) {
    FOR_EACH_PEER(peer) {
        Link *link = &links[peer];
        short events = link->fd >= 0 ? slots[peer].revents : 0;
        if (link->connected && (events & ~POLLOUT)) read_messages(peer, receive);
        else if (events & (POLLERR | POLLHUP)) disconnect(peer, "cannot connect");
        else if (events && !link->connected) establish(peer);

        // TCP alone can take minutes to notice that a partition has healed.
        if (link->fd >= 0 && now_ms >= link->deadline_ms) disconnect(peer, "timed out");
        // Only the higher node dials, so that a pair has one connection.
        if (link->fd < 0 && peer < self && now_ms >= link->deadline_ms) dial(peer);
        if (now_ms >= link->ping_at_ms) peers_send(peer, &(Message){.type = PING});
    }
    if (slots[0].revents) accept_peer();
}

bool peers_send(int to, const Message *message) {
    Link *link = &links[to];
    size_t size = MESSAGE_HEADER_BYTES + message->payload_bytes;
    if (!link->connected || link->out.size + size > BUFFER_BYTES) return false;
    memcpy(link->out.bytes + link->out.size, message, size);
    link->out.size += size;
    link->ping_at_ms = now_ms + PING_MS;
    return true;
}

void peers_flush(void) {
    FOR_EACH_PEER(peer) {
        Link *link = &links[peer];
        if (!link->out.size) continue;
        ssize_t sent = send(link->fd, link->out.bytes, link->out.size, MSG_NOSIGNAL);
        if (sent >= 0) consume(&link->out, sent);
        else if (errno != EAGAIN) disconnect(peer, strerror(errno));
    }
}
