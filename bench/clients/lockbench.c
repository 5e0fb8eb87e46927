// lockbench: a load generator for RESP servers, with one thread and one epoll loop.
//
// Each of the -c connections keeps -P cycles in flight. A cycle acquires and releases a uniquely named lock,
// with commands that depend on the mode (-m):
//   resplock   LOCK.ACQUIRE key owner TTL 30000, then LOCK.RELEASE key owner
//   client     What the official clients send, in RESP3: LOCK.ACQUIRE key owner TTL 30000 REQUEST id, then
//              LOCK.RELEASE key owner VERSION token; each cycle has a unique owner and ID
//   redis      SET key owner NX PX 30000, then DEL key
//   script     SET key owner NX PX 30000, then EVALSHA of the -S script; each cycle has a unique owner
//   hash       EVALSHA of the -T script, EVALSHA of the -S script, then DEL of that script's third key.
//              This imitates Redisson, whose lock is a hash with the holder as its field.
// With -r RATE, the loop is open instead: cycles arrive at random (Poisson) times, RATE per second, and each takes the
// connection that has been idle longest. Latency counts from the arrival, so it includes any wait for a connection.
// The output is an empty line once all connections are open, and then one line of JSON with cycles per second and
// latency percentiles for acquires and whole cycles.
// all_cycles includes the warm-up, so the server's CPU time for the whole run can be divided by it.
// longest_gap_us is the longest time without a reply on any connection, excluding the warm-up.
//
// build:  gcc -std=c23 -O2 -o lockbench lockbench.c -lm [-DWITH_TLS -lssl -lcrypto]      (bench.clients.lockbench does this automatically)
// usage:  lockbench -p 7379 -c 64 -P 1 -d 4 -w 1 -m resplock [-h 127.0.0.1] [-k PREFIX] [-s] [-S SCRIPT] [-T SCRIPT]
//         -s: all cycles contend for the same 8 locks. Rejected acquires count as refusals, not errors.
//         -p can be repeated, to spread the connections over several nodes.
//         -x PORT: that node may crash. Its connections are then dropped, and any that another node closes are reopened.
//         -t CA_FILE: use TLS. -u USER -a PASSWORD: log in.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <math.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>
#ifdef WITH_TLS
#include <openssl/ssl.h>
#endif

#include "resp.h"

enum { BUCKETS = 4096, READ_MAX = 1 << 16, DEPTH_MAX = 1024, PORTS_MAX = 16 };
// One lock cycle. `releasing` is 0 during the acquire, 1 during the release, and 2 during the final DEL (hash mode).
typedef struct { uint64_t started, acquired; int releasing; char key[64], owner[40]; } cycle;
typedef struct {
  int fd, port;
  void *tls; // the SSL object, in a build with TLS
  cycle *ring; // the cycles in flight, in reply order
  int head, count;
  char in[READ_MAX]; int in_len;
  char *out; int out_len, out_cap;
} conn;

static const char *host = "127.0.0.1", *mode = "resplock", *prefix = "bench", *script, *take_script, *ca_file, *user, *password;
static char sha[41], take_sha[41];
static int ports[PORTS_MAX] = {7379}, port_count, is_client, conns = 1, depth = 1, shared_names = 0, crashing_port, ep;
static double seconds = 4, warmup = 1, rate;
// For -r: a ring of the idle connections, and the time of the first arrival that has not been sent.
static conn **idle; static int idle_head, idle_count, arrival_timer; static uint64_t next_arrival;
static uint64_t cycles, all_cycles, refusals, errors, serial, longest_gap, histo[2][BUCKETS];
static bool measuring; static char last_error[128];

[[noreturn]] static void fail(const char *what) { fprintf(stderr, "lockbench: %s\n", what); exit(1); }

#ifdef WITH_TLS
static void start_tls(conn *c) {
  static SSL_CTX *context;
  if (!context) {
    context = SSL_CTX_new(TLS_client_method());
    if (!ca_file || !SSL_CTX_load_verify_locations(context, ca_file, nullptr)) fail("-t must name a CA certificate");
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, nullptr);
    SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_read_ahead(context, 1); // one system call per record instead of two
  }
  SSL_free(c->tls); c->tls = SSL_new(context);
  if (!SSL_set_fd(c->tls, c->fd) || SSL_connect(c->tls) != 1) fail("the TLS handshake failed");
}
static ssize_t transmit(conn *c) { return SSL_write(c->tls, c->out, c->out_len); }
// Reads all records that OpenSSL has read ahead, because epoll does not report them.
static ssize_t receive(conn *c) {
  int total = 0, n;
  do {
    n = SSL_read(c->tls, c->in + c->in_len + total, READ_MAX - c->in_len - total);
    if (n > 0) total += n;
  } while (n > 0 && SSL_has_pending(c->tls));
  return total ? total : n;
}
#else
static void start_tls(conn *c) { if (ca_file) fail("-t needs a build with -DWITH_TLS"); }
static ssize_t transmit(conn *c) { return write(c->fd, c->out, c->out_len); }
static ssize_t receive(conn *c) { return read(c->fd, c->in + c->in_len, READ_MAX - c->in_len); }
#endif

