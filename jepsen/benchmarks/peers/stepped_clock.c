/* Preloaded into the node that instructions.py measures. Its clocks move only on request, so no timer fires during a
 * count. Each byte on standard input, which is a socket, is a request. The reply is the number of syncs so far. */
#define _GNU_SOURCE
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

/* A step ends where the node's periodic timers, which fall on multiples of 50 ms, are still 30 ms away. */
#define STEP_US 350000
#define STEP_OFFSET_US 20000
#define SLEEPERS_MAX 64
/* In 2050. Every clock starts here, so the kernel never reaches a deadline that the node computes. */
#define START_SECONDS 2524608010L

static atomic_long elapsed_us, syncs;
/* For each thread that waits for a timer, an eventfd that wakes it when the clocks move. */
static atomic_int alarms[SLEEPERS_MAX], sleepers;

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* After each sync, openraft sleeps unless a microsecond has passed, as it always has on a real clock. */
    long us = ++elapsed_us;
    (void)clock;
    *time = (struct timespec){START_SECONDS + us / 1000000, us % 1000000 * 1000};
    return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int most, int timeout_ms) {
    static _Thread_local int alarm;
    if (timeout_ms > 0) {
        if (!alarm) {
            int place = sleepers++;
            if (place >= SLEEPERS_MAX) abort();
            alarms[place] = alarm = eventfd(0, EFD_CLOEXEC);
        }
        struct pollfd waited[] = {{epoll, POLLIN, 0}, {alarm, POLLIN, 0}};
        eventfd_t steps;
        if (poll(waited, 2, -1) > 0 && waited[1].revents) eventfd_read(alarm, &steps);
        timeout_ms = 0;
    }
    return epoll_pwait(epoll, events, most, timeout_ms, NULL);
}

/* The data is thrown away, so a sync is only counted. */
int fsync(int file) {
    char thread[16];
    (void)file;
    prctl(PR_GET_NAME, thread);
    /* That thread syncs once a second, and waits for it in real time. */
    if (strcmp(thread, "log-witness")) syncs++;
    return 0;
}

int fdatasync(int file) { return fsync(file); }

static void *serve(void *unused) {
    char request;
    while (read(STDIN_FILENO, &request, 1) == 1) {
        if (request == 't') {
            elapsed_us = (elapsed_us / STEP_US + 1) * STEP_US + STEP_OFFSET_US;
            for (int i = 0; i < SLEEPERS_MAX && alarms[i]; i++) eventfd_write(alarms[i], 1);
        }
        if (request == 'i') CALLGRIND_START_INSTRUMENTATION;
        if (request == 'z') CALLGRIND_ZERO_STATS;
        if (request == 'd') CALLGRIND_DUMP_STATS;
        dprintf(STDIN_FILENO, "%ld\n", (long)syncs);
    }
    /* instructions.py has ended. */
    raise(SIGKILL);
    return unused;
}

__attribute__((constructor)) static void start(void) {
    pthread_t thread;
    /* Valgrind's launchers load this library too. */
    if (RUNNING_ON_VALGRIND && pthread_create(&thread, NULL, serve, NULL)) abort();
}
