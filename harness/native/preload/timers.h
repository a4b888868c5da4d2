// Makes timers follow the faulty clocks; see timers.c.
#pragma once

#include "clocks.h"

// A timerfd, or a POSIX timer under the C library's or the kernel's id.
enum TimerKind { DESCRIPTOR_TIMER, LIBRARY_TIMER, KERNEL_TIMER };

int create_kernel_timer(clockid_t clock, void* event, int* id);
int set_timer(enum TimerKind kind, long id, int flags, const struct itimerspec* setting,
              struct itimerspec* previous);
int get_timer(enum TimerKind kind, long id, struct itimerspec* setting);
void forget_timer(enum TimerKind kind, long id);
// Makes all processes of the machine move their timers. Call it after changing the clocks.
void announce_clock_change(void);
// Call in a new fork child.
void forget_parents_timers(void);
