#pragma once

#include <time.h>

#include "kernel.h"

// Returns the monotonic clock in nanoseconds, and charges for reading it.
int64_t read_monotonic_clock(void);
// Converts an absolute time, or a duration. NULL means no limit.
struct Deadline deadline_at(clockid_t clock, const struct timespec* time);
struct Deadline deadline_after(const struct timespec* duration);
