// replay: a closed-loop load generator for any sequence of commands, with one thread and one epoll loop.
// It checks every reply, and exits with status 1 at the first unexpected one. replay.py builds and runs it.
//
// usage: replay PORT CONNECTIONS DEPTH SECONDS CYCLES SETUP_STEPS RECONNECT [PID...] < STEPS
//
// Each connection to 127.0.0.1:PORT runs the first SETUP_STEPS steps once. The other steps are a cycle, which it repeats
// until SECONDS have passed and CYCLES have started. A connection sends each step DEPTH times in one write, for as many cycles.
// The output is the number of cycles, the seconds until the last ended, and the CPU seconds of each PID during that time.
//
// STEPS is a sequence of records: a letter, a length, a colon, and that many bytes. The letters are:
//   T           bytes to send
//   I, C, N, V  send the cycle's ID, the connection's ID, the time, or the remembered number (as a bulk string)
//   R           the pattern for one reply
//   E           the end of a step; unless its bytes are 0, the number of keys that this SCAN step must find
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <ctype.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "../clients/resp.h"

enum { RECORDS_MAX = 1 << 14, STEPS_MAX = 64, BUFFER_BYTES = 1 << 21, SILENCE_MS_MAX = 30000 };
typedef struct { char kind, *bytes; int length; } record;
typedef struct { uint64_t id, number; } cycle;
typedef struct {
  int fd, step, filled;
  record *patterns, *awaited; // the patterns of the step's replies, and of the next one
  cycle *cycles, *replying;   // the concurrent cycles, and the one that gets the next reply
  uint64_t id, scanned;
  char *in;
} conn;

static record records[RECORDS_MAX], *steps[STEPS_MAX];
static int step_count, setup_steps, port, depth, reconnect, poller, active;
static uint64_t serial, cycles, cycles_min, deadline;

[[noreturn]] static void fail(const char *what) { fprintf(stderr, "%s\n", what); exit(1); }
static void check(bool succeeded, const char *what) { if (!succeeded) { perror(what); exit(1); } }

static void read_steps() {
  steps[0] = records;
  for (record *r = records; scanf("%c%d:", &r->kind, &r->length) == 2; r++) {
    r->bytes = calloc(r->length + 1, 1);
    if (fread(r->bytes, 1, r->length, stdin) != (size_t)r->length) fail("the steps are truncated");
    if (r->kind == 'E') steps[++step_count] = r + 1;
    if (r + 1 == records + RECORDS_MAX || step_count + 1 == STEPS_MAX) fail("the steps are too long");
  }
  if (step_count <= setup_steps) fail("the cycle has no steps");
}

// Returns 48 bits that look random. They differ from those of earlier runs, whose replies the server may have cached.
static uint64_t new_id() { return ++serial * 0x9e3779b97f4a7c15ull & 0xffffffffffff; }

static void open_connection(conn *c) {
  struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
  c->fd = socket(AF_INET, SOCK_STREAM, 0);
  check(!connect(c->fd, (void *)&to, sizeof to), "connect");
  setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
  check(!epoll_ctl(poller, EPOLL_CTL_ADD, c->fd, &(struct epoll_event){.events = EPOLLIN, .data.ptr = c}), "epoll_ctl");
}

static char out[BUFFER_BYTES];

// Appends the current step of one cycle to `out`, and returns the new end.
static char *append_step(char *end, conn *c, const cycle *y) {
  record *r = steps[c->step];
  for (; r->kind != 'R'; r++) {
    if (end + r->length + 64 > out + BUFFER_BYTES) fail("a step is too large");
    if (r->kind == 'T') end = mempcpy(end, r->bytes, r->length);
    else if (r->kind == 'V') end += sprintf(end, "$%d\r\n%lu\r\n", snprintf(nullptr, 0, "%lu", y->number), y->number);
    else if (r->kind == 'N') {
      struct timespec t; clock_gettime(CLOCK_REALTIME, &t);
      end += sprintf(end, "%013ld", t.tv_sec * 1000 + t.tv_nsec / 1000000);
    } else end += sprintf(end, "%012lx", r->kind == 'I' ? y->id : c->id);
  }
  c->awaited = c->patterns = r;
  return end;
}

static void send_step(conn *c) {
  char *end = out;
  for (cycle *y = c->replying = c->cycles; y < c->cycles + depth; y++) end = append_step(end, c, y);
  check(send(c->fd, out, end - out, MSG_NOSIGNAL) == end - out, "send"); // blocks only for a large value
}

