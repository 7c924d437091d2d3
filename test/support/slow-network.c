// A network with delay and loss, for kernels without netem.
//
//     slow-network PREFIX N
//
// Creates the TUN devices PREFIX1 to PREFIXN, prints "ready", and passes each IPv4 packet to the device that the last
// byte of its destination names. Each line on stdin, "FROM TO DELAY_MS LOSS_PERCENT", configures one direction. At the
// end of stdin the program exits, which removes the devices.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { HOSTS_MAX = 32, IP_HEADER_BYTES = 20, WAIT_MS_MAX = 500 };

typedef struct Packet {
  struct Packet *next;
  double due_ms;
  int size;
  char bytes[];
} Packet;

// One direction between two hosts, with its packets in order of arrival.
typedef struct {
  double delay_ms, loss_percent;
  Packet *head, *tail;
} Link;

static int hosts;
static Link links[HOSTS_MAX + 1][HOSTS_MAX + 1];
// Stdin, followed by the device of each host.
static struct pollfd inputs[HOSTS_MAX + 1] = {{STDIN_FILENO, POLLIN}};

static double now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1e3 + now.tv_nsec / 1e6;
}

static int is_host(int host) { return host >= 1 && host <= hosts; }

static void read_command(void) {
  char line[128];
  int from, to;
  double delay_ms, loss_percent;
  if (!fgets(line, sizeof line, stdin)) exit(0);
  if (sscanf(line, "%d %d %lf %lf", &from, &to, &delay_ms, &loss_percent) != 4 || !is_host(from) || !is_host(to)) {
    fprintf(stderr, "invalid command: %s", line);
    exit(2);
  }
  links[from][to].delay_ms = delay_ms;
  links[from][to].loss_percent = loss_percent;
}

static void receive(int from) {
  static unsigned char bytes[65536];
  for (int size; (size = read(inputs[from].fd, bytes, sizeof bytes)) >= IP_HEADER_BYTES;) {
    int to = bytes[IP_HEADER_BYTES - 1];
    if (bytes[0] >> 4 != 4 || !is_host(to)) continue;
    Link *link = &links[from][to];
    if (drand48() * 100 < link->loss_percent) continue;
    Packet *packet = malloc(sizeof *packet + size);
    *packet = (Packet){NULL, now_ms() + link->delay_ms, size};
    memcpy(packet->bytes, bytes, size);
    *(link->head ? &link->tail->next : &link->head) = packet;
    link->tail = packet;
  }
}

// Delivers the packets that are due. Returns the time until the next one is, in ms.
static double deliver(Link *link, int to) {
  for (Packet *packet; (packet = link->head);) {
    double left_ms = packet->due_ms - now_ms();
    if (left_ms > 0) return left_ms;
    (void)!write(inputs[to].fd, packet->bytes, packet->size);
    link->head = packet->next;
    free(packet);
  }
  return WAIT_MS_MAX;
}

int main(int argc, char **argv) {
  hosts = argc == 3 ? atoi(argv[2]) : 0;
  if (hosts < 1 || hosts > HOSTS_MAX) {
    fprintf(stderr, "usage: slow-network PREFIX N, with N from 1 to %d\n", HOSTS_MAX);
    return 2;
  }
  for (int host = 1; host <= hosts; host++) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, IFNAMSIZ, "%s%d", argv[1], host);
    inputs[host] = (struct pollfd){open("/dev/net/tun", O_RDWR | O_NONBLOCK), POLLIN};
    if (inputs[host].fd < 0 || ioctl(inputs[host].fd, TUNSETIFF, &request)) {
      perror("cannot create a TUN device");
      return 1;
    }
  }
  // A buffer would hide further commands from ppoll.
  setbuf(stdin, NULL);
  puts("ready");
  fflush(stdout);
  for (;;) {
    if (inputs[0].revents) read_command();
    double wait_ms = WAIT_MS_MAX;
    for (int from = 1; from <= hosts; from++) {
      if (inputs[from].revents) receive(from);
      for (int to = 1; to <= hosts; to++) {
        double left_ms = deliver(&links[from][to], to);
        if (left_ms < wait_ms) wait_ms = left_ms;
      }
    }
    ppoll(inputs, hosts + 1, &(struct timespec){0, wait_ms * 1e6}, NULL);
  }
}
