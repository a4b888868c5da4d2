// What this library and the simulator's library need from each other in a simulated process.
#pragma once

#include "shortages.h"

// `should_fail_for`, for the calls that the simulator implements itself. Defined in processes.c.
__attribute__((weak, visibility("default"))) bool harness_should_fail(enum Shortage kind);

// Lets virtual time pass for a sync: the usual duration, and then `delay_ns` more, for as long as
// `slow_ms` is not zero. Defined in lockstep/files.c; NULL in a process that runs in real time.
__attribute__((weak, visibility("default"))) void harness_simulate_sync(int64_t delay_ns,
                                                                        const SharedInt* slow_ms);

// Performs a futex call that waits or wakes, with the six arguments of `syscall`. Returns false for
// any other operation. Defined in lockstep/threads.c; NULL in a process that runs in real time.
__attribute__((weak, visibility("default"))) bool harness_simulate_futex(const long* args,
                                                                         long* result);
