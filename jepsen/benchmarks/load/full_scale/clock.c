/* Preloaded into a node: its wall clock and its uptime are ahead by the seconds in the file $CLOCK_AHEAD. Both move
 * together, so the node sees time pass and corrects nothing. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*real)(clockid_t, struct timespec *);
static const volatile int64_t *ahead;

__attribute__((constructor)) static void start(void) {
    ahead = mmap(NULL, sizeof *ahead, PROT_READ, MAP_SHARED, open(getenv("CLOCK_AHEAD"), O_RDONLY), 0);
    if (ahead == MAP_FAILED) abort();
    real = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* The allocator can read the clock before constructors run. */
    if (!real) return syscall(SYS_clock_gettime, clock, time);
    int failed = real(clock, time);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_BOOTTIME)) time->tv_sec += *ahead;
    return failed;
}
