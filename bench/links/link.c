// A link with delay and loss between two TUN devices, for machines without `tc netem`.
// Usage: link DEVICE DEVICE DELAY_MS LOSS [MBIT_PER_S QUEUE_MS]. Prints a line when the devices exist, and ends when standard input does.
// With a rate, each direction is a bottleneck with a drop-tail queue, as at a router.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <math.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#define MAX_PACKETS 16384

struct conditions {
  double delay_ms, loss, bytes_per_ms, queue_ms;
};

struct packet {
  double due_ms;
  ssize_t length;
  char bytes[1600];
};

static struct direction {
  int source, target;
  // When the bottleneck will have sent all packets that it has accepted.
  double idle_at_ms;
  unsigned head, tail;
  struct packet queue[MAX_PACKETS];
} directions[2];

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

static void receive(struct direction *direction, const struct conditions *link) {
  while (direction->tail - direction->head < MAX_PACKETS) {
    struct packet *packet = &direction->queue[direction->tail % MAX_PACKETS];
    packet->length = read(direction->source, packet->bytes, sizeof packet->bytes);
    if (packet->length <= 0) return;
    double now = now_ms();
    if (direction->idle_at_ms < now) direction->idle_at_ms = now;
    if (direction->idle_at_ms - now > link->queue_ms || drand48() < link->loss) continue;
    direction->idle_at_ms += packet->length / link->bytes_per_ms;
    packet->due_ms = direction->idle_at_ms + link->delay_ms;
    direction->tail++;
  }
}

// Returns the milliseconds until the next packet is due.
static double send_due(struct direction *direction) {
  for (; direction->head != direction->tail; direction->head++) {
    struct packet *packet = &direction->queue[direction->head % MAX_PACKETS];
    double wait_ms = packet->due_ms - now_ms();
    if (wait_ms > 0) return wait_ms;
    // A device that is down loses the packet, as a real one does.
    if (write(direction->target, packet->bytes, packet->length) < 0) continue;
  }
  return 999;
}

int main(int count, char **arguments) {
  if (count != 5 && count != 7) return 2;
  struct conditions link = {atof(arguments[3]), atof(arguments[4]), INFINITY, INFINITY};
  if (count == 7) {
    link.bytes_per_ms = atof(arguments[5]) * 125;
    link.queue_ms = atof(arguments[6]);
  }
  int devices[] = {open_device(arguments[1]), open_device(arguments[2])};
  for (int side = 0; side < 2; side++) {
    directions[side].source = devices[side];
    directions[side].target = devices[1 - side];
  }
  srand48(getpid());
  puts("up");
  fflush(stdout);
  for (;;) {
    double first_ms = send_due(&directions[0]), second_ms = send_due(&directions[1]);
    struct timespec wait = {.tv_nsec = (first_ms < second_ms ? first_ms : second_ms) * 1e6};
    struct pollfd sources[] = {{devices[0], POLLIN, 0}, {devices[1], POLLIN, 0}, {STDIN_FILENO, POLLIN, 0}};
    ppoll(sources, 3, &wait, NULL);
    if (sources[2].revents) return 0;
    for (int side = 0; side < 2; side++) receive(&directions[side], &link);
  }
}
