// detour DELAY_MS LOSS_PERCENT BYTES_PER_MS: a network device that gives packets back late (half to all of the delay, so out of order) or never.
// Unless BYTES_PER_MS is 0, packets also queue for a link of that speed, and are dropped if the queue is full.
// netem does the same, but kernels of containers and small virtual machines often lack it.
// Prints a line when the device is there. Ends with its input, and prints how many packets came.
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { HELD_MAX = 4096, QUEUE_MS = 200 };
static struct { long due, size; char bytes[1500]; } held[HELD_MAX + 1];

static long now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

int main(int count, char **words) {
  struct ifreq wanted = {.ifr_name = "detour", .ifr_flags = IFF_TUN | IFF_NO_PI};
  int device = open("/dev/net/tun", O_RDWR);
  if (count != 4 || ioctl(device, TUNSETIFF, &wanted)) return 1;
  long delay = atol(words[1]), loss = atol(words[2]), rate = atol(words[3]), came = 0, holding = 0;
  double free_at = 0;
  puts("");
  fflush(stdout);
  struct pollfd inputs[] = {{0, POLLIN}, {device, POLLIN}};
  while (poll(inputs, 2, holding ? 5 : -1) >= 0 && !inputs[0].revents) {
    if (inputs[1].revents && (held[holding].size = read(device, held[holding].bytes, 1500)) > 0) {
      came++;
      held[holding].due = now() + delay - rand() % (delay / 2 + 1);
      if (rate) {
        if (free_at < now()) free_at = now();
        if (free_at > now() + QUEUE_MS) goto deliver;
        held[holding].due = free_at += (double)held[holding].size / rate;
      }
      if (rand() % 100 >= loss && holding < HELD_MAX) holding++;
    }
  deliver:;
    long kept = 0;
    for (long i = 0, time = now(); i < holding; i++) {
      if (held[i].due <= time) (void)!write(device, held[i].bytes, held[i].size);
      else held[kept++] = held[i];
    }
    holding = kept;
  }
  printf("%ld", came);
}
