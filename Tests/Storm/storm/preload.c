/* Gives a node that is started with this library in LD_PRELOAD a host of its own.
 *
 * STORM_ADDRESS    Its connections come from this address of loopback, so that a packet filter can tell it from other nodes.
 * STORM_SLOW_DISK  While this file exists, each write to a database and each sync takes longer.
 * STORM_WRITE_LOG  Gets a line for each DATA_MARK that is written to a file, so that a copy shows however soon it is removed. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { WRITE_MICROSECONDS = 5000, SYNC_MICROSECONDS = 700000, EXCERPT_BYTES = 32 };

int connect(int descriptor, const struct sockaddr *address, socklen_t length) {
    const char *own = getenv("STORM_ADDRESS");
    if (own && address->sa_family == AF_INET) {
        struct sockaddr_in source = {.sin_family = AF_INET, .sin_addr.s_addr = inet_addr(own)};
        int yes = 1;
        setsockopt(descriptor, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &yes, sizeof yes);
        bind(descriptor, (const struct sockaddr *)&source, sizeof source);
    }
    return syscall(SYS_connect, descriptor, address, length);
}

static void wait_for_disk(useconds_t microseconds) {
    const char *flag = getenv("STORM_SLOW_DISK");
    if (flag && access(flag, F_OK) == 0) usleep(microseconds);
}

static const char *find_mark(const char *start, const char *end) {
    return memmem(start, end - start, DATA_MARK, strlen(DATA_MARK));
}

static void log_marks(int descriptor, const char *bytes, size_t count) {
    const char *end = bytes + count, *mark = find_mark(bytes, end);
    struct stat status;
    if (!mark || fstat(descriptor, &status) != 0 || !S_ISREG(status.st_mode)) return;
    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) < 0) strcpy(path, "unknown");
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    int log = open(getenv("STORM_WRITE_LOG"), O_WRONLY | O_APPEND | O_CLOEXEC);
    for (; mark; mark = find_mark(mark + 1, end)) {
        int length = end - mark < EXCERPT_BYTES ? end - mark : EXCERPT_BYTES;
        dprintf(log, "%ld.%09ld\t%s\t%.*s\n", now.tv_sec, now.tv_nsec, path, length, mark);
    }
    close(log);
}

ssize_t write(int descriptor, const void *bytes, size_t count) {
    log_marks(descriptor, bytes, count);
    return syscall(SYS_write, descriptor, bytes, count);
}

ssize_t pwrite(int descriptor, const void *bytes, size_t count, off_t offset) {
    log_marks(descriptor, bytes, count);
    return syscall(SYS_pwrite64, descriptor, bytes, count, offset);
}

ssize_t pwrite64(int descriptor, const void *bytes, size_t count, off64_t offset) {
    wait_for_disk(WRITE_MICROSECONDS);
    return pwrite(descriptor, bytes, count, offset);
}

int fsync(int descriptor) {
    wait_for_disk(SYNC_MICROSECONDS);
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    wait_for_disk(SYNC_MICROSECONDS);
    return syscall(SYS_fdatasync, descriptor);
}
