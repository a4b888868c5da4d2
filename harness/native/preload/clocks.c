// Clock faults: jumps, drift and stopped clocks. This file applies them to readings of the clocks;
// waits.c and timers.c apply them to timeouts.
//
// Allocators read the clock before the library is initialized, so nothing here may allocate.
#include "clocks.h"

#include <sched.h>
#include <sys/time.h>

#include "intercept.h"

struct ClockState* clocks;

// The C library's clock_gettime.
static int (*read_clock)(clockid_t, Time*);

void init_clocks(void) { read_clock = find_original("clock_gettime"); }

// Reads a clock without faults.
static int read_true_clock(clockid_t id, Time* now) {
  return read_clock ? read_clock(id, now) : raw_syscall(SYS_clock_gettime, id, now);
}

int64_t timespec_to_ns(const Time* time) { return time->tv_sec * (int64_t)NANOS + time->tv_nsec; }

Time ns_to_timespec(int64_t ns) {
  int64_t nanos = ns % NANOS + NANOS;  // `ns` may be negative
  return (Time){ns / NANOS + nanos / NANOS - 1, nanos % NANOS};
}

// Returns whether the kernel accepts a time, and it is early enough for arithmetic in nanoseconds.
// Programs pass later times to mean "never".
bool is_finite_time(const Time* time) {
  return time && (uint64_t)time->tv_sec <= UINT32_MAX && (uint64_t)time->tv_nsec < NANOS;
}

// Returns a clock without faults, in nanoseconds.
int64_t true_clock_ns(clockid_t id) {
  Time now;
  read_true_clock(id, &now);
  return timespec_to_ns(&now);
}

int64_t true_monotonic_ns(void) { return true_clock_ns(CLOCK_MONOTONIC); }

// Returns how far drift has moved the clocks ahead by the true monotonic time `at`.
int64_t skew_ns(int64_t at) {
  int64_t elapsed = at - clocks->since_ns, ppm = clocks->ppm;
  return clocks->skew_ns + elapsed / MILLION * ppm + elapsed % MILLION * ppm / MILLION;
}

void sleep_ns(int64_t ns) { raw_syscall(SYS_nanosleep, (&(Time){ns / NANOS, ns % NANOS}), NULL); }

bool is_wall_clock(clockid_t id) {
  return id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE || id == CLOCK_TAI;
}

// Returns whether faults apply to a clock.
bool is_faulty_clock(clockid_t id) {
  return has_clock_faults() &&
         (is_wall_clock(id) || id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE ||
          id == CLOCK_MONOTONIC_RAW || id == CLOCK_BOOTTIME);
}

// Returns how far a clock is ahead, and sets `at` to the true monotonic time of the measurement.
// `changes` is a sequence lock: the loop retries if the harness changed the clocks meanwhile.
static int64_t clock_offset_ns(clockid_t id, int64_t* at) {
  for (;; sched_yield()) {
    int64_t before = clocks->changes;
    *at = true_monotonic_ns();
    int64_t found = skew_ns(*at) + (is_wall_clock(id) ? clocks->jumped_ns : 0);
    if (before % 2 == 0 && before == clocks->changes) return found;
  }
}

// Reads a clock with its faults applied. A thread that is preempted between computing the skew and
// reading the clock retries, because a slow monotonic clock could otherwise go backward.
static void read_faulty_clock(clockid_t id, Time* now) {
  // By clock: its highest reading, to keep the clock monotonic.
  static _Atomic int64_t latest[CLOCK_BOOTTIME + 1];
  int64_t at, ahead;
  do {
    ahead = clock_offset_ns(id, &at);
    read_true_clock(id, now);
  } while (true_monotonic_ns() - at > 100000);
  int64_t ns = timespec_to_ns(now) + ahead;
  if (!is_wall_clock(id)) {
    int64_t seen = latest[id];
    while (seen < ns && !atomic_compare_exchange_weak(&latest[id], &seen, ns)) continue;
    if (seen > ns) ns = seen;
  }
  *now = ns_to_timespec(ns);
}

int64_t faulty_clock_ns(clockid_t id) {
  Time now;
  read_faulty_clock(id, &now);
  return timespec_to_ns(&now);
}

// Returns the true time in which clocks that run `ppm` fast advance by `ns`.
int64_t true_duration_ns(int64_t ns, int64_t ppm) {
  const double limit = 1L << 61;  // 73 years, for a frozen clock
  double scaled = (double)ns * MILLION / (MILLION + ppm);
  return ppm == 0 ? ns : scaled > limit ? limit : scaled < -limit ? -limit : scaled + 1;
}

INTERCEPT(int, clock_gettime, clockid_t id, Time* now) {
  int failed = read_true_clock(id, now);
  if (!failed && is_faulty_clock(id)) read_faulty_clock(id, now);  // a fault may have just begun
  return failed;
}

INTERCEPT(int, gettimeofday, struct timeval* now, struct timezone* zone) {
  Time exact;
  our_clock_gettime(CLOCK_REALTIME, &exact);
  if (now) *now = (struct timeval){exact.tv_sec, exact.tv_nsec / 1000};
  return zone ? raw_syscall(SYS_gettimeofday, NULL, zone) : 0;
}

INTERCEPT(time_t, time, time_t* result) {
  Time now;
  our_clock_gettime(CLOCK_REALTIME, &now);
  if (result) *result = now.tv_sec;
  return now.tv_sec;
}

INTERCEPT(int, timespec_get, Time* now, int base) {
  enum { UTC = 1 };  // each base is the number of its clock plus one
  LOAD_ORIGINAL(timespec_get);
  int result = real(now, base);
  if (result && is_faulty_clock(base - UTC)) read_faulty_clock(base - UTC, now);
  return result;
}
