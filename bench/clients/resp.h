// What the C load generators share.
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static uint64_t now_ns() {
  struct timespec t; clock_gettime(CLOCK_MONOTONIC, &t);
  return t.tv_sec * 1000000000ull + t.tv_nsec;
}
// Returns the length of the reply at p, or 0 if the reply is incomplete.
static int reply_len(const char *p, const char *end) {
  const char *eol = memchr(p, '\r', end - p);
  if (!eol || eol + 2 > end) return 0;
  long n = atol(p + 1); int used = eol + 2 - p;
  if (*p == '$' || *p == '=') { if (n < 0) return used; return p + used + n + 2 <= end ? used + n + 2 : 0; }
  if (*p == '*' || *p == '%' || *p == '~' || *p == '>') {
    for (long i = 0, of = *p == '%' ? 2 * n : n; i < of; i++) {
      int k = p + used < end ? reply_len(p + used, end) : 0;
      if (!k) return 0;
      used += k;
    }
  }
  return used;
}
