// A clock that stands still until a benchmark steps it on, for programs that run with this library in LD_PRELOAD.
//
// No timer expires between steps, so a program does only what it is asked to do. STOPPED_CLOCK_FILE names a file with
// one number, the monotonic time in nanoseconds. STOPPED_CLOCK_PIPE names a pipe: a byte written to it after a step
// makes the program look at its timers. Only waits with epoll follow the steps. Waits for a semaphore or a signal never
// time out, so idle threads of pools never end, and a node's main thread does no periodic work.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
#define MILLISECOND 1000000LL
#define CLOCKS 8
#define TIMERS 64
// What epoll returns for the pipe.
#define STEP UINT64_C(0x73746f7070656421)

// A timerfd and when it expires by its own clock; a deadline of 0 is a timer that is not set.
struct timer {
    int descriptor;
    clockid_t clock;
    int64_t deadline;
};

static _Atomic int64_t *monotonic;
static int step_pipe;
// What each clock shows when the monotonic clock shows 0.
static int64_t offsets[CLOCKS];
static struct timer timers[TIMERS];
static int timer_count;
static pthread_mutex_t timers_lock = PTHREAD_MUTEX_INITIALIZER;

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_epoll_create1)(int);
static int (*real_epoll_wait)(int, struct epoll_event *, int, int);
static int (*real_timerfd_create)(int, int);
static int (*real_timerfd_settime)(int, int, const struct itimerspec *, struct itimerspec *);

static int64_t nanoseconds(struct timespec time) { return time.tv_sec * SECOND + time.tv_nsec; }

static int open_named(const char *variable) {
    const char *path = getenv(variable);
    int descriptor = path ? open(path, O_RDWR | O_CLOEXEC | O_NONBLOCK) : -1;
    if (descriptor >= 0) return descriptor;
    perror(variable);
    _exit(1);
}

__attribute__((constructor)) static void prepare(void) {
    if (monotonic) return;
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_epoll_create1 = dlsym(RTLD_NEXT, "epoll_create1");
    real_epoll_wait = dlsym(RTLD_NEXT, "epoll_wait");
    real_timerfd_create = dlsym(RTLD_NEXT, "timerfd_create");
    real_timerfd_settime = dlsym(RTLD_NEXT, "timerfd_settime");
    for (int clock = 0; clock < CLOCKS; clock++) {
        struct timespec own, base;
        real_clock_gettime(clock, &own);
        real_clock_gettime(CLOCK_MONOTONIC, &base);
        offsets[clock] = nanoseconds(own) - nanoseconds(base);
    }
    step_pipe = open_named("STOPPED_CLOCK_PIPE");
    int file = open_named("STOPPED_CLOCK_FILE");
    void *page = mmap(NULL, sizeof *monotonic, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    if (page == MAP_FAILED) _exit(1);
    monotonic = page;
}

static int64_t now(clockid_t clock) {
    // Constructors of other libraries may run first.
    if (!monotonic) prepare();
    return *monotonic + offsets[clock];
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!monotonic) prepare();
    if (clock < 0 || clock >= CLOCKS || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID)
        return real_clock_gettime(clock, time);
    int64_t value = now(clock);
    *time = (struct timespec){.tv_sec = value / SECOND, .tv_nsec = value % SECOND};
    return 0;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    (void)zone;
    int64_t value = now(CLOCK_REALTIME);
    *time = (struct timeval){.tv_sec = value / SECOND, .tv_usec = value % SECOND / 1000};
    return 0;
}

time_t time(time_t *result) {
    time_t seconds = now(CLOCK_REALTIME) / SECOND;
    if (result) *result = seconds;
    return seconds;
}

// Makes the kernel expire the timers that are due by this clock.
static void expire_timers(void) {
    static const struct itimerspec at_once = {.it_value = {.tv_nsec = 1}};
    pthread_mutex_lock(&timers_lock);
    for (int index = 0; index < timer_count; index++) {
        struct timer *timer = &timers[index];
        if (!timer->deadline || now(timer->clock) < timer->deadline) continue;
        timer->deadline = 0;
        real_timerfd_settime(timer->descriptor, 0, &at_once, NULL);
    }
    pthread_mutex_unlock(&timers_lock);
}

int timerfd_create(int clock, int flags) {
    if (!monotonic) prepare();
    int descriptor = real_timerfd_create(clock, flags);
    pthread_mutex_lock(&timers_lock);
    int index = 0;
    while (index < timer_count && timers[index].descriptor != descriptor) index++;
    if (descriptor >= 0 && index < TIMERS) {
        timers[index] = (struct timer){.descriptor = descriptor, .clock = clock};
        if (index == timer_count) timer_count++;
    }
    pthread_mutex_unlock(&timers_lock);
    return descriptor;
}

// Intervals are ignored: a repeating timer expires once.
int timerfd_settime(int descriptor, int flags, const struct itimerspec *new, struct itimerspec *old) {
    static const struct itimerspec unset;
    int64_t value = nanoseconds(new->it_value);
    int result = real_timerfd_settime(descriptor, 0, &unset, old);
    pthread_mutex_lock(&timers_lock);
    for (int index = 0; index < timer_count; index++) {
        struct timer *timer = &timers[index];
        if (timer->descriptor != descriptor) continue;
        timer->deadline = value && !(flags & TFD_TIMER_ABSTIME) ? now(timer->clock) + value : value;
    }
    pthread_mutex_unlock(&timers_lock);
    // It may be due already.
    expire_timers();
    return result;
}

int epoll_create1(int flags) {
    if (!monotonic) prepare();
    int descriptor = real_epoll_create1(flags);
    // Nobody reads the pipe: each byte written to it is one event for each set.
    struct epoll_event event = {.events = EPOLLIN | EPOLLET, .data = {.u64 = STEP}};
    if (descriptor >= 0) epoll_ctl(descriptor, EPOLL_CTL_ADD, step_pipe, &event);
    return descriptor;
}

int epoll_wait(int descriptor, struct epoll_event *events, int limit, int timeout) {
    int64_t deadline = timeout < 0 ? INT64_MAX : now(CLOCK_MONOTONIC) + timeout * MILLISECOND;
    while (1) {
        int count = real_epoll_wait(descriptor, events, limit, now(CLOCK_MONOTONIC) >= deadline ? 0 : -1);
        int kept = 0;
        for (int index = 0; index < count; index++)
            if (events[index].data.u64 != STEP) events[kept++] = events[index];
        if (kept < count) expire_timers();
        if (count < 0) return count;
        if (kept > 0 || now(CLOCK_MONOTONIC) >= deadline) return kept;
    }
}

int sem_timedwait(sem_t *restrict semaphore, const struct timespec *restrict deadline) {
    (void)deadline;
    return sem_wait(semaphore);
}

int sigtimedwait(const sigset_t *restrict signals, siginfo_t *restrict info, const struct timespec *restrict timeout) {
    (void)timeout;
    // vgdb interrupts the main thread for each command to valgrind.
    return TEMP_FAILURE_RETRY(sigwaitinfo(signals, info));
}
