/* Gives a node that is started with this library in LD_PRELOAD a host of its own.
 *
 * STORM_ADDRESS    Its connections come from this address of loopback, so that a packet filter can tell it from other nodes.
 * STORM_SLOW_DISK  While this file exists, each write to a database and each sync takes longer. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { WRITE_MICROSECONDS = 5000, SYNC_MICROSECONDS = 700000 };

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

ssize_t pwrite64(int descriptor, const void *bytes, size_t count, off64_t offset) {
    wait_for_disk(WRITE_MICROSECONDS);
    return syscall(SYS_pwrite64, descriptor, bytes, count, offset);
}

int fsync(int descriptor) {
    wait_for_disk(SYNC_MICROSECONDS);
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    wait_for_disk(SYNC_MICROSECONDS);
    return syscall(SYS_fdatasync, descriptor);
}
