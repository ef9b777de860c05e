/* Preloaded into a node: counts the reads that miss the file cache, and makes each of them slower. The file $DISK_METER
 * holds the delay and the counters, and all nodes share it. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct { _Atomic uint64_t delay_us, reads, bytes; } *meter;

__attribute__((constructor)) static void start(void) {
    meter = mmap(NULL, sizeof *meter, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("DISK_METER"), O_RDWR), 0);
    if (meter == MAP_FAILED) abort();
}

/* The bytes that this thread has requested from a block device. */
static uint64_t disk_bytes(void) {
    struct rusage usage;
    getrusage(RUSAGE_THREAD, &usage);
    return 512 * (uint64_t)usage.ru_inblock;
}

static ssize_t metered(long call, long file, long first, long second, long third) {
    uint64_t before = disk_bytes();
    ssize_t result = syscall(call, file, first, second, third);
    int error = errno;
    uint64_t bytes = disk_bytes() - before;
    if (meter && bytes > 0) {
        meter->reads += 1;
        meter->bytes += bytes;
        if (meter->delay_us > 0) usleep(meter->delay_us);
    }
    errno = error;
    return result;
}

ssize_t pread(int file, void *into, size_t count, off_t at) { return metered(SYS_pread64, file, (long)into, count, at); }

ssize_t pread64(int file, void *into, size_t count, off64_t at) { return pread(file, into, count, at); }

/* RocksDB calls this during scans, whose later reads then find their data in the cache. */
ssize_t readahead(int file, off64_t at, size_t count) { return metered(SYS_readahead, file, at, count, 0); }
