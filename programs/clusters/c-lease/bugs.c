// Selects the seeded bug.
#include "server.h"

static enum bug selected;

void bugs_init(void) {
    const char *wanted = getenv("BUG");
    if (!wanted || !*wanted) return;
#define X(constant, name) if (strcmp(wanted, name) == 0) selected = constant;
    BUGS(X)
#undef X
    // A misspelt name must not look like a bug that nobody finds.
    if (selected == NO_BUG) fatal("there is no bug named %s", wanted);
}

bool bug(enum bug candidate) { return selected == candidate; }
