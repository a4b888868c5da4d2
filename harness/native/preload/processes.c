// Intercepts the creation of processes and pipes, to make it fail during a shortage.
#include "intercept.h"
#include "simulator.h"
#include "timers.h"

bool harness_should_fail(enum Shortage kind) { return should_fail_for(kind); }

INTERCEPT(pid_t, fork, void) {
  LOAD_ORIGINAL(fork);
  // In a simulation, the simulator's `fork` has already asked, before it created a task.
  pid_t child = !harness_simulate_sync && should_fail_for(FORKS) ? -1 : real();
  if (child == 0) forget_parents_timers();
  return child;
}

INTERCEPT(int, pipe2, int ends[2], int flags) {
  return should_fail_for(PIPES) ? -1 : raw_syscall(SYS_pipe2, ends, flags);
}

INTERCEPT(int, pipe, int ends[2]) { return our_pipe2(ends, 0); }
