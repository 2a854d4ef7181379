// A link with delay and loss between two TUN devices, for machines without `tc netem`.
// Usage: link DEVICE DEVICE DELAY_MS LOSS. Prints a line when the devices exist, and ends when standard input does.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#define MAX_PACKETS 16384

static struct packet {
  double due_ms;
  int target;
  ssize_t length;
  char bytes[1600];
} queue[MAX_PACKETS];
static unsigned head, tail;

static double now_ms(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1e3 + time.tv_nsec / 1e6;
}

static int open_device(const char *name) {
  struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
  strncpy(request.ifr_name, name, IFNAMSIZ - 1);
  int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  if (device >= 0 && ioctl(device, TUNSETIFF, &request) >= 0) return device;
  perror("/dev/net/tun");
  exit(1);
}

static void receive(int source, int target, double delay_ms, double loss) {
  while (tail - head < MAX_PACKETS) {
    struct packet *packet = &queue[tail % MAX_PACKETS];
    packet->length = read(source, packet->bytes, sizeof packet->bytes);
    if (packet->length <= 0) return;
    packet->due_ms = now_ms() + delay_ms;
    packet->target = target;
    if (drand48() >= loss) tail++;
  }
}

// Returns the milliseconds until the next packet is due.
static double send_due(void) {
  for (; head != tail; head++) {
    struct packet *packet = &queue[head % MAX_PACKETS];
    double wait_ms = packet->due_ms - now_ms();
    if (wait_ms > 0) return wait_ms;
    // A device that is down loses the packet, as a real one does.
    if (write(packet->target, packet->bytes, packet->length) < 0) continue;
  }
  return 999;
}

int main(int count, char **arguments) {
  if (count != 5) return 2;
  int devices[] = {open_device(arguments[1]), open_device(arguments[2])};
  srand48(getpid());
  puts("up");
  fflush(stdout);
  for (;;) {
    struct timespec wait = {.tv_nsec = send_due() * 1e6};
    struct pollfd sources[] = {{devices[0], POLLIN, 0}, {devices[1], POLLIN, 0}, {STDIN_FILENO, POLLIN, 0}};
    ppoll(sources, 3, &wait, NULL);
    if (sources[2].revents) return 0;
    for (int side = 0; side < 2; side++) receive(devices[side], devices[1 - side], atof(arguments[3]), atof(arguments[4]));
  }
}
