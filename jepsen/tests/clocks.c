/* Preloaded into a node: its wall clock is ahead by as many seconds as the file $AHEAD has bytes. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    struct stat file;
    int failed = syscall(SYS_clock_gettime, clock, time);
    if (!failed && clock == CLOCK_REALTIME && stat(getenv("AHEAD"), &file) == 0) time->tv_sec += file.st_size;
    return failed;
}
