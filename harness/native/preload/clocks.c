// Clock faults: jumps, drift and stopped clocks. Absolute deadlines that the program computes from
// a faulty clock are converted back to true time. Relative timeouts are not affected.
//
// Allocators read the clock before the library is initialized, so nothing here may allocate.
#include "machine.h"

#include <dlfcn.h>
#include <sched.h>
#include <sys/time.h>
#include <time.h>

#pragma weak dlvsym

typedef struct timespec Time;
// the C library's clock_gettime
static int (*read_clock)(clockid_t, Time*);
// glibc's current pthread_cond_timedwait, or NULL
static int (*wait_condition)(void*, void*, const Time*);

// Looks up the C library's original clock functions.
void start_clocks(void) {
  read_clock = find_original("clock_gettime");
#ifdef __GLIBC__  // before 2.36, dlsym returns the obsolete symbol version
  if (dlvsym) wait_condition = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
#endif
}

// Reads a clock without faults.
static int true_clock(clockid_t id, Time* now) {
  return read_clock ? read_clock(id, now) : kernel(SYS_clock_gettime, id, now);
}

static int64_t ns_of(const Time* time) { return time->tv_sec * (int64_t)NANOS + time->tv_nsec; }

// Returns `time` plus `ns`, which may be negative.
static Time shifted(const Time* time, int64_t ns) {
  int64_t nanos = time->tv_nsec + ns % NANOS + NANOS;
  return (Time){time->tv_sec + ns / NANOS + nanos / NANOS - 1, nanos % NANOS};
}

// Returns the monotonic clock without faults, in nanoseconds.
int64_t true_ns(void) {
  Time now;
  true_clock(CLOCK_MONOTONIC, &now);
  return ns_of(&now);
}

// Returns how far drift has moved the clocks ahead by the true monotonic time `at`.
int64_t skew_ns(int64_t at) {
  int64_t elapsed = at - clocks->since_ns, ppm = clocks->ppm;
  return clocks->skew_ns + elapsed / MILLION * ppm + elapsed % MILLION * ppm / MILLION;
}

void sleep_ns(int64_t ns) { kernel(SYS_nanosleep, (&(Time){ns / NANOS, ns % NANOS}), NULL); }

static bool is_wall(clockid_t id) {
  return id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE || id == CLOCK_TAI;
}

// Returns whether faults apply to a clock. None do until the harness first changes the clocks.
static bool is_faulty(clockid_t id) {
  return clocks && clocks->changes &&
         (is_wall(id) || id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE ||
          id == CLOCK_MONOTONIC_RAW || id == CLOCK_BOOTTIME);
}

// Returns how far a clock is ahead, and sets `at` to the true monotonic time of the measurement.
// `changes` is a sequence lock: the loop retries if the harness changed the clocks meanwhile.
static int64_t ahead_ns(clockid_t id, int64_t* at) {
  for (;; sched_yield()) {
    int64_t before = clocks->changes;
    *at = true_ns();
    int64_t found = skew_ns(*at) + (is_wall(id) ? clocks->jumped_ns : 0);
    if (before % 2 == 0 && before == clocks->changes) return found;
  }
}

// Reads a clock with its faults applied. A thread that is preempted between computing the skew and
// reading the clock retries, because a slow monotonic clock could otherwise go backward.
static void read_faulty(clockid_t id, Time* now) {
  // by clock: its highest reading, to keep the clock monotonic
  static _Atomic int64_t latest[CLOCK_BOOTTIME + 1];
  int64_t at, ahead;
  do {
    ahead = ahead_ns(id, &at);
    true_clock(id, now);
  } while (true_ns() - at > 100000);
  int64_t ns = ns_of(now) + ahead;
  if (!is_wall(id)) {
    int64_t seen = latest[id];
    while (seen < ns && !atomic_compare_exchange_weak(&latest[id], &seen, ns)) continue;
    if (seen > ns) ns = seen;
  }
  *now = shifted(&(Time){0, 0}, ns);
}

REPLACES(int, clock_gettime, clockid_t id, Time* now) {
  int failed = true_clock(id, now);
  if (!failed && is_faulty(id)) read_faulty(id, now);  // a fault may have just begun
  return failed;
}

REPLACES(int, gettimeofday, struct timeval* now, struct timezone* zone) {
  Time exact;
  our_clock_gettime(CLOCK_REALTIME, &exact);
  if (now) *now = (struct timeval){exact.tv_sec, exact.tv_nsec / 1000};
  return zone ? kernel(SYS_gettimeofday, NULL, zone) : 0;
}

REPLACES(time_t, time, time_t* result) {
  Time now;
  our_clock_gettime(CLOCK_REALTIME, &now);
  if (result) *result = now.tv_sec;
  return now.tv_sec;
}

// --- deadlines

// Converts an absolute deadline on a faulty clock to the true clock, by which the kernel waits.
static Time to_true_time(clockid_t id, const Time* deadline) {
  int64_t at;
  bool is_near = deadline->tv_sec < 1L << 40;  // later deadlines mean "never"
  return is_faulty(id) && is_near ? shifted(deadline, -ahead_ns(id, &at)) : *deadline;
}

REPLACES(int, clock_nanosleep, clockid_t id, int flags, const Time* time, Time* left) {
  REPLACED(clock_nanosleep);
  Time until = flags & TIMER_ABSTIME ? to_true_time(id, time) : *time;
  return real(id, flags, &until, left);
}

REPLACES(int, sem_timedwait, void* semaphore, const Time* deadline) {
  REPLACED(sem_timedwait);
  Time until = to_true_time(CLOCK_REALTIME, deadline);
  return real(semaphore, &until);
}

REPLACES(int, sem_clockwait, void* semaphore, clockid_t id, const Time* deadline) {
  REPLACED(sem_clockwait);
  Time until = to_true_time(id, deadline);
  return real(semaphore, id, &until);
}

REPLACES(int, pthread_cond_clockwait, void* condition, void* lock, clockid_t id,
         const Time* deadline) {
  REPLACED(pthread_cond_clockwait);
  Time until = to_true_time(id, deadline);
  return real(condition, lock, id, &until);
}

// A condition variable does not expose its clock, so the clock is guessed: a deadline beyond ten
// years is wall-clock time, since no machine has been up that long.
REPLACES(int, pthread_cond_timedwait, void* condition, void* lock, const Time* deadline) {
  REPLACED(pthread_cond_timedwait);
  Time until = to_true_time(deadline->tv_sec > 3e8 ? CLOCK_REALTIME : CLOCK_MONOTONIC, deadline);
  return (wait_condition ? wait_condition : real)(condition, lock, &until);
}