static void start_cycle(conn *c) {
  if (cycles >= cycles_min && now_ns() >= deadline) { active--; return; }
  if (reconnect) { close(c->fd); open_connection(c); }
  for (cycle *y = c->cycles; y < c->cycles + depth; y++) y->id = new_id();
  cycles += depth; c->step = setup_steps;
  send_step(c);
}

// Returns the end of the match, or nullptr. The pattern is a prefix of the reply, in which ~ skips any bytes.
static const char *match(const char *pattern, const char *reply, const char *end) {
  for (bool is_first = true;; is_first = false) {
    size_t length = strcspn(pattern, "~");
    const char *found = memmem(reply, is_first && reply + length < end ? length : end - reply, pattern, length);
    if (!found) return nullptr;
    reply = found + length;
    if (!pattern[length]) return reply;
    pattern += length + 1;
  }
}

static void on_reply(conn *c, const char *reply, int length) {
  if (!c->awaited || c->awaited->kind != 'R') fail("the server sent a reply without a command");
  const char *rest = *reply == '-' ? nullptr : match(c->awaited->bytes, reply, reply + length);
  if (!rest) {
    fprintf(stderr, "expected %s but got %.*s\n", c->awaited->bytes, length < 200 ? length : 200, reply);
    exit(1);
  }
  char *after_number = nullptr;
  if (rest < reply + length && isdigit(*rest)) c->replying->number = strtoull(rest, &after_number, 10);
  if ((++c->awaited)->kind == 'R') return;
  if (c->replying < c->cycles + depth - 1) { c->replying++; c->awaited = c->patterns; return; }
  uint64_t keys = atol(c->awaited->bytes);
  if (keys) {
    if (!after_number) fail("a reply to SCAN has no cursor");
    c->scanned += atol(after_number + strlen("\r\n*"));
    if (c->replying->number) { send_step(c); return; }
    if (c->scanned < keys) fail("SCAN missed keys");
    c->scanned = 0;
  }
  if (++c->step == setup_steps) active--;
  else if (c->step == step_count) start_cycle(c);
  else send_step(c);
}

static void serve_until_idle() {
  while (active) {
    struct epoll_event events[256];
    int count = epoll_wait(poller, events, 256, SILENCE_MS_MAX);
    if (!count) fail("the server stopped replying");
    for (int i = 0; i < count; i++) {
      conn *c = events[i].data.ptr;
      if (c->filled == BUFFER_BYTES) fail("a reply is too large");
      ssize_t got = read(c->fd, c->in + c->filled, BUFFER_BYTES - c->filled);
      check(got >= 0, "read");
      if (!got) fail("the server closed a connection");
      char *next = c->in, *end = c->in + c->filled + got;
      for (int length; next < end && (length = reply_len(next, end)); next += length) on_reply(c, next, length);
      c->filled = end - next;
      if (next != c->in) memmove(c->in, next, c->filled);
    }
  }
}

static double cpu_s(const char *pid) {
  clockid_t clock; struct timespec t;
  if (clock_getcpuclockid(atoi(pid), &clock) || clock_gettime(clock, &t)) fail("a server has exited");
  return t.tv_sec + t.tv_nsec / 1e9;
}

int main(int argc, char **argv) {
  enum { FIRST_PID = 8 };
  if (argc < FIRST_PID) fail("usage: replay PORT CONNECTIONS DEPTH SECONDS CYCLES SETUP_STEPS RECONNECT [PID...] < STEPS");
  int count = atoi(argv[2]);
  port = atoi(argv[1]); depth = atoi(argv[3]); cycles_min = atol(argv[5]); setup_steps = atoi(argv[6]); reconnect = atoi(argv[7]);
  read_steps();
  serial = now_ns() / 100; poller = epoll_create1(0);
  conn *all = calloc(count, sizeof *all);
  for (conn *c = all; c < all + count; c++) {
    c->id = new_id(); c->in = malloc(BUFFER_BYTES); c->cycles = calloc(depth, sizeof(cycle));
    open_connection(c);
    if (setup_steps) { active++; send_step(c); }
  }
  serve_until_idle();
  double start_cpu_s[argc];
  for (int i = FIRST_PID; i < argc; i++) start_cpu_s[i] = cpu_s(argv[i]);
  uint64_t start = now_ns();
  deadline = start + atof(argv[4]) * 1e9; active = count;
  for (conn *c = all; c < all + count; c++) start_cycle(c);
  serve_until_idle();
  printf("%lu %.6f", cycles, (now_ns() - start) / 1e9);
  for (int i = FIRST_PID; i < argc; i++) printf(" %.6f", cpu_s(argv[i]) - start_cpu_s[i]);
  printf("\n");
}
