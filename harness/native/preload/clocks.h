// Clock faults; see clocks.c.
#pragma once

#include <time.h>

#include "state.h"

typedef struct timespec Time;

enum { FROZEN_PPM = -999999 };  // as in harness/environments/protocol.py
enum { SHARED_SIGNAL_COUNTERS = 256 };

// The clock faults of a machine, in a shared memory page.
struct ClockState {
  SharedInt changes;  // a sequence lock, which is odd during an update, and a futex
  // The monotonic and the wall clock were `skew_ns` ahead at true time `since_ns`, when their rate
  // last changed, and run `ppm` parts per million fast. The wall clock is a further `jumped_ns`
  // ahead.
  SharedInt since_ns, skew_ns, ppm, jumped_ns;
  SharedInt ended_freezes;
  // The signals of condition variables that processes share; see conditions.c.
  _Atomic uint32_t condition_signals[SHARED_SIGNAL_COUNTERS];
};
_Static_assert(sizeof(struct ClockState) <= 4096, "the state must fit into the shared page");

extern struct ClockState* clocks;  // NULL until the library is initialized

// Returns whether the run has clock faults. Such a run begins with a jump of zero, so that the
// waits that are pending at its first fault already follow the clocks.
static inline bool has_clock_faults(void) { return clocks && clocks->changes; }

void init_clocks(void);
bool is_wall_clock(clockid_t id);
bool is_faulty_clock(clockid_t id);
int64_t true_clock_ns(clockid_t id);
int64_t true_monotonic_ns(void);
int64_t faulty_clock_ns(clockid_t id);
int64_t skew_ns(int64_t at);
int64_t true_duration_ns(int64_t ns, int64_t ppm);
int64_t timespec_to_ns(const Time* time);
Time ns_to_timespec(int64_t ns);
bool is_finite_time(const Time* time);
void sleep_ns(int64_t ns);
