// The clients' connections and requests. Each node takes requests, and asks the leader if it must.
//
//   OPEN                            SESSION id
//   SET session sequence key value  OK, UNAVAILABLE (it had no effect) or TIMEOUT (it may have one)
//   GET key                         VALUE value, NONE, UNAVAILABLE or TIMEOUT
#include "server.h"

enum { CLIENTS_MAX = 64, LINE_BYTES = 128 };

enum request_state { IDLE, WRITING, AWAITING_INDEX, AWAITING_APPLY };

static struct client {
    int socket;
    size_t size;
    char line[LINE_BYTES];

    enum request_state state;
    struct command command; // A read has only the key.
    u64 token, read_index;
    u64 deadline_ms, resend_at_ms;
    u64 submitted_term; // 0 until a leader has been asked.
} clients[CLIENTS_MAX];

static int listener;

// The node and the number of its start make an ID unique without a round of consensus.
static u64 unique_id(u64 boot, u64 counter) { return (u64)self << 56 | boot << 32 | counter; }

static void disconnect(struct client *client) {
    close(client->socket);
    *client = (struct client){.socket = -1};
}

// A client has one request at a time, so its socket always has room for the answer.
static void answer(struct client *client, const char *word, const char *argument) {
    char line[LINE_BYTES];
    int size = snprintf(line, sizeof line, "%s%s%s\n", word, *argument ? " " : "", argument);
    client->state = IDLE;
    if (send(client->socket, line, size, MSG_NOSIGNAL) != size) disconnect(client);
}

static void answer_read(struct client *client) {
    const char *value = machine_get(client->command.key);
    if (value) answer(client, "VALUE", value);
    else answer(client, "NONE", "");
}

static void submit(struct client *client) {
    if (!raft.leader) return;
    // Within one term, only a message to another node can get lost.
    bool may_be_lost = raft.role != LEADER && now_ms >= client->resend_at_ms;
    if (client->submitted_term == meta.term && !may_be_lost) return;
    client->submitted_term = meta.term;
    client->resend_at_ms = now_ms + RESEND_MS;
    struct message forward = {.type = FORWARD, .payload_bytes = sizeof client->command};
    struct message read = {.type = READ_INDEX, .token = client->token};
    if (client->state == WRITING && raft.role == LEADER) leader_propose(&client->command);
    else if (client->state == WRITING) raft_send(raft.leader, forward, &client->command);
    else if (raft.role != LEADER) raft_send(raft.leader, read, NULL);
}

static void give_up(struct client *client) {
    answer(client, client->submitted_term ? "TIMEOUT" : "UNAVAILABLE", "");
}

static void advance(struct client *client) {
    // The session shows that a write is done, also if it has arrived within a snapshot.
    if (client->state == WRITING && machine_has_applied(&client->command)) answer(client, "OK", "");
    else if (client->state == AWAITING_INDEX && leader_may_read()) answer_read(client);
    else if (client->state == AWAITING_APPLY && raft.applied >= client->read_index) answer_read(client);
    else if (now_ms >= client->deadline_ms) give_up(client);
    else if (client->state != AWAITING_APPLY) submit(client);
}

static void open_session(struct client *client) {
    static uint32_t session_count;
    char id[WORD_BYTES];
    snprintf(id, sizeof id, "%" PRIu64, unique_id(bug(SESSION_IDS_REUSED) ? 0 : meta.boots, ++session_count));
    answer(client, "SESSION", id);
}

static void begin_request(struct client *client) {
    static uint32_t request_count;
    struct command *command = &client->command;
    *command = (struct command){0};
    client->token = unique_id(meta.boots, ++request_count);
    client->deadline_ms = monotonic_ms() + REQUEST_MS;
    client->submitted_term = 0;
    int fields = sscanf(client->line, "SET %" SCNu64 " %" SCNu64 " %23s %23s", &command->session,
                        &command->sequence, command->key, command->value);
    if (fields == 4 && command->session && command->sequence) client->state = WRITING;
    else if (sscanf(client->line, "GET %23s", command->key) == 1) client->state = AWAITING_INDEX;
    else if (strcmp(client->line, "OPEN") == 0) open_session(client);
    else answer(client, "ERROR", "");
    if (client->state != IDLE) advance(client);
}

static void on_client(void *context, short events) {
    (void)events;
    struct client *client = context;
    ssize_t got = recv(client->socket, client->line + client->size, LINE_BYTES - client->size, 0);
    if (got < 0 && errno == EAGAIN) return;
    if (got <= 0 || client->state != IDLE) {
        disconnect(client);
        return;
    }
    client->size += got;
    if (client->line[client->size - 1] != '\n') return;
    client->line[client->size - 1] = 0;
    client->size = 0;
    begin_request(client);
}

static void admit(int accepted) {
    for (struct client *client = clients; client < clients + CLIENTS_MAX; client++) {
        if (client->socket >= 0) continue;
        client->socket = accepted;
        // The first request has often arrived already, and need not wait for the next round.
        on_client(client, POLLIN);
        return;
    }
    close(accepted);
}

static void on_listener(void *context, short events) {
    (void)context, (void)events;
    for (int accepted; (accepted = accept4(listener, NULL, NULL, SOCK_NONBLOCK)) >= 0;) admit(accepted);
}

void clients_open(void) {
    for (int i = 0; i < CLIENTS_MAX; i++) clients[i].socket = -1;
    listener = listen_on(CLIENT_PORT);
}

void clients_watch(void) {
    for (struct client *client = clients; client < clients + CLIENTS_MAX; client++)
        if (client->socket >= 0) watch(client->socket, POLLIN, on_client, client);
    watch(listener, POLLIN, on_listener, NULL);
}

void clients_read_index(u64 token, u64 index) {
    for (struct client *client = clients; client < clients + CLIENTS_MAX; client++) {
        if (client->state != AWAITING_INDEX || client->token != token) continue;
        client->state = AWAITING_APPLY;
        client->read_index = index;
    }
}

// The next leader may commit a waiting write, so the write must keep waiting.
void clients_leadership_lost(void) {
    if (!bug(STEP_DOWN_FAILS_WRITES)) return;
    for (struct client *client = clients; client < clients + CLIENTS_MAX; client++)
        if (client->state == WRITING) answer(client, "UNAVAILABLE", "");
}

void clients_step(void) {
    for (struct client *client = clients; client < clients + CLIENTS_MAX; client++)
        if (client->state != IDLE) advance(client);
}