// Returns the histogram bucket of a latency. Buckets are log-linear, 64 per power of two, with under 2% error.
static int bucket(uint64_t ns) {
  uint64_t us16 = ns / 63; int octave = 0;
  while (us16 >= 128) { us16 >>= 1; octave++; }
  int b = octave * 64 + (int)us16; return b < BUCKETS ? b : BUCKETS - 1;
}
static double bucket_us(int b) {
  int octave = b < 128 ? 0 : (b - 64) / 64; uint64_t base = b - octave * 64;
  return (double)(base << octave) * 63 / 1000.0;
}
static double percentile(uint64_t *h, double q) {
  uint64_t n = 0, seen = 0;
  for (int i = 0; i < BUCKETS; i++) n += h[i];
  for (int i = 0; i < BUCKETS; i++) if ((seen += h[i]) > q * n) return bucket_us(i);
  return 0;
}
static void put(conn *c, const char *s, int n) {
  if (c->out_len + n > c->out_cap) c->out = realloc(c->out, c->out_cap = (c->out_len + n) * 2);
  memcpy(c->out + c->out_len, s, n); c->out_len += n;
}
static void command(conn *c, int argc, const char **argv) {
  char head[32]; put(c, head, sprintf(head, "*%d\r\n", argc));
  for (int i = 0; i < argc; i++) {
    put(c, head, sprintf(head, "$%zu\r\n", strlen(argv[i])));
    put(c, argv[i], strlen(argv[i])); put(c, "\r\n", 2);
  }
}
static void send_acquire(conn *c, cycle *y) {
  if (shared_names) sprintf(y->key, "%s:%d", prefix, (int)(serial++ % 8));
  else sprintf(y->key, "%s:%llu", prefix, (unsigned long long)serial++);
  y->releasing = 0; y->started = now_ns(); sprintf(y->owner, "owner-%d", c->fd);
  if (take_script) {
    command(c, 6, (const char *[]){"EVALSHA", take_sha, "1", y->key, "30000", y->owner});
    return;
  }
  if (is_client) {
    // The time makes the IDs differ from those of earlier runs, whose replies the server has cached.
    sprintf(y->owner, "%016llx%08x", (unsigned long long)y->started * 0x9e3779b97f4a7c15ull, (unsigned)serial);
    command(c, 7, (const char *[]){"LOCK.ACQUIRE", y->key, y->owner, "TTL", "30000", "REQUEST", y->owner});
    return;
  }
  if (script) sprintf(y->owner, "%032llx", (unsigned long long)serial * 0x9e3779b97f4a7c15ull); // unique per cycle
  if (strcmp(mode, "resplock")) command(c, 6, (const char *[]){"SET", y->key, y->owner, "NX", "PX", "30000"});
  else command(c, 5, (const char *[]){"LOCK.ACQUIRE", y->key, y->owner, "TTL", "30000"});
}
static void send_release(conn *c, cycle *y, const char *grant, int grant_len) {
  y->releasing = 1; y->acquired = now_ns();
  if (is_client) {
    const char *field = memmem(grant, grant_len, "version\r\n:", 10);
    if (!field) fail("a grant has no fencing token");
    char token[24]; sprintf(token, "%lld", atoll(field + 10));
    command(c, 5, (const char *[]){"LOCK.RELEASE", y->key, y->owner, "VERSION", token});
    return;
  }
  if (take_script) {
    char channel[80], latch[80]; sprintf(channel, "%s:channel", y->key); sprintf(latch, "%s:latch", y->key);
    command(c, 11, (const char *[]){"EVALSHA", sha, "3", y->key, channel, latch, "0", "30000", y->owner, "PUBLISH", "13500"});
    return;
  }
  if (script) command(c, 5, (const char *[]){"EVALSHA", sha, "1", y->key, y->owner});
  else if (!strcmp(mode, "redis")) command(c, 2, (const char *[]){"DEL", y->key});
  else command(c, 3, (const char *[]){"LOCK.RELEASE", y->key, y->owner});
}
static void on_reply(conn *c, const char *p, int n) {
  cycle y = c->ring[c->head]; c->head = (c->head + 1) % depth; c->count--;
  int failed = *p == '-', refused = !failed && !y.releasing && !take_script && (p[1] == '-' || *p == '_' || memmem(p, n, "held", 4));
  if (failed) { errors++; snprintf(last_error, sizeof last_error, "%.*s", n > 100 ? 100 : n - 2, p);
    for (char *q = last_error; *q; q++) if (*q == '"' || *q == '\\' || (unsigned char)*q < ' ') *q = '?'; }
  cycle *next = &c->ring[(c->head + c->count++) % depth];
  *next = y;
  if (take_script && !y.releasing && !failed) refused = *p == ':'; // an integer reply is the current holder's TTL
  if (!y.releasing && !failed && !refused) { send_release(c, next, p, n); return; }
  if (take_script && y.releasing == 1 && !failed) {
    char latch[80]; sprintf(latch, "%s:latch", y.key);
    next->releasing = 2; command(c, 2, (const char *[]){"DEL", latch}); return;
  }
  if (refused && measuring) refusals++;
  if (y.releasing && !failed) all_cycles++;
  if (y.releasing && measuring && !failed) {
    cycles++; histo[0][bucket(y.acquired - y.started)]++; histo[1][bucket(now_ns() - y.started)]++;
  }
  if (rate) { c->count--; idle[(idle_head + idle_count++) % conns] = c; }
  else send_acquire(c, next);
}
static void flush(conn *c) {
  while (c->out_len) {
    ssize_t n = transmit(c);
    if (n <= 0) { if (errno == EAGAIN || crashing_port) return; perror("write"); exit(1); } // with -x, the next read notices
    memmove(c->out, c->out + n, c->out_len -= n);
  }
}
// Starts the cycles that have arrived, and sets the timer for the next one.
static void start_arrivals() {
  static uint64_t timer_due;
  while (idle_count && next_arrival <= now_ns()) {
    conn *c = idle[idle_head]; idle_head = (idle_head + 1) % conns; idle_count--;
    send_acquire(c, c->ring); c->ring->started = next_arrival; c->count = 1; flush(c);
    next_arrival += -log(1 - drand48()) / rate * 1e9;
  }
  if (!idle_count || timer_due == next_arrival) return; // without an idle connection, only a reply helps
  timer_due = next_arrival;
  struct itimerspec due = {.it_value = {timer_due / 1000000000, timer_due % 1000000000}};
  if (timerfd_settime(arrival_timer, TFD_TIMER_ABSTIME, &due, nullptr)) fail("cannot set the arrival timer");
}
// Sends a command on a blocking connection, and returns its reply. Exits after an error reply.
static const char *call(conn *c, int argc, const char **argv) {
  command(c, argc, argv); flush(c);
  do {
    ssize_t got = receive(c);
    if (got <= 0) fail("the server closed a new connection");
    c->in_len += got;
  } while (!reply_len(c->in, c->in + c->in_len));
  if (*c->in == '-') { fprintf(stderr, "lockbench: %s failed: %.*s", argv[0], c->in_len, c->in); exit(1); }
  c->in_len = 0; return c->in;
}
static void load_script(conn *c, const char *source, char *sha) {
  if (source) memcpy(sha, call(c, 3, (const char *[]){"SCRIPT", "LOAD", source}) + strlen("$40\r\n"), 40);
}
static void open_connection(conn *c) {
  struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(c->port)}; inet_pton(AF_INET, host, &to.sin_addr);
  c->fd = socket(AF_INET, SOCK_STREAM, 0);
  if (connect(c->fd, (void *)&to, sizeof to)) { perror("connect"); exit(1); }
  setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
  start_tls(c);
  if (user && password) call(c, 3, (const char *[]){"AUTH", user, password});
  if (is_client) call(c, 4, (const char *[]){"HELLO", "3", "SETNAME", "lockbench"});
}
static void start_cycles(conn *c) {
  fcntl(c->fd, F_SETFL, O_NONBLOCK);
  epoll_ctl(ep, EPOLL_CTL_ADD, c->fd, &(struct epoll_event){.events = EPOLLIN, .data.ptr = c});
  if (rate) idle[idle_count++] = c;
  else while (c->count < depth) send_acquire(c, &c->ring[c->count++]);
  flush(c);
}
// For -x: handles the end of a connection. The other connections wait for the new handshake.
static void reopen(conn *c) {
  close(c->fd); c->head = c->count = c->in_len = c->out_len = 0;
  if (c->port != crashing_port) { open_connection(c); start_cycles(c); }
}
int main(int argc, char **argv) {
  for (int o; (o = getopt(argc, argv, "h:p:c:P:d:w:m:k:sS:T:t:u:a:r:x:")) != -1;) switch (o) {
    case 'h': host = optarg; break; case 'p': if (port_count == PORTS_MAX) fail("too many ports"); ports[port_count++] = atoi(optarg); break;
    case 't': ca_file = optarg; break; case 'u': user = optarg; break; case 'a': password = optarg; break;
    case 'c': conns = atoi(optarg); break; case 'P': depth = atoi(optarg); break;
    case 'd': seconds = atof(optarg); break; case 'w': warmup = atof(optarg); break; case 'r': rate = atof(optarg); break;
    case 'm': mode = optarg; break; case 'k': prefix = optarg; break; case 's': shared_names = 1; break; case 'S': script = optarg; break; case 'T': take_script = optarg; break;
    case 'x': crashing_port = atoi(optarg); signal(SIGPIPE, SIG_IGN); break;
    default: return 2;
  }
  if (depth < 1 || depth > DEPTH_MAX || conns < 1) { fprintf(stderr, "lockbench: bad -c or -P\n"); return 2; }
  if (rate < 0 || (rate && (depth > 1 || crashing_port))) fail("-r must be positive, needs -P 1, and excludes -x");
  idle = calloc(conns, sizeof *idle);
  ep = epoll_create1(0); conn *all = calloc(conns, sizeof *all);
  is_client = !strcmp(mode, "client");
  for (int i = 0; i < conns; i++) { all[i].port = ports[port_count ? i % port_count : 0]; open_connection(&all[i]); }
  load_script(all, script, sha); load_script(all, take_script, take_sha);
  puts(""); fflush(stdout);
  for (int i = 0; i < conns; i++) { all[i].ring = calloc(depth, sizeof(cycle)); start_cycles(&all[i]); }
  uint64_t t0 = now_ns(), from = 0, last = 0, until = t0 + (warmup + seconds) * 1e9;
  if (rate) {
    srand48(next_arrival = t0); arrival_timer = timerfd_create(CLOCK_MONOTONIC, 0);
    epoll_ctl(ep, EPOLL_CTL_ADD, arrival_timer, &(struct epoll_event){.events = EPOLLIN | EPOLLET}); // so it needs no read
  }
  while (now_ns() < until) {
    if (rate) start_arrivals();
    if (!measuring && now_ns() - t0 > warmup * 1e9) { measuring = true; last = from = now_ns(); }
    struct epoll_event ev[256]; int n = epoll_wait(ep, ev, 256, 50);
    if (n && measuring && (n > 1 || ev[0].data.ptr)) {
      uint64_t now = now_ns();
      if (now - last > longest_gap) longest_gap = now - last;
      last = now;
    }
    for (int i = 0; i < n; i++) {
      conn *c = ev[i].data.ptr;
      if (!c) continue; // the arrival timer
      errno = 0;
      ssize_t got = receive(c);
      if (got <= 0 && errno != EAGAIN && crashing_port) { reopen(c); continue; }
      if (got == 0) { fprintf(stderr, "lockbench: the server closed a connection: %s\n", last_error); return 1; }
      if (got < 0) { if (errno == EAGAIN) continue; perror("read"); return 1; }
      c->in_len += got; int used = 0, k;
      while (used < c->in_len && (k = reply_len(c->in + used, c->in + c->in_len))) { on_reply(c, c->in + used, k); used += k; }
      memmove(c->in, c->in + used, c->in_len -= used); flush(c);
    }
  }
  double took = (now_ns() - from) / 1e9; struct rusage u; getrusage(RUSAGE_SELF, &u);
  printf("{\"mode\": \"%s\", \"conns\": %d, \"pipeline\": %d, \"cycles_per_s\": %.0f, \"all_cycles\": %llu, \"acquire_p50_us\": %.0f, \"acquire_p99_us\": %.0f, "
         "\"cycle_p50_us\": %.0f, \"cycle_p99_us\": %.0f, \"longest_gap_us\": %.0f, \"refusals\": %llu, \"errors\": %llu, \"last_error\": \"%s\", \"client_cpu_s\": %.2f}\n",
         mode, conns, depth, cycles / took, (unsigned long long)all_cycles, percentile(histo[0], .5), percentile(histo[0], .99), percentile(histo[1], .5),
         percentile(histo[1], .99), longest_gap / 1e3, (unsigned long long)refusals, (unsigned long long)errors, last_error,
         u.ru_utime.tv_sec + u.ru_utime.tv_usec / 1e6 + u.ru_stime.tv_sec + u.ru_stime.tv_usec / 1e6);
  return errors ? 3 : 0;
}
