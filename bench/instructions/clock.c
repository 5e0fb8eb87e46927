// A preloaded library that lets another process control a node's clock, and hold its event loop. See clock.py.
//
// VIRTUAL_CLOCK_FILE names a file that contains `struct control`. VIRTUAL_CLOCK_FIFO names a FIFO, which gets a
// byte after each change. A node that waits executes no instructions, however long that takes in real time.
#define _GNU_SOURCE
#include <fcntl.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile struct control { int64_t monotonic_ns, unix_offset_ns, is_held; } *control;
static int changes;

[[gnu::constructor]] static void attach() {
  int file = open(getenv("VIRTUAL_CLOCK_FILE"), O_RDONLY);
  control = mmap(nullptr, sizeof *control, PROT_READ, MAP_SHARED, file, 0);
  changes = open(getenv("VIRTUAL_CLOCK_FIFO"), O_RDWR | O_NONBLOCK | O_CLOEXEC);
  if (control == MAP_FAILED || changes < 0) { perror("virtual clock"); exit(1); }
  close(file);
}

int clock_gettime(clockid_t id, struct timespec *time) {
  bool is_cpu_time = id < 0 || id == CLOCK_PROCESS_CPUTIME_ID || id == CLOCK_THREAD_CPUTIME_ID;
  if (is_cpu_time || !control) return syscall(SYS_clock_gettime, id, time); // another constructor may run first
  bool is_unix_time = id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE;
  int64_t ns = control->monotonic_ns + (is_unix_time ? control->unix_offset_ns : 0);
  *time = (struct timespec){.tv_sec = ns / 1'000'000'000, .tv_nsec = ns % 1'000'000'000};
  return 0;
}

// libuv waits here. The timeout is in virtual time.
int epoll_pwait(int poller, struct epoll_event *events, int capacity, int timeout_ms, const sigset_t *) {
  int64_t deadline_ns = timeout_ms < 0 ? INT64_MAX : control->monotonic_ns + timeout_ms * INT64_C(1'000'000);
  while (true) {
    bool is_held = control->is_held;
    if (!is_held) {
      int count = epoll_wait(poller, events, capacity, 0);
      if (count || control->monotonic_ns >= deadline_ns) return count;
    }
    struct pollfd awaited[] = {{.fd = changes, .events = POLLIN}, {.fd = poller, .events = POLLIN}};
    char bytes[256];
    if (poll(awaited, is_held ? 1 : 2, -1) < 0) return -1;
    if (awaited[0].revents && read(changes, bytes, sizeof bytes) < 0) return -1;
  }
}
