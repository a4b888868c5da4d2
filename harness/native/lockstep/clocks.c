// Clocks and sleeps.
//
// The library cannot see computation, so it charges virtual time for each read of a clock. Loops
// that poll the clock then end, and a command takes a few microseconds.
#include "clocks.h"

#include <sys/time.h>
#include <threads.h>

#include "scheduler.h"

enum { CLOCK_READ_NS = MICROSECOND };
// A Lua script that calls no command reads only the monotonic clock, once in 100,000 instructions.
// At the usual charge, it would need half an hour to reach its time limit of five seconds. A task
// that reads only that clock so many times is therefore charged for such a batch of instructions,
// until it next waits. Commands read the wall clock, so a long series of them is not affected.
enum { SPINNING_READS = 1000, SPINNING_READ_NS = 500 * MICROSECOND };

static bool is_spinning(void) { return this_task->monotonic_reads >= SPINNING_READS; }

int64_t read_monotonic_clock(void) {
  enter_kernel();
  this_task->monotonic_reads++;
  charge(is_spinning() ? SPINNING_READ_NS : CLOCK_READ_NS);
  return kernel->now_ns;
}

static int64_t read_wall_clock(void) {
  enter_kernel();
  if (!is_spinning()) this_task->monotonic_reads = 0;
  charge(CLOCK_READ_NS);
  return kernel->now_ns + kernel->wall_offset_ns;
}

static int64_t read_clock(clockid_t clock) {
  enter_kernel();
  switch (clock) {
    // jemalloc reads a coarse clock at intervals that depend on addresses, so those clocks are
    // free.
    case CLOCK_MONOTONIC_COARSE:
      return kernel->now_ns;
    case CLOCK_REALTIME_COARSE:
      return kernel->now_ns + kernel->wall_offset_ns;
    case CLOCK_REALTIME:
      return read_wall_clock();
    default:
      return read_monotonic_clock();
  }
}

INTERCEPT(int, clock_gettime, clockid_t clock, struct timespec* result) {
  int64_t ns = read_clock(clock);
  *result = (struct timespec){ns / NANOS, ns % NANOS};
  return 0;
}

INTERCEPT(int, timespec_get, struct timespec* result, int base) {
  if (base != TIME_UTC) return 0;
  our_clock_gettime(CLOCK_REALTIME, result);
  return base;
}

INTERCEPT(int, gettimeofday, struct timeval* result, struct timezone* zone) {
  int64_t ns = read_wall_clock();
  if (result) *result = (struct timeval){ns / NANOS, ns % NANOS / MICROSECOND};
  if (zone) *zone = (struct timezone){0};
  return 0;
}

INTERCEPT(time_t, time, time_t* result) {
  time_t seconds = read_wall_clock() / NANOS;
  if (result) *result = seconds;
  return seconds;
}

INTERCEPT(clock_t, clock, void) { return read_monotonic_clock() / (NANOS / CLOCKS_PER_SEC); }

static int64_t duration_ns(const struct timespec* duration) {
  return smaller(duration->tv_sec, INT32_MAX) * NANOS + duration->tv_nsec;
}

struct Deadline deadline_at(clockid_t clock, const struct timespec* time) {
  if (!time) return NO_DEADLINE;
  return (struct Deadline){smaller(time->tv_sec, UINT32_MAX) * NANOS + time->tv_nsec,
                           .is_on_wall_clock = clock == CLOCK_REALTIME};
}

struct Deadline deadline_after(const struct timespec* duration) {
  return begin_wait(duration ? duration_ns(duration) : -1).deadline;
}

INTERCEPT(int, nanosleep, const struct timespec* duration, struct timespec* remaining) {
  (void)remaining;
  sleep_for(duration_ns(duration));
  return 0;
}
INTERCEPT_ALIAS(thrd_sleep, nanosleep);

INTERCEPT(int, clock_nanosleep, clockid_t clock, int flags, const struct timespec* time,
          struct timespec* remaining) {
  if (!(flags & TIMER_ABSTIME)) return our_nanosleep(time, remaining);
  enter_kernel();
  sleep_until(deadline_at(clock, time));
  return 0;
}

INTERCEPT(int, usleep, useconds_t microseconds) {
  sleep_for((int64_t)microseconds * MICROSECOND);
  return 0;
}

INTERCEPT(unsigned, sleep, unsigned seconds) {
  sleep_for((int64_t)seconds * NANOS);
  return 0;
}

INTERCEPT(int, sched_yield, void) {
  sleep_for(0);
  return 0;
}

INTERCEPT(int, setitimer, int which, const struct itimerval* timer, struct itimerval* previous) {
  (void)which;
  if (timerisset(&timer->it_value)) escape("set an interval timer, which is not simulated");
  if (previous) *previous = (struct itimerval){0};
  return 0;
}
