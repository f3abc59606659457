#define _GNU_SOURCE
#include "clients.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "bugs.h"
#include "raft.h"

enum { CLIENT_PORT = 7001, REQUEST_TIMEOUT_MS = 2000, LINE_BYTES = 64 };

typedef enum { IDLE, WAITING, SUBMITTED, READ_CONFIRMED } Stage;

typedef struct {
    int fd;
    char line[LINE_BYTES];
    size_t line_size;
    Stage stage;
    bool is_write;
    Pair pair;
    u64 request;
    u64 submitted_term;
    // The index that a confirmed read waits for, or at which this node has appended the write.
    u64 index;
    u64 deadline_ms;
} Client;

static Client clients[CLIENTS_MAX];
static int listener;
static u64 last_request;

#define FOR_EACH_CLIENT(client) \
    for (Client *client = clients; client < clients + CLIENTS_MAX; client++)

void clients_open(void) {
    FOR_EACH_CLIENT(client) client->fd = -1;
    // The log and the network may still hold the numbers that an earlier process has used.
    last_request = random_u64();
    listener = listen_on(CLIENT_PORT);
}

static void disconnect(Client *client) {
    close(client->fd);
    *client = (Client){.fd = -1};
}

static void answer(Client *client, const char *status, const char *value) {
    char line[LINE_BYTES];
    int size = snprintf(line, sizeof line, "%s%.*s\n", status, VALUE_BYTES, value);
    client->stage = IDLE;
    // The buffer is full only if the client does not read its answers.
    if (send(client->fd, line, size, MSG_NOSIGNAL) != size) disconnect(client);
}

static bool copy_word(char *into, size_t capacity) {
    const char *word = strtok(NULL, " \r\n");
    return word && (size_t)snprintf(into, capacity, "%s", word) < capacity;
}

static bool parse(Client *client) {
    const char *command = strtok(client->line, " \r\n");
    if (!command) return false;
    client->is_write = strcmp(command, "SET") == 0;
    client->pair = (Pair){0};
    if (!copy_word(client->pair.key, KEY_BYTES)) return false;
    if (client->is_write) return copy_word(client->pair.value, VALUE_BYTES);
    return strcmp(command, "GET") == 0;
}

static void read_request(Client *client) {
    size_t room = LINE_BYTES - 1 - client->line_size;
    ssize_t got = recv(client->fd, client->line + client->line_size, room, 0);
    if (got < 0 && errno == EAGAIN) return;
    if (got <= 0 || client->stage != IDLE) {
        disconnect(client);
        return;
    }
    client->line_size += got;
    if (client->line[client->line_size - 1] != '\n') return;
    client->line[client->line_size] = 0;
    client->line_size = 0;
    if (!parse(client)) {
        answer(client, "ERROR", "");
        return;
    }
    client->stage = WAITING;
    client->request = ++last_request;
    client->index = 0;
    client->deadline_ms = now_ms + REQUEST_TIMEOUT_MS;
}

static void accept_client(void) {
    int fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
    if (fd < 0) return;
    FOR_EACH_CLIENT(client) {
        if (client->fd >= 0) continue;
        client->fd = fd;
        return;
    }
    note("refusing a client, because there are already %d", CLIENTS_MAX);
    close(fd);
}

void clients_fill_poll(struct pollfd *slots) {
    for (int i = 0; i < CLIENTS_MAX; i++)
        slots[i] = (struct pollfd){.fd = clients[i].fd, .events = POLLIN};
    slots[CLIENTS_MAX] = (struct pollfd){.fd = listener, .events = POLLIN};
}

void clients_handle(const struct pollfd *slots) {
    for (int i = 0; i < CLIENTS_MAX; i++)
        if (slots[i].revents && clients[i].fd >= 0) read_request(&clients[i]);
    if (slots[CLIENTS_MAX].revents) accept_client();
}

static bool submit_write(Client *client) {
    Entry entry = {.origin = self, .request = client->request, .pair = client->pair};
    if (raft.role == LEADER) {
        client->index = leader_propose(entry);
        return true;
    }
    Message message = {.type = PROPOSE, .payload_bytes = sizeof entry, .entries = {entry}};
    return raft_send(raft.leader, &message);
}

static bool submit_read(const Client *client) {
    if (raft.role == LEADER) {
        leader_read(self, client->request);
        return true;
    }
    return raft_send(raft.leader, &(Message){.type = READ_INDEX, .request = client->request});
}

void clients_submit(void) {
    if (!raft.leader) return;
    FOR_EACH_CLIENT(client) {
        bool leader_changed = client->stage == SUBMITTED && client->submitted_term != raft.term;
        // The old leader may have replicated a write, and a second copy could undo later writes.
        bool repeatable = !client->is_write || bug(WRITE_SENT_AGAIN);
        if (client->stage != WAITING && !(leader_changed && repeatable)) continue;
        if (!(client->is_write ? submit_write(client) : submit_read(client))) continue;
        client->stage = SUBMITTED;
        client->submitted_term = raft.term;
    }
}

void clients_read_confirmed(u64 request, u64 index) {
    FOR_EACH_CLIENT(client) {
        if (client->stage != SUBMITTED || client->request != request) continue;
        client->stage = READ_CONFIRMED;
        client->index = index;
    }
}

void clients_entry_applied(u64 index, const Entry *entry) {
    FOR_EACH_CLIENT(client) {
        if (client->stage != SUBMITTED || !client->is_write) continue;
        // The index alone does not identify the write, because a later leader may reuse it.
        bool is_own = entry->origin == (u64)self && entry->request == client->request;
        if (is_own || (client->index == index && bug(REPLY_BY_INDEX))) answer(client, "OK", "");
    }
}

void clients_finish(void) {
    FOR_EACH_CLIENT(client) {
        if (client->stage == READ_CONFIRMED && raft.applied >= client->index) {
            const char *value = kv_get(client->pair.key);
            answer(client, value ? "VALUE " : "NONE", value ? value : "");
        } else if (client->stage != IDLE && now_ms >= client->deadline_ms) {
            note("a %s of %s has timed out", client->is_write ? "write" : "read", client->pair.key);
            bool may_apply = client->is_write && client->stage == SUBMITTED;
            answer(client, may_apply && !bug(TIMEOUT_AS_FAILURE) ? "UNKNOWN" : "UNAVAILABLE", "");
        }
    }
}
