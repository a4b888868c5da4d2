// Makes a blocking call follow the faulty clocks; see waits.c.
#pragma once

#include "clocks.h"
#include "signals.h"

// A blocking call in progress. Use it as in:
//
//   struct Wait wait = wait_until(clock, deadline, BY_NO_HANDLER);
//   return WAIT_FOR_ERROR(&wait, real(lock, wait.timeout));
struct Wait {
  const Time* timeout;  // what to pass to the call: the program's own argument, or `slice`
  bool is_sliced, is_absolute;
  clockid_t clock;
  int64_t deadline_ns;  // on the faulty clock
  Time slice;
  enum Interruption interruption;
  unsigned interruptions;  // their count when the wait began
  int64_t ended_freezes;   // their count when the slice began
  int saved_errno;
};

// Begins a wait for an absolute deadline, or for a duration. NULL means no limit.
struct Wait wait_until(clockid_t clock, const Time* deadline, enum Interruption interruption);
struct Wait wait_for(const Time* duration, enum Interruption interruption);

void begin_slice(struct Wait* wait);
bool needs_another_slice(struct Wait* wait, int* error);
Time time_left(const struct Wait* wait);
long result_with_errno(const struct Wait* wait, long result, int error, int timeout_error);

// Repeats `call` until the wait is over. `call` and this macro evaluate to 0 or an error number,
// which is ETIMEDOUT for a timeout.
#define WAIT_FOR_ERROR(wait, call)                \
  ({                                              \
    int error_;                                   \
    do {                                          \
      begin_slice(wait);                          \
      error_ = (call);                            \
    } while (needs_another_slice(wait, &error_)); \
    error_;                                       \
  })

// The same for a call that returns -1 and sets errno. After a timeout, it sets `timeout_error`, or
// returns 0 if that is RETURNS_ZERO.
#define WAIT_FOR_RESULT(wait, timeout_error, call)                                          \
  ({                                                                                        \
    long result_;                                                                           \
    int last_ = WAIT_FOR_ERROR(wait, (result_ = (call), error_of(result_, timeout_error))); \
    result_with_errno(wait, result_, last_, timeout_error);                                 \
  })
enum { RETURNS_ZERO = 0 };

static inline int error_of(long result, int timeout_error) {
  if (result == -1) return errno == timeout_error ? ETIMEDOUT : errno;
  return result == 0 && timeout_error == RETURNS_ZERO ? ETIMEDOUT : 0;
}

// C11's threads have result codes of their own, which glibc and musl number alike.
enum { C11_SUCCESS = 0, C11_ERROR = 2, C11_TIMED_OUT = 4 };

static inline int from_c11(int code) {
  return code == C11_SUCCESS ? 0 : code == C11_TIMED_OUT ? ETIMEDOUT : EINVAL;
}

static inline int to_c11(int error) {
  return error == 0 ? C11_SUCCESS : error == ETIMEDOUT ? C11_TIMED_OUT : C11_ERROR;
}
