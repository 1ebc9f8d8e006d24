// Kills the process before its KILL_AT_COUNT-th call of the function KILL_AT: rename, connect or usleep.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

// Counts a call, and returns the real function.
static void *count(const char *name) {
    static atomic_int calls;
    if (strcmp(name, getenv("KILL_AT")) == 0 && ++calls == atoi(getenv("KILL_AT_COUNT"))) raise(SIGKILL);
    return dlsym(RTLD_NEXT, name);
}

int rename(const char *from, const char *to) { return ((__typeof__(&rename))count("rename"))(from, to); }

int connect(int socket, const void *address, unsigned length) {
    return ((__typeof__(&connect))count("connect"))(socket, address, length);
}

int usleep(unsigned microseconds) { return ((__typeof__(&usleep))count("usleep"))(microseconds); }
