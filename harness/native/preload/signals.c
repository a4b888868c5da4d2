// Counts the signal handlers that each thread runs.
//
// A handler that runs between two slices of a wait interrupts no system call, but the program
// expects EINTR (see waits.c). Each handler is therefore installed behind `run_handler`.
#include "signals.h"

#include <pthread.h>
#include <signal.h>

#include "intercept.h"
#include "simulator.h"

#pragma weak pthread_create  // a program may lack it with glibc before 2.34

enum { SIGNALS = 65 };
// A handler with one parameter ignores the other two arguments.
typedef void (*Handler)(int, siginfo_t*, void*);
static _Atomic Handler handlers[SIGNALS];
static _Atomic bool restarts[SIGNALS];
static __thread volatile unsigned interruptions[UNLESS_RESTARTED + 1]
    __attribute__((tls_model("initial-exec")));

unsigned count_interruptions(enum Interruption kind) { return interruptions[kind]; }

static void run_handler(int number, siginfo_t* info, void* context) {
  interruptions[BY_ANY_HANDLER]++;
  if (!restarts[number]) interruptions[UNLESS_RESTARTED]++;
  handlers[number](number, info, context);
}

// The simulator delivers signals itself.
static bool is_counted(int number) {
  return number > 0 && number < SIGNALS && !harness_simulate_sync;
}

// Remembers a handler of the program, and returns the handler to install in its place.
static Handler wrap(int number, Handler handler, bool restarts_calls) {
  void* address = handler;
  if (address == SIG_DFL || address == SIG_IGN || address == SIG_ERR || handler == run_handler)
    return handler;
  handlers[number] = handler;
  restarts[number] = restarts_calls;
  return run_handler;
}

INTERCEPT(int, sigaction, int number, const struct sigaction* action, struct sigaction* previous) {
  LOAD_ORIGINAL(sigaction);
  if (!is_counted(number)) return real(number, action, previous);
  Handler replaced = handlers[number];
  struct sigaction wrapped;
  if (action) {
    wrapped = *action;
    wrapped.sa_sigaction = wrap(number, action->sa_sigaction, action->sa_flags & SA_RESTART);
  }
  int result = real(number, action ? &wrapped : NULL, previous);
  if (result == 0 && previous && previous->sa_sigaction == run_handler)
    previous->sa_sigaction = replaced;
  return result;
}

#define INTERCEPT_SIGNAL(name, restarts_calls)                              \
  INTERCEPT(Handler, name, int number, Handler handler) {                   \
    LOAD_ORIGINAL(name);                                                    \
    if (!is_counted(number)) return real(number, handler);                  \
    Handler replaced = handlers[number];                                    \
    Handler previous = real(number, wrap(number, handler, restarts_calls)); \
    return previous == run_handler ? replaced : previous;                   \
  }
INTERCEPT_SIGNAL(signal, true)
INTERCEPT_SIGNAL(__sysv_signal, false)  // `signal` in a program that is compiled as ISO C

bool start_own_thread(void* (*run)(void*)) {
  sigset_t all, blocked;
  pthread_t thread;
  sigfillset(&all);
  sigprocmask(SIG_SETMASK, &all, &blocked);
  bool runs = pthread_create && pthread_create(&thread, NULL, run, NULL) == 0;
  sigprocmask(SIG_SETMASK, &blocked, NULL);
  return runs;
}
