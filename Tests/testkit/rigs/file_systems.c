// Makes statfs(2) report NFS below the paths in ON_NFS, tmpfs below those in IN_MEMORY, and ext4 elsewhere.
#define _GNU_SOURCE
#include <limits.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <unistd.h>

// Colons separate the paths. One that ends with "$" stands for itself only.
static int is_listed(const char *path, const char *variable) {
    for (const char *item = getenv(variable); item && *item; item += strspn(item, ":")) {
        size_t length = strcspn(item, ":$");
        int is_exact = item[length] == '$';
        if (strncmp(path, item, length) == 0 && (path[length] == 0 || (path[length] == '/' && !is_exact))) return 1;
        item += length + is_exact;
    }
    return 0;
}

int statfs(const char *path, struct statfs *status) {
    char real[PATH_MAX];
    if (syscall(SYS_statfs, path, status) != 0 || !realpath(path, real)) return -1;
    status->f_type = EXT4_SUPER_MAGIC;
    if (is_listed(real, "IN_MEMORY")) status->f_type = TMPFS_MAGIC;
    if (is_listed(real, "ON_NFS")) status->f_type = NFS_SUPER_MAGIC;
    return 0;
}
