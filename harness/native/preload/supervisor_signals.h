// Detects that the supervisor may have made a call fail with EINTR; see supervisor_signals.c.
#pragma once

#include "supervisor_thread.h"

void note_sigaction(const Call* call);
void note_server_call(const Call* call);
void note_forwarded_signal(int number);
void note_received_call(const Call* call);
void report_interruption(void);
