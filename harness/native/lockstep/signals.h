// Signals, which reach a task only while it holds the baton.
#pragma once

#include <signal.h>

#include "kernel.h"

// Makes a signal pending, and wakes the task.
void post_signal(struct Task* task, int signal);
void deliver_pending_signals(void);
// Runs this process's handler of a signal, or else terminates the process.
void raise_signal(int signal);
_Noreturn void terminate_by(int signal);
// Installs a handler of the library. The server's own handler of SIGSEGV is only stored.
void install_trap_handler(int signal, void (*handler)(int, siginfo_t*, void*));
// Handles a segmentation fault as the server asked.
void forward_segmentation_fault(siginfo_t* info, void* context);
