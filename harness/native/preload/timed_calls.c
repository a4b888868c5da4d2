// The C library's calls that take a deadline or a timeout. Each follows the clocks through waits.c.
// Condition variables are in conditions.c.
#include <signal.h>
#include <stdlib.h>
#include <sys/select.h>

#include "intercept.h"
#include "time_syscalls.h"
#include "waits.h"

// --- locks, semaphores, joins and message queues

#define INTERCEPT_LOCK(timed_name, clock_name)                                    \
  INTERCEPT(int, timed_name, void* lock, const Time* deadline) {                  \
    LOAD_ORIGINAL(timed_name);                                                    \
    struct Wait wait = wait_until(CLOCK_REALTIME, deadline, BY_NO_HANDLER);       \
    return WAIT_FOR_ERROR(&wait, real(lock, wait.timeout));                       \
  }                                                                               \
  INTERCEPT(int, clock_name, void* lock, clockid_t clock, const Time* deadline) { \
    LOAD_ORIGINAL(clock_name);                                                    \
    struct Wait wait = wait_until(clock, deadline, BY_NO_HANDLER);                \
    return WAIT_FOR_ERROR(&wait, real(lock, clock, wait.timeout));                \
  }
INTERCEPT_LOCK(pthread_mutex_timedlock, pthread_mutex_clocklock)
INTERCEPT_LOCK(pthread_rwlock_timedrdlock, pthread_rwlock_clockrdlock)
INTERCEPT_LOCK(pthread_rwlock_timedwrlock, pthread_rwlock_clockwrlock)

INTERCEPT(int, mtx_timedlock, void* lock, const Time* deadline) {
  LOAD_ORIGINAL(mtx_timedlock);
  struct Wait wait = wait_until(CLOCK_REALTIME, deadline, BY_NO_HANDLER);
  return to_c11(WAIT_FOR_ERROR(&wait, from_c11(real(lock, wait.timeout))));
}

INTERCEPT(int, pthread_timedjoin_np, void* thread, void** result, const Time* deadline) {
  LOAD_ORIGINAL(pthread_timedjoin_np);
  struct Wait wait = wait_until(CLOCK_REALTIME, deadline, BY_NO_HANDLER);
  return WAIT_FOR_ERROR(&wait, real(thread, result, wait.timeout));
}

INTERCEPT(int, pthread_clockjoin_np, void* thread, void** result, clockid_t clock,
          const Time* deadline) {
  LOAD_ORIGINAL(pthread_clockjoin_np);
  struct Wait wait = wait_until(clock, deadline, BY_NO_HANDLER);
  return WAIT_FOR_ERROR(&wait, real(thread, result, clock, wait.timeout));
}

INTERCEPT(int, sem_timedwait, void* semaphore, const Time* deadline) {
  LOAD_ORIGINAL(sem_timedwait);
  struct Wait wait = wait_until(CLOCK_REALTIME, deadline, BY_ANY_HANDLER);
  return WAIT_FOR_RESULT(&wait, ETIMEDOUT, real(semaphore, wait.timeout));
}

INTERCEPT(int, sem_clockwait, void* semaphore, clockid_t clock, const Time* deadline) {
  LOAD_ORIGINAL(sem_clockwait);
  struct Wait wait = wait_until(clock, deadline, BY_ANY_HANDLER);
  return WAIT_FOR_RESULT(&wait, ETIMEDOUT, real(semaphore, clock, wait.timeout));
}

INTERCEPT(int, semtimedop, int set, void* operations, size_t count, const Time* duration) {
  LOAD_ORIGINAL(semtimedop);
  struct Wait wait = wait_for(duration, BY_ANY_HANDLER);
  // EAGAIN also means that an operation has IPC_NOWAIT, in which case the call must not be
  // repeated.
  enum { FLAGS = 2, FIELDS = 3, NO_WAIT = 04000 };
  for (size_t i = 0; wait.is_sliced && i < count; i++)
    if (((short*)operations)[FIELDS * i + FLAGS] & NO_WAIT) wait.is_sliced = false;
  return WAIT_FOR_RESULT(&wait, EAGAIN, real(set, operations, count, wait.timeout));
}

INTERCEPT(int, mq_timedsend, int queue, const char* bytes, size_t size, unsigned priority,
          const Time* deadline) {
  LOAD_ORIGINAL(mq_timedsend);
  struct Wait wait = wait_until(CLOCK_REALTIME, deadline, UNLESS_RESTARTED);
  return WAIT_FOR_RESULT(&wait, ETIMEDOUT, real(queue, bytes, size, priority, wait.timeout));
}

