// What this library needs from the simulator's library, if the process runs in the simulator.
#pragma once

#include "state.h"

// Lets virtual time pass for a sync: the usual duration, and then `delay_ns` more, for as long as
// `slow_ms` is not zero. Defined in lockstep/files.c; NULL in a process that runs in real time.
__attribute__((weak, visibility("default"))) void harness_simulate_sync(int64_t delay_ns,
                                                                        const SharedInt* slow_ms);
