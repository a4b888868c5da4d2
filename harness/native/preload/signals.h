// The library's dealings with the server's signals; see signals.c.
#pragma once

#include "state.h"

// Which signal handlers make a call fail with EINTR; see signal(7).
enum Interruption { BY_NO_HANDLER, BY_ANY_HANDLER, UNLESS_RESTARTED };

// Returns how many handlers that interrupt such a call have run in this thread.
unsigned count_interruptions(enum Interruption kind);
// Starts a thread that receives none of the server's signals. Returns whether it runs.
bool start_own_thread(void* (*run)(void*));
