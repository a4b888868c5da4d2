// Makes timed waits on condition variables follow the clocks.
//
// Between two slices of a wait (see waits.c), the thread is no waiter, and a signal would be lost.
// Signals are therefore counted, and a wait ends as a wake-up once the count has changed. Another
// waiter may have received that signal too, which POSIX allows as a spurious wake-up.
#include <pthread.h>

#include "intercept.h"
#include "waits.h"

#define CURRENT_VERSION "GLIBC_2.3.2"
// A program may lack these with glibc before 2.34, and then has only default attributes.
#pragma weak pthread_condattr_setclock
#pragma weak pthread_condattr_setpshared

// A condition variable has no function that returns its attributes, and its layout differs between
// C libraries and their versions. So each attribute is found as a bit that it sets in a new
// variable.
enum Attribute { MONOTONIC, SHARED };

static int find_bit(enum Attribute attribute) {
  static int (*_Atomic initialize)(void*, const void*);
  LOAD_FUNCTION(initialize, "pthread_cond_init", CURRENT_VERSION);
  pthread_condattr_t attributes = {0};
  pthread_cond_t condition;
  if (attribute == MONOTONIC && pthread_condattr_setclock)
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
  if (attribute == SHARED && pthread_condattr_setpshared)
    pthread_condattr_setpshared(&attributes, PTHREAD_PROCESS_SHARED);
  initialize(&condition, &attributes);
  for (size_t bit = 0; bit < 8 * sizeof condition; bit++)
    if (((uint8_t*)&condition)[bit / 8] >> bit % 8 & 1) return bit;
  return -1;
}

static bool has_attribute(const void* condition, enum Attribute attribute) {
  enum { UNKNOWN = -2 };
  static _Atomic int bits[] = {UNKNOWN, UNKNOWN};
  if (bits[attribute] == UNKNOWN) bits[attribute] = find_bit(attribute);
  int bit = bits[attribute];
  return bit >= 0 && ((const volatile uint8_t*)condition)[bit / 8] >> bit % 8 & 1;
}

// Returns the counter of a variable's signals, which other variables may share.
static _Atomic uint32_t* signals_of(const void* condition) {
  enum { COUNTERS = 65521, PAGE_BYTES = 4096 };  // a prime, since addresses come in regular steps
  static _Atomic uint32_t counters[COUNTERS];
  uintptr_t address = (uintptr_t)condition;
  if (!has_attribute(condition, SHARED)) return &counters[address % COUNTERS];
  // Only the position within its page is the same in all processes.
  return &clocks->condition_signals[address % PAGE_BYTES * SHARED_SIGNAL_COUNTERS / PAGE_BYTES];
}

static void count_signal(const void* condition) {
  if (has_clock_faults()) ++*signals_of(condition);
}

static clockid_t clock_of(const void* condition) {
  return has_clock_faults() && has_attribute(condition, MONOTONIC) ? CLOCK_MONOTONIC
                                                                   : CLOCK_REALTIME;
}

// Returns the result of a slice: a wake-up, if it timed out early and a signal has been sent.
static int unless_signalled(int error, const struct Wait* wait, _Atomic uint32_t* counter,
                            uint32_t signals) {
  if (error != ETIMEDOUT || !counter || *counter == signals) return error;
  Time left = time_left(wait);
  return timespec_to_ns(&left) > 0 ? 0 : error;
}

// The counter is located before the wait, because a program may free the variable as soon as it has
// signalled the last waiter.
#define WAIT_FOR_SIGNAL(wait, condition, call)                                    \
  ({                                                                              \
    _Atomic uint32_t* counter = (wait)->is_sliced ? signals_of(condition) : NULL; \
    uint32_t signals = counter ? *counter : 0;                                    \
    WAIT_FOR_ERROR(wait, unless_signalled(call, wait, counter, signals));         \
  })

INTERCEPT(int, pthread_cond_timedwait, void* condition, void* lock, const Time* deadline) {
  LOAD_ORIGINAL_SINCE(pthread_cond_timedwait, CURRENT_VERSION);
  struct Wait wait = wait_until(clock_of(condition), deadline, BY_NO_HANDLER);
  return WAIT_FOR_SIGNAL(&wait, condition, real(condition, lock, wait.timeout));
}

INTERCEPT(int, pthread_cond_clockwait, void* condition, void* lock, clockid_t clock,
          const Time* deadline) {
  LOAD_ORIGINAL(pthread_cond_clockwait);
  struct Wait wait = wait_until(clock, deadline, BY_NO_HANDLER);
  return WAIT_FOR_SIGNAL(&wait, condition, real(condition, lock, clock, wait.timeout));
}

INTERCEPT(int, cnd_timedwait, void* condition, void* lock, const Time* deadline) {
  LOAD_ORIGINAL(cnd_timedwait);
  struct Wait wait = wait_until(CLOCK_REALTIME, deadline, BY_NO_HANDLER);
  return to_c11(WAIT_FOR_SIGNAL(&wait, condition, from_c11(real(condition, lock, wait.timeout))));
}

// The signal is counted first, because a woken thread may destroy the variable.
#define INTERCEPT_WAKE_UP(name, version)  \
  INTERCEPT(int, name, void* condition) { \
    LOAD_ORIGINAL_SINCE(name, version);   \
    count_signal(condition);              \
    return real(condition);               \
  }
INTERCEPT_WAKE_UP(pthread_cond_signal, CURRENT_VERSION)
INTERCEPT_WAKE_UP(pthread_cond_broadcast, CURRENT_VERSION)
INTERCEPT_WAKE_UP(cnd_signal, NULL)
INTERCEPT_WAKE_UP(cnd_broadcast, NULL)