INTERCEPT(ssize_t, mq_timedreceive, int queue, char* bytes, size_t size, unsigned* priority,
          const Time* deadline) {
  LOAD_ORIGINAL(mq_timedreceive);
  struct Wait wait = wait_until(CLOCK_REALTIME, deadline, UNLESS_RESTARTED);
  return WAIT_FOR_RESULT(&wait, ETIMEDOUT, real(queue, bytes, size, priority, wait.timeout));
}

INTERCEPT(int, sigtimedwait, const sigset_t* signals, siginfo_t* info, const Time* duration) {
  LOAD_ORIGINAL(sigtimedwait);
  struct Wait wait = wait_for(duration, BY_ANY_HANDLER);
  return WAIT_FOR_RESULT(&wait, EAGAIN, real(signals, info, wait.timeout));
}

// --- sleeps

INTERCEPT(int, clock_nanosleep, clockid_t clock, int flags, const Time* time, Time* left) {
  LOAD_ORIGINAL(clock_nanosleep);
  if (!is_faulty_clock(clock) || !is_finite_time(time)) return real(clock, flags, time, left);
  bool is_absolute = flags & TIMER_ABSTIME;
  struct Wait wait =
      is_absolute ? wait_until(clock, time, BY_ANY_HANDLER) : wait_for(time, BY_ANY_HANDLER);
  int error = WAIT_FOR_ERROR(&wait, real(clock, flags, wait.timeout, NULL) ?: ETIMEDOUT);
  if (error == EINTR && left && !is_absolute) *left = time_left(&wait);
  return error == ETIMEDOUT ? 0 : error;
}

INTERCEPT(int, nanosleep, const Time* duration, Time* left) {
  int error = our_clock_nanosleep(CLOCK_REALTIME, 0, duration, left);
  if (error) errno = error;
  return error ? -1 : 0;
}

INTERCEPT(int, thrd_sleep, const Time* duration, Time* left) {
  int error = our_clock_nanosleep(CLOCK_REALTIME, 0, duration, left);
  return error == 0 ? 0 : error == EINTR ? -1 : -2;
}

INTERCEPT(int, usleep, unsigned microseconds) {
  Time duration = ns_to_timespec(microseconds * 1000L);
  return our_nanosleep(&duration, NULL);
}

INTERCEPT(unsigned, sleep, unsigned seconds) {
  Time left = {seconds, 0};
  return our_nanosleep(&left, &left) == 0 ? 0 : left.tv_sec;
}

// --- polling

// Begins a wait for a timeout in milliseconds, of which a negative one means no limit. `storage`
// must last as long as the wait.
static struct Wait wait_for_ms(int ms, Time* storage) {
  *storage = (Time){ms / 1000, ms % 1000 * (long)MILLION};
  return wait_for(ms < 0 ? NULL : storage, BY_ANY_HANDLER);
}

static int timeout_ms(const struct Wait* wait) {
  return wait->timeout ? (timespec_to_ns(wait->timeout) + MILLION - 1) / MILLION : -1;
}

// Signals that a call's mask blocks stay pending until the call returns, so they must not be
// delivered between its slices. Until `end_masking`, this blocks all signals outside the slices.
static bool begin_masking(const struct Wait* wait, const sigset_t* mask, sigset_t* previous) {
  if (!wait->is_sliced || !mask) return false;
  sigset_t all;
  sigfillset(&all);
  return sigprocmask(SIG_SETMASK, &all, previous) == 0;
}

static int end_masking(bool is_masking, const sigset_t* previous, int result) {
  int saved_errno = errno;
  if (is_masking) sigprocmask(SIG_SETMASK, previous, NULL);
  errno = saved_errno;
  return result;
}

// WAIT_FOR_RESULT for a polling call that takes a signal mask.
#define POLL_WITH_MASK(wait, mask, call)                                           \
  ({                                                                               \
    sigset_t previous;                                                             \
    bool is_masking = begin_masking(wait, mask, &previous);                        \
    end_masking(is_masking, &previous, WAIT_FOR_RESULT(wait, RETURNS_ZERO, call)); \
  })

INTERCEPT(int, poll, void* polled, size_t count, int ms) {
  LOAD_ORIGINAL(poll);
  Time duration;
  struct Wait wait = wait_for_ms(ms, &duration);
  return WAIT_FOR_RESULT(&wait, RETURNS_ZERO, real(polled, count, timeout_ms(&wait)));
}

INTERCEPT(int, ppoll, void* polled, size_t count, const Time* duration, const sigset_t* mask) {
  LOAD_ORIGINAL(ppoll);
  struct Wait wait = wait_for(duration, BY_ANY_HANDLER);
  return POLL_WITH_MASK(&wait, mask, real(polled, count, wait.timeout, mask));
}

