// The adapter for the model `register`: it turns each line of JSON into a request to a node, and
// repeats a write once if its outcome is unknown.
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

// ANSWER_MS exceeds the server's own timeout, and two attempts fit into the simulator's five seconds.
enum { CONNECT_MS = 300, ANSWER_MS = 2000, WRITE_ATTEMPTS = 2, WORD_BYTES = 32, LINE_BYTES = 256 };

static int server = -1;
static char server_name[WORD_BYTES];

static char session[WORD_BYTES]; // Empty until a node has opened a session.
static unsigned sequence;

// The requests are flat objects whose strings need no escapes, so a search finds a field.
static void field(const char *json, const char *label, char word[WORD_BYTES]) {
    const char *found = strstr(json, label);
    if (!found || sscanf(found + strlen(label), "%*[ \":]%31[^\",}]", word) != 1) word[0] = 0;
}

static void disconnect(void) {
    if (server >= 0) close(server);
    server = -1;
}

static bool ready(short event, int timeout_ms) {
    struct pollfd slot = {.fd = server, .events = event};
    return poll(&slot, 1, timeout_ms) == 1 && !(slot.revents & POLLERR);
}

static bool connect_to(const char *node) {
    if (server >= 0 && strcmp(node, server_name) == 0) return true;
    disconnect();
    struct addrinfo hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
    struct addrinfo *found;
    if (getaddrinfo(node, "7001", &hints, &found) != 0) return false;
    strcpy(server_name, node);
    server = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    bool started = connect(server, found->ai_addr, found->ai_addrlen) == 0 || errno == EINPROGRESS;
    freeaddrinfo(found);
    return started && ready(POLLOUT, CONNECT_MS);
}

static bool exchange(const char *request, char answer[LINE_BYTES]) {
    ssize_t request_size = strlen(request);
    if (send(server, request, request_size, MSG_NOSIGNAL) != request_size) return false;
    size_t size = 0;
    while (size == 0 || answer[size - 1] != '\n') {
        if (!ready(POLLIN, ANSWER_MS)) return false;
        ssize_t got = recv(server, answer + size, LINE_BYTES - size, 0);
        if (got <= 0) return false;
        size += got;
    }
    answer[size - 1] = 0;
    return true;
}

// The value is passed on as text, so that a corrupt value fails the check and not only the read.
static void print_value(const char *value) {
    printf("{\"type\":\"ok\",\"value\":\"");
    for (const unsigned char *byte = (const unsigned char *)value; *byte; byte++)
        printf(*byte >= '0' && *byte <= '9' ? "%c" : "\\u%04x", *byte);
    puts("\"}");
}

static void ask(const char *node, const char *request, char answer[LINE_BYTES]) {
    bool connected = connect_to(node);
    if (connected && exchange(request, answer)) return;
    // A late answer must not be taken for that of the next request.
    disconnect();
    strcpy(answer, connected ? "TIMEOUT" : "UNAVAILABLE");
}

static void perform_read(const char *node, const char *key) {
    char request[LINE_BYTES], answer[LINE_BYTES];
    snprintf(request, sizeof request, "GET %s\n", key);
    ask(node, request, answer);
    if (strcmp(answer, "NONE") == 0) puts("{\"type\":\"ok\",\"value\":null}");
    else if (strncmp(answer, "VALUE ", strlen("VALUE ")) == 0) print_value(strchr(answer, ' ') + 1);
    else puts("{\"type\":\"fail\"}");
}

// Returns the type of the outcome.
static const char *perform_write(const char *node, const char *key, const char *value) {
    char request[LINE_BYTES], answer[LINE_BYTES];
    if (!session[0]) {
        ask(node, "OPEN\n", answer);
        if (sscanf(answer, "SESSION %31s", session) != 1) return "fail";
        sequence = 0;
    }
    // Each attempt has the same sequence number, so the write is applied at most once.
    snprintf(request, sizeof request, "SET %s %u %s %s\n", session, ++sequence, key, value);
    bool may_have_effect = false;
    for (int attempt = 0; attempt < WRITE_ATTEMPTS; attempt++) {
        ask(node, request, answer);
        if (strcmp(answer, "OK") == 0) return "ok";
        if (strcmp(answer, "UNAVAILABLE") == 0) break;
        may_have_effect = true;
    }
    return may_have_effect ? "info" : "fail";
}

static void perform(const char *json) {
    char function[WORD_BYTES], node[WORD_BYTES], key[WORD_BYTES], value[WORD_BYTES];
    field(json, "\"f\"", function);
    field(json, "\"node\"", node);
    field(json, "\"key\"", key);
    field(json, "\"value\"", value);
    // A session ends with its connection, unless a write still needs it for a retry.
    if (server < 0) session[0] = 0;
    if (strcmp(function, "write") == 0) printf("{\"type\":\"%s\"}\n", perform_write(node, key, value));
    else perform_read(node, key);
}

int main(void) {
    char json[LINE_BYTES];
    while (fgets(json, sizeof json, stdin)) {
        perform(json);
        fflush(stdout);
    }
}
