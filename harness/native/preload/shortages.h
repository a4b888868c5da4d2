// Exhausted resources other than disk space. While one lasts, half of the calls of one kind fail,
// because a failure that follows a success reaches more of a server's recovery code.
#pragma once

#include "state.h"

// The kinds of call. disk_clock_faults.py lists them in the same order.
enum Shortage { NO_SHORTAGE, OPENS, DIRECTORY_SYNCS, FORKS, PIPES, SHORTAGE_KINDS };

// Each function returns whether a call must fail, and if so sets errno.
bool should_fail_for(enum Shortage kind);
bool should_fail_open(int dir, const char* name);
bool should_fail_directory_sync(int fd);