// With _FORTIFY_SOURCE, programs call these two functions.
enum { POLLED_BYTES = 8 };

INTERCEPT(int, __poll_chk, void* polled, size_t count, int ms, size_t capacity) {
  if (capacity / POLLED_BYTES < count) abort();
  return our_poll(polled, count, ms);
}

INTERCEPT(int, __ppoll_chk, void* polled, size_t count, const Time* duration, const sigset_t* mask,
          size_t capacity) {
  if (capacity / POLLED_BYTES < count) abort();
  return our_ppoll(polled, count, duration, mask);
}

INTERCEPT(int, epoll_wait, int fd, void* events, int capacity, int ms) {
  LOAD_ORIGINAL(epoll_wait);
  Time duration;
  struct Wait wait = wait_for_ms(ms, &duration);
  return WAIT_FOR_RESULT(&wait, RETURNS_ZERO, real(fd, events, capacity, timeout_ms(&wait)));
}

INTERCEPT(int, epoll_pwait, int fd, void* events, int capacity, int ms, const sigset_t* mask) {
  LOAD_ORIGINAL(epoll_pwait);
  Time duration;
  struct Wait wait = wait_for_ms(ms, &duration);
  return POLL_WITH_MASK(&wait, mask, real(fd, events, capacity, timeout_ms(&wait), mask));
}

// Programs test for this function with a weak symbol, and then find ours even if the C library has
// none.
INTERCEPT(int, epoll_pwait2, int fd, void* events, int capacity, const Time* duration,
          const sigset_t* mask) {
  enum { KERNEL_MASK_BYTES = 8 };
  LOAD_ORIGINAL(epoll_pwait2);
  struct Wait wait = wait_for(duration, BY_ANY_HANDLER);
  return POLL_WITH_MASK(&wait, mask,
                        real ? real(fd, events, capacity, wait.timeout, mask)
                             : raw_syscall6(EPOLL_PWAIT2, fd, (long)events, capacity,
                                            (long)wait.timeout, (long)mask, KERNEL_MASK_BYTES));
}

static void copy_set(void* to, const void* from, size_t bytes) {
  if (to && from) memcpy(to, from, bytes);
}

// Implements a sliced `select` or `pselect`. A slice that times out empties the sets, so each slice
// begins with a copy of the program's sets.
static int select_in_slices(struct Wait* wait, int count, fd_set* sets[3], const sigset_t* mask) {
  static __typeof__(pselect)* _Atomic real;
  LOAD_FUNCTION(real, "pselect", NULL);
  size_t words = (count + 63) / 64, bytes = words * sizeof(uint64_t);
  uint64_t wanted[3][words + 1];
  for (int i = 0; i < 3; i++) copy_set(wanted[i], sets[i], bytes);
  int result = POLL_WITH_MASK(wait, mask, ({
                                for (int i = 0; i < 3; i++) copy_set(sets[i], wanted[i], bytes);
                                real(count, sets[0], sets[1], sets[2], wait->timeout, mask);
                              }));
  for (int i = 0; result == -1 && i < 3; i++) copy_set(sets[i], wanted[i], bytes);
  return result;
}

// Programs may pass their limit of descriptors as the count, with sets of the usual size. The
// kernel then reads only as far as its own table reaches, so the size of the sets is unknown.
static bool has_known_size(int count) { return count >= 0 && count <= FD_SETSIZE; }

INTERCEPT(int, pselect, int count, fd_set* reading, fd_set* writing, fd_set* failing,
          const Time* duration, const sigset_t* mask) {
  LOAD_ORIGINAL(pselect);
  struct Wait wait = wait_for(duration, BY_ANY_HANDLER);
  if (!wait.is_sliced || !has_known_size(count))
    return real(count, reading, writing, failing, duration, mask);
  return select_in_slices(&wait, count, (fd_set*[]){reading, writing, failing}, mask);
}

INTERCEPT(int, select, int count, fd_set* reading, fd_set* writing, fd_set* failing,
          struct timeval* timeout) {
  LOAD_ORIGINAL(select);
  Time duration;
  if (timeout)
    duration =
        (Time){timeout->tv_sec + timeout->tv_usec / MILLION, timeout->tv_usec % MILLION * 1000};
  struct Wait wait = wait_for(timeout ? &duration : NULL, BY_ANY_HANDLER);
  if (!wait.is_sliced || !has_known_size(count))
    return real(count, reading, writing, failing, timeout);
  int result = select_in_slices(&wait, count, (fd_set*[]){reading, writing, failing}, NULL);
  duration = time_left(&wait);
  *timeout = (struct timeval){duration.tv_sec, duration.tv_nsec / 1000};
  return result;
}
