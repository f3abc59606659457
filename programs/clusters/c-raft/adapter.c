// The adapter for the model `register`: it turns each line of JSON into one request to a node.
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

// An answer may take longer than the server's own timeout of two seconds.
enum { CONNECT_MS = 1000, ANSWER_MS = 3000, WORD_BYTES = 32, LINE_BYTES = 256 };

static int server = -1;
static char server_name[WORD_BYTES];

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

static void perform(const char *json) {
    char function[WORD_BYTES], node[WORD_BYTES], key[WORD_BYTES], value[WORD_BYTES];
    field(json, "\"f\"", function);
    field(json, "\"node\"", node);
    field(json, "\"key\"", key);
    field(json, "\"value\"", value);
    bool is_write = strcmp(function, "write") == 0;
    char request[LINE_BYTES], answer[LINE_BYTES];
    if (is_write) snprintf(request, sizeof request, "SET %s %s\n", key, value);
    else snprintf(request, sizeof request, "GET %s\n", key);

    bool connected = connect_to(node);
    if (!connected || !exchange(request, answer)) {
        // A late answer must not be taken for that of the next request.
        disconnect();
        strcpy(answer, connected ? "UNKNOWN" : "UNAVAILABLE");
    }
    if (strcmp(answer, "OK") == 0) puts("{\"type\":\"ok\"}");
    else if (strcmp(answer, "NONE") == 0) puts("{\"type\":\"ok\",\"value\":null}");
    else if (strncmp(answer, "VALUE ", strlen("VALUE ")) == 0) print_value(strchr(answer, ' ') + 1);
    else if (!is_write || strcmp(answer, "UNAVAILABLE") == 0) puts("{\"type\":\"fail\"}");
    else puts("{\"type\":\"info\"}");
}

int main(void) {
    char json[LINE_BYTES];
    while (fgets(json, sizeof json, stdin)) {
        perform(json);
        fflush(stdout);
    }
}
