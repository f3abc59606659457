#include "bugs.h"

#include <stdlib.h>
#include <string.h>

#include "util.h"

#define BUG_NAME(constant, name) name,
static const char *const names[] = {"", BUGS(BUG_NAME)};
static Bug selected;

void bug_select(void) {
    const char *name = getenv("BUG");
    if (!name) return;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (strcmp(name, names[i]) == 0) {
            selected = (Bug)i;
            return;
        }
    }
    fatal("unknown bug: %s", name);
}

bool bug(Bug which) { return which == selected; }
