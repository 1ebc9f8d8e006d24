#pragma once
// What Linux has and Swift's Glibc module does not. No _GNU_SOURCE here: it changes fd_set and clashes with other modules.
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <malloc.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <stddef.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/sysmacros.h>
#include <sys/timex.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

extern void *memmem(const void *, size_t, const void *, size_t);
extern void *memrchr(const void *, int, size_t);
extern char *strptime(const char *, const char *, struct tm *);
extern int accept4(int, struct sockaddr *, socklen_t *, int);
extern int pipe2(int *, int);
extern int sched_getaffinity(int, size_t, void *);
static inline int mesh_pipe(int *ends) { return pipe2(ends, O_CLOEXEC); }
extern int memfd_create(const char *, unsigned);
static inline int mesh_memfd(const char *name) { return memfd_create(name, 1 /* MFD_CLOEXEC */); }
static inline int mesh_accept4(int fd) { return accept4(fd, 0, 0, SOCK_NONBLOCK | SOCK_CLOEXEC); }
static inline int mesh_epoll_add(int ep, int fd, uint32_t events, uint64_t data) { struct epoll_event e = {.events = events, .data = {.u64 = data}}; return epoll_ctl(ep, EPOLL_CTL_ADD, fd, &e); }
static inline int mesh_epoll_delete(int ep, int fd) { return epoll_ctl(ep, EPOLL_CTL_DEL, fd, 0); }
static inline int mesh_setsockopt(int fd, int level, int option, int value) { return setsockopt(fd, level, option, &value, sizeof value); }
static inline int mesh_socket_error(int fd) { int e = 0; socklen_t n = sizeof e; return getsockopt(fd, SOL_SOCKET, SO_ERROR, &e, &n) < 0 ? errno : e; }
static inline uint64_t mesh_monotonic_ns(void) { struct timespec t; clock_gettime(CLOCK_MONOTONIC, &t); return (uint64_t)t.tv_sec * 1000000000ull + (uint64_t)t.tv_nsec; }
static inline uint64_t mesh_thread_cpu_ns(void) { struct timespec t; clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t); return (uint64_t)t.tv_sec * 1000000000ull + (uint64_t)t.tv_nsec; }
static inline uint64_t mesh_realtime_ns(void) { struct timespec t; clock_gettime(CLOCK_REALTIME, &t); return (uint64_t)t.tv_sec * 1000000000ull + (uint64_t)t.tv_nsec; }
// 1 where something keeps the system's clock right, 0 where nothing does, -1 where the kernel does not tell; its own estimate of the error, in us.
static inline int mesh_clock_is_synchronised(long *error) { struct timex t; memset(&t, 0, sizeof t); int state = adjtimex(&t); if (error) *error = t.maxerror; return state < 0 ? -1 : state != TIME_ERROR; }
static inline uint64_t mesh_free_bytes(const char *path) { struct statvfs v; return statvfs(path, &v) == 0 ? (uint64_t)v.f_bavail * v.f_frsize : 0; }
// The kind of file system that a path is on, as statfs(2) tells it; 0: unknown. And its device, as /proc/self/mountinfo has it.
static inline uint32_t mesh_file_system(const char *path) { struct statfs s; return statfs(path, &s) == 0 ? (uint32_t)s.f_type : 0; }
static inline uint32_t mesh_device_major(dev_t device) { return gnu_dev_major(device); }
static inline uint32_t mesh_device_minor(dev_t device) { return gnu_dev_minor(device); }
static inline uint64_t mesh_descriptor_limit(void) { struct rlimit r; return getrlimit(RLIMIT_NOFILE, &r) == 0 ? (uint64_t)r.rlim_cur : 0; }
static inline void mesh_raise_descriptor_limit(uint64_t most) { struct rlimit r; if (getrlimit(RLIMIT_NOFILE, &r) == 0 && r.rlim_cur < most) { r.rlim_cur = r.rlim_max < most ? r.rlim_max : most; setrlimit(RLIMIT_NOFILE, &r); } }
// Bytes of a TCP socket that the peer has not acknowledged; -1: not known.
static inline int mesh_unacknowledged(int fd) { int n; return ioctl(fd, TIOCOUTQ, &n) == 0 ? n : -1; }
// Bytes of a socket that have arrived and are not read yet; -1: not known.
static inline int mesh_unread(int fd) { int n; return ioctl(fd, FIONREAD, &n) == 0 ? n : -1; }
// Milliseconds since a TCP socket's last acknowledgment, if data or two probes wait for one; otherwise 0.
static inline uint32_t mesh_unanswered_ms(int fd) {
    struct tcp_info info;
    socklen_t size = sizeof info;
    if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) != 0) return 0;
    return info.tcpi_unacked > 0 || info.tcpi_probes > 1 ? info.tcpi_last_ack_recv : 0;
}
// A listener drops every SYN from now on, so that its queue can be emptied. Such a client tries again and is refused, or meets the next node.
static inline void mesh_drop_incoming(int fd) {
    struct sock_filter code[] = {BPF_STMT(BPF_LD | BPF_B | BPF_ABS, 13), BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, 2, 0, 1), BPF_STMT(BPF_RET | BPF_K, 0), BPF_STMT(BPF_RET | BPF_K, ~0u)};
    struct sock_fprog program = {4, code};
    setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof program);
}
// The child `pid`, or any for 0, if it has ended; it is left to be waited for. 0: none.
static inline pid_t mesh_ended_child(pid_t pid) { siginfo_t i; memset(&i, 0, sizeof i); return waitid(pid ? P_PID : P_ALL, pid, &i, WEXITED | WNOHANG | WNOWAIT) == 0 ? i.si_pid : 0; }
static inline int mesh_errno(void) { return errno; }
static inline int mesh_die_with_parent(void) { return prctl(PR_SET_PDEATHSIG, SIGKILL); }
static inline int mesh_wait_status_signal(int s) { return WIFSIGNALED(s) ? WTERMSIG(s) : 0; }
static inline int mesh_wait_status_exit(int s) { return WIFEXITED(s) ? WEXITSTATUS(s) : -1; }

// Anonymous-enum constants arrive in Swift as Int and enum-valued macros not at all: restated, and checked.
#define MESH_EPOLLIN 0x001u
#define MESH_EPOLLOUT 0x004u
#define MESH_EPOLLERR 0x008u
#define MESH_EPOLLHUP 0x010u
#define MESH_EPOLLRDHUP 0x2000u
#define MESH_EPOLLET 0x80000000u
_Static_assert(MESH_EPOLLIN == EPOLLIN && MESH_EPOLLOUT == EPOLLOUT && MESH_EPOLLERR == EPOLLERR && MESH_EPOLLHUP == EPOLLHUP && MESH_EPOLLRDHUP == EPOLLRDHUP && MESH_EPOLLET == (unsigned)EPOLLET, "epoll constants");
// The cores that this process may use: taskset and containers narrow them. 8192 are counted at most.
static inline int mesh_usable_cores(void) { unsigned long set[128] = {0}; if (sched_getaffinity(0, sizeof set, set) < 0) return 1; int n = 0; for (size_t i = 0; i < 128; i++) n += __builtin_popcountl(set[i]); return n > 0 ? n : 1; }
