// Applies clock faults to calls of `syscall`; see time_syscalls.c.
#pragma once

#include "state.h"

// These numbers are the same on all architectures, and older headers lack them.
enum { EPOLL_PWAIT2 = 441, FUTEX_WAITV = 449, FUTEX2_WAIT = 455 };

// Performs a system call that concerns the clocks, with the six arguments of `syscall`. Returns
// false for any other call.
bool dispatch_time_syscall(long call, const long* args, long* result);
