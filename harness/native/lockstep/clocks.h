#pragma once

#include "kernel.h"

// Returns the monotonic clock in nanoseconds, and charges for reading it.
int64_t read_monotonic_clock(void);
