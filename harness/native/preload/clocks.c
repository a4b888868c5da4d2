// Clocks that jump, drift or stand still. Deadlines that a program has computed by them are turned
// into true time again; time-outs of so many seconds take true time.
//
// Allocators read the clock before the library has started, so nothing here may allocate.
#include "machine.h"

#include <dlfcn.h>
#include <sched.h>
#include <sys/time.h>
#include <time.h>

#pragma weak dlvsym

typedef struct timespec Time;
static int (*read_clock)(clockid_t, Time*);
static int (*wait_condition)(void*, void*, const Time*);

void start_clocks(void) {
  read_clock = replaced("clock_gettime");
#ifdef __GLIBC__  // before 2.36, dlsym returns the version of 2001
  if (dlvsym) wait_condition = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
#endif
}

static int true_clock(clockid_t id, Time* now) {
  return read_clock ? read_clock(id, now) : kernel(SYS_clock_gettime, id, now);
}

static int64_t ns_of(const Time* time) { return time->tv_sec * (int64_t)NANOS + time->tv_nsec; }

static Time moved(const Time* time, int64_t ns) {
  int64_t nanos = time->tv_nsec + ns % NANOS + NANOS;
  return (Time){time->tv_sec + ns / NANOS + nanos / NANOS - 1, nanos % NANOS};
}

int64_t true_ns(void) {
  Time now;
  true_clock(CLOCK_MONOTONIC, &now);
  return ns_of(&now);
}

int64_t skew_ns(int64_t at) {
  int64_t passed = at - clocks->since_ns, ppm = clocks->ppm;
  return clocks->skew_ns + passed / MILLION * ppm + passed % MILLION * ppm / MILLION;
}

void sleep_ns(int64_t ns) { kernel(SYS_nanosleep, (&(Time){ns / NANOS, ns % NANOS}), NULL); }

static bool is_wall(clockid_t id) {
  return id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE || id == CLOCK_TAI;
}

static bool is_changed(clockid_t id) {
  return clocks && clocks->changes &&
         (is_wall(id) || id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE ||
          id == CLOCK_MONOTONIC_RAW || id == CLOCK_BOOTTIME);
}

// Return by how much a clock is ahead, and in `at` the true monotonic time of that.
static int64_t ahead_ns(clockid_t id, int64_t* at) {
  for (;; sched_yield()) {
    int64_t before = clocks->changes;
    *at = true_ns();
    int64_t found = skew_ns(*at) + (is_wall(id) ? clocks->jumped_ns : 0);
    if (before % 2 == 0 && before == clocks->changes) return found;
  }
}

// Read a clock that has been changed. A thread that is interrupted between the skew and the clock
// tries again: a slow monotonic clock would go back by the time in between.
static void read_changed(clockid_t id, Time* now) {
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
  *now = moved(&(Time){0, 0}, ns);
}

REPLACES(int, clock_gettime, clockid_t id, Time* now) {
  int failed = true_clock(id, now);
  if (!failed && is_changed(id)) read_changed(id, now);  // maybe just now
  return failed;
}

REPLACES(int, gettimeofday, struct timeval* now, struct timezone* zone) {
  Time exact;
  our_clock_gettime(CLOCK_REALTIME, &exact);
  if (now) *now = (struct timeval){exact.tv_sec, exact.tv_nsec / 1000};
  return zone ? kernel(SYS_gettimeofday, NULL, zone) : 0;
}

REPLACES(time_t, time, time_t* also) {
  Time now;
  our_clock_gettime(CLOCK_REALTIME, &now);
  if (also) *also = now.tv_sec;
  return now.tv_sec;
}

// --- deadlines

static Time in_truth(clockid_t id, const Time* deadline) {
  int64_t at;
  bool is_near = deadline->tv_sec < 1L << 40;  // others mean never
  return is_changed(id) && is_near ? moved(deadline, -ahead_ns(id, &at)) : *deadline;
}

REPLACES(int, clock_nanosleep, clockid_t id, int flags, const Time* time, Time* left) {
  REPLACED(clock_nanosleep);
  Time until = flags & TIMER_ABSTIME ? in_truth(id, time) : *time;
  return real(id, flags, &until, left);
}

REPLACES(int, sem_timedwait, void* semaphore, const Time* deadline) {
  REPLACED(sem_timedwait);
  Time until = in_truth(CLOCK_REALTIME, deadline);
  return real(semaphore, &until);
}

REPLACES(int, sem_clockwait, void* semaphore, clockid_t id, const Time* deadline) {
  REPLACED(sem_clockwait);
  Time until = in_truth(id, deadline);
  return real(semaphore, id, &until);
}

REPLACES(int, pthread_cond_clockwait, void* condition, void* lock, clockid_t id,
         const Time* deadline) {
  REPLACED(pthread_cond_clockwait);
  Time until = in_truth(id, deadline);
  return real(condition, lock, id, &until);
}

// A condition does not tell its clock; no machine has been up for ten years.
REPLACES(int, pthread_cond_timedwait, void* condition, void* lock, const Time* deadline) {
  REPLACED(pthread_cond_timedwait);
  Time until = in_truth(deadline->tv_sec > 3e8 ? CLOCK_REALTIME : CLOCK_MONOTONIC, deadline);
  return (wait_condition ? wait_condition : real)(condition, lock, &until);
}
