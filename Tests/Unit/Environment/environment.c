// The environment of the unit tests, however they are started. It is set before `main`, where Swift Testing reads its options.

#include <stdlib.h>
#include <string.h>
#include <strings.h>

extern char **environ;

/// Whether a variable could give the code under test a login, a proxy or another setting of this machine's user.
static int is_users_setting(const char *name) {
    static const char *const prefixes[] = {"MESHNODE_", "GLOBUS_", "XDG_", "OPENAI_", "ANTHROPIC_", "CLAUDE_", "CODEX_", "NO_COLOR"};
    for (size_t index = 0; index < sizeof prefixes / sizeof *prefixes; index++) {
        if (strncmp(name, prefixes[index], strlen(prefixes[index])) == 0) return 1;
    }
    const char *suffix = strrchr(name, '_');
    return suffix != NULL && strcasecmp(suffix, "_proxy") == 0;
}

__attribute__((constructor)) static void set_test_environment(void) {
    // By default all tests begin at once. Each then waits for minutes between two steps: longer than a server under test keeps a connection.
    setenv("SWT_EXPERIMENTAL_MAXIMUM_PARALLELIZATION_WIDTH", "16", 0);
    setenv("HOME", "/nonexistent", 1);
    for (size_t index = 0; environ[index] != NULL;) {
        char *name = strndup(environ[index], strcspn(environ[index], "="));
        // Removing a variable moves the following ones up.
        if (name == NULL || !is_users_setting(name) || getenv(name) == NULL || unsetenv(name) != 0) index++;
        free(name);
    }
}
