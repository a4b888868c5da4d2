// Makes a blocking call follow the faulty clocks, so that it times out when they reach its
// deadline.
//
// The kernel waits by the true clocks, and a fault may begin or end during a wait. In a run with
// clock faults, a wait is therefore divided into short slices, and the faulty clock is read after
// each slice. In any other run, the call is made once, with the program's own arguments.
//
// Waking the waiters at each fault would need a signal of our own, which the program may block or
// use, and a further thread in every process.
#include "waits.h"

// The longest time for which a wait does not notice a fault. Each slice costs one wake-up.
enum { SLICE_NS = 20 * MILLION };

static struct Wait begin_wait(clockid_t clock, const Time* timeout, enum Interruption kind) {
  return (struct Wait){.timeout = timeout,
                       .is_sliced = is_faulty_clock(clock) && is_finite_time(timeout),
                       .clock = clock,
                       .interruption = kind,
                       .interruptions = count_interruptions(kind),
                       .saved_errno = errno};
}

struct Wait wait_until(clockid_t clock, const Time* deadline, enum Interruption interruption) {
  struct Wait wait = begin_wait(clock, deadline, interruption);
  wait.is_absolute = true;
  if (wait.is_sliced) wait.deadline_ns = timespec_to_ns(deadline);
  return wait;
}

// A jump of the wall clock does not affect a duration, whichever clock the call names.
struct Wait wait_for(const Time* duration, enum Interruption interruption) {
  struct Wait wait = begin_wait(CLOCK_MONOTONIC, duration, interruption);
  wait.is_sliced = wait.is_sliced && timespec_to_ns(duration) > 0;
  if (wait.is_sliced) wait.deadline_ns = faulty_clock_ns(wait.clock) + timespec_to_ns(duration);
  return wait;
}

static int64_t remaining_ns(const struct Wait* wait) {
  int64_t ns = wait->deadline_ns - faulty_clock_ns(wait->clock);
  return ns > 0 ? ns : 0;
}

// Returns the time until the deadline of a sliced wait, on the faulty clock.
Time time_left(const struct Wait* wait) { return ns_to_timespec(remaining_ns(wait)); }

// Sets `timeout` for the next call.
void begin_slice(struct Wait* wait) {
  wait->ended_freezes = clocks ? clocks->ended_freezes : 0;
  if (!wait->is_sliced) return;
  int64_t ns = remaining_ns(wait);
  if (ns) ns = true_duration_ns(ns, clocks->ppm);
  if (ns > SLICE_NS) ns = SLICE_NS;
  wait->slice = ns_to_timespec(wait->is_absolute ? true_clock_ns(wait->clock) + ns : ns);
  wait->timeout = &wait->slice;
}

// Returns whether to repeat a call that has ended with `error`. If not, `error` is its final
// result.
bool needs_another_slice(struct Wait* wait, int* error) {
  if (*error != EINTR && *error != ETIMEDOUT) return false;
  bool has_run_handler = count_interruptions(wait->interruption) != wait->interruptions;
  // A freeze stops the process with a signal, after which Linux fails some calls, such as
  // epoll_wait. The processes of a paused virtual machine see no such error.
  if (*error == EINTR)
    return !has_run_handler && clocks && clocks->ended_freezes != wait->ended_freezes;
  if (!wait->is_sliced || remaining_ns(wait) == 0) return false;
  if (has_run_handler) *error = EINTR;
  return !has_run_handler;
}

// Returns the result of a whole wait, and sets errno, given the last slice's result and `error`.
long result_with_errno(const struct Wait* wait, long result, int error, int timeout_error) {
  if (error == ETIMEDOUT) error = timeout_error;
  errno = error ? error : wait->saved_errno;
  return error ? -1 : result;
}
