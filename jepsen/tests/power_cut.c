// Preloaded into the nodes of power_cut.rs: after each sync of a file, adds "inode length" to $SYNCED/journal.
// No sync ends while $SYNCED/stall-PID is there.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int noted(long call, int fd) {
  struct stat before;
  if (fstat(fd, &before) != 0) return -1;
  char text[64], path[PATH_MAX];
  snprintf(path, sizeof path, "%s/stall-%d", getenv("SYNCED"), getpid());
  while (access(path, F_OK) == 0) sleep(1);
  if (syscall(call, fd) != 0) return -1;
  if (!S_ISREG(before.st_mode) || before.st_nlink == 0) return 0;
  unsigned long long inode = before.st_ino, length = before.st_size;
  // A second name keeps the number of the inode from being used again. It fails when it is there already.
  snprintf(text, sizeof text, "/proc/self/fd/%d", fd);
  snprintf(path, sizeof path, "%s/%llu", getenv("SYNCED"), inode);
  (void)!linkat(AT_FDCWD, text, AT_FDCWD, path, AT_SYMLINK_FOLLOW);
  snprintf(path, sizeof path, "%s/journal", getenv("SYNCED"));
  int journal = open(path, O_WRONLY | O_CREAT | O_APPEND, 0600);
  // 64 bytes: no line lies across two pages, where a kill could tear it.
  if (dprintf(journal, "%031llu %031llu\n", inode, length) < 0) abort();
  return close(journal);
}

int fsync(int fd) { return noted(SYS_fsync, fd); }
int fdatasync(int fd) { return noted(SYS_fdatasync, fd); }
