// Preloaded into each node of a chaos run: its own wall clock and its own disk.
// $CHAOS_MACHINE/dials holds the numbers below, which the harness changes while the node runs (nodes.rs).
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { LEAP_MS, JUMP_MS, DRIFT_PERCENT, DRIFT_SINCE_MS, SYNC_MS, SYNC_FAILS, FULL, HUNG, FREE_MIB, HITS, DIALS };
static int64_t at_rest[DIALS];
static volatile int64_t *dial = at_rest;
static int home, journal;

__attribute__((constructor)) static void begin(void) {
  prctl(PR_SET_PDEATHSIG, SIGKILL); // No node outlives the harness.
  home = open(getenv("CHAOS_MACHINE"), O_DIRECTORY | O_CLOEXEC);
  journal = openat(home, "journal", O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  dial = mmap(0, sizeof at_rest, PROT_READ | PROT_WRITE, MAP_SHARED, openat(home, "dials", O_RDWR | O_CLOEXEC), 0);
  if (journal < 0 || dial == MAP_FAILED) abort();
}

// Reads a dial, and tells the harness that the node has felt it. Twice, because the harness may be writing it.
static int64_t felt(int which) {
  int64_t value;
  do value = dial[which]; while (value != dial[which]);
  if (value) dial[HITS]++;
  return value;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  static int (*real)(clockid_t, struct timespec *);
  if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
  int failed = real(clock, time);
  if (failed || clock != CLOCK_REALTIME) return failed;
  int64_t ns = time->tv_sec * 1000000000LL + time->tv_nsec, percent = felt(DRIFT_PERCENT);
  ns += (ns - dial[DRIFT_SINCE_MS] * 1000000) / 100 * percent + (dial[LEAP_MS] + felt(JUMP_MS)) * 1000000;
  *time = (struct timespec){ns / 1000000000, ns % 1000000000};
  return 0;
}

// Only the data directory is on the disk that hangs.
static void wait_for_disk(int fd) {
  if (!dial[HUNG]) return;
  char link[32], path[PATH_MAX] = {0};
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, "/data-")) return;
  while (felt(HUNG)) usleep(50000);
}

ssize_t read(int fd, void *bytes, size_t count) { return wait_for_disk(fd), syscall(SYS_read, fd, bytes, count); }
ssize_t pread(int fd, void *bytes, size_t count, off_t at) { return wait_for_disk(fd), syscall(SYS_pread64, fd, bytes, count, at); }
ssize_t pread64(int fd, void *bytes, size_t count, off64_t at) { return pread(fd, bytes, count, at); }

static int is_full(int fd) {
  struct stat file;
  wait_for_disk(fd);
  if (!dial[FULL] || fd <= 2 || fstat(fd, &file) || !S_ISREG(file.st_mode) || !felt(FULL)) return 0;
  return errno = ENOSPC;
}

ssize_t write(int fd, const void *bytes, size_t count) { return is_full(fd) ? -1 : syscall(SYS_write, fd, bytes, count); }
ssize_t pwrite(int fd, const void *bytes, size_t count, off_t at) { return is_full(fd) ? -1 : syscall(SYS_pwrite64, fd, bytes, count, at); }
ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t at) { return pwrite(fd, bytes, count, at); }

int statvfs(const char *path, struct statvfs *disk) {
  static int (*real)(const char *, struct statvfs *);
  if (!real) real = dlsym(RTLD_NEXT, "statvfs");
  int failed = real(path, disk);
  int64_t free_mib = felt(FREE_MIB);
  if (!failed && free_mib) disk->f_bavail = (free_mib << 20) / disk->f_frsize;
  return failed;
}

// What a power cut leaves of a file is what the journal says, so the real disk is not waited for.
int fsync(int fd) {
  struct stat file;
  if (fstat(fd, &file)) return -1;
  wait_for_disk(fd);
  for (int waited = 0; waited < felt(SYNC_MS); waited += 10) usleep(10000);
  if (felt(SYNC_FAILS)) return errno = EIO, -1;
  if (!S_ISREG(file.st_mode)) return 0;
  // A second name keeps the number of the inode from being used again.
  char from[32], to[32];
  snprintf(from, sizeof from, "/proc/self/fd/%d", fd);
  snprintf(to, sizeof to, "%llu", (unsigned long long)file.st_ino);
  (void)!linkat(AT_FDCWD, from, home, to, AT_SYMLINK_FOLLOW);
  uint64_t synced[2] = {file.st_ino, file.st_size};
  return syscall(SYS_write, journal, synced, sizeof synced) == sizeof synced ? 0 : -1;
}

int fdatasync(int fd) { return fsync(fd); }
