// Applies clock faults to calls of `syscall`. The C library has no function for futexes, so Rust's
// standard library, libstdc++ and Abseil all wait in this way.
#include "time_syscalls.h"

#include "futex.h"
#include "intercept.h"
#include "timers.h"
#include "waits.h"

DECLARE_INTERCEPTOR(int, clock_gettime, clockid_t, long);
DECLARE_INTERCEPTOR(int, gettimeofday, long, long);
DECLARE_INTERCEPTOR(time_t, time, long);
DECLARE_INTERCEPTOR(int, clock_nanosleep, clockid_t, int, long, long);
DECLARE_INTERCEPTOR(int, nanosleep, long, long);
DECLARE_INTERCEPTOR(int, poll, long, size_t, int);
DECLARE_INTERCEPTOR(int, epoll_pwait, int, long, int, int, long);
DECLARE_INTERCEPTOR(int, epoll_pwait2, int, long, int, long, long);
DECLARE_INTERCEPTOR(int, timerfd_create, clockid_t, int);
DECLARE_INTERCEPTOR(int, timerfd_settime, int, int, long, long);
DECLARE_INTERCEPTOR(int, timerfd_gettime, int, long);

// Makes a system call whose argument at `position` is a deadline on `clock`.
static long call_until(long call, const long* args, int position, clockid_t clock,
                       enum Interruption interruption) {
  struct Wait wait = wait_until(clock, (const Time*)args[position], interruption);
  long a[6];
  memcpy(a, args, sizeof a);
  return WAIT_FOR_RESULT(
      &wait, ETIMEDOUT,
      (a[position] = (long)wait.timeout, raw_syscall6(call, a[0], a[1], a[2], a[3], a[4], a[5])));
}

// No wake-up is lost between two slices, because each slice compares the futex word again. The
// kernel does the same when it restarts a wait.
static long call_futex(const long* a) {
  clockid_t clock = a[1] & FUTEX_ON_WALL_CLOCK ? CLOCK_REALTIME : CLOCK_MONOTONIC;
  switch (a[1] & FUTEX_OPERATION_BITS) {
    case FUTEX_WAIT: {
      struct Wait wait = wait_for((const Time*)a[3], BY_ANY_HANDLER);
      return WAIT_FOR_RESULT(&wait, ETIMEDOUT,
                             raw_syscall(SYS_futex, a[0], a[1], a[2], wait.timeout));
    }
    case FUTEX_WAIT_BITSET:
      return call_until(SYS_futex, a, 3, clock, BY_ANY_HANDLER);
    case FUTEX_LOCK_PI:
      return call_until(SYS_futex, a, 3, CLOCK_REALTIME, BY_NO_HANDLER);
    case FUTEX_LOCK_PI2:
    case FUTEX_WAIT_REQUEUE_PI:
      return call_until(SYS_futex, a, 3, clock, BY_NO_HANDLER);
    default:
      return raw_syscall6(SYS_futex, a[0], a[1], a[2], a[3], a[4], a[5]);
  }
}

static long with_errno(int error) {
  if (error) errno = error;
  return error ? -1 : 0;
}

bool dispatch_time_syscall(long call, const long* a, long* result) {
  // clang-format off
  switch (call) {
#ifdef SYS_time
    case SYS_time: *result = our_time(a[0]); break;
    case SYS_poll: *result = our_poll(a[0], a[1], a[2]); break;
    case SYS_epoll_wait: *result = our_epoll_pwait(a[0], a[1], a[2], a[3], 0); break;
#endif
    case SYS_clock_gettime: *result = our_clock_gettime(a[0], a[1]); break;
    case SYS_gettimeofday: *result = our_gettimeofday(a[0], a[1]); break;
    case SYS_nanosleep: *result = our_nanosleep(a[0], a[1]); break;
    case SYS_clock_nanosleep: *result = with_errno(our_clock_nanosleep(a[0], a[1], a[2], a[3])); break;
    case SYS_epoll_pwait: *result = our_epoll_pwait(a[0], a[1], a[2], a[3], a[4]); break;
    case EPOLL_PWAIT2: *result = our_epoll_pwait2(a[0], a[1], a[2], a[3], a[4]); break;
    case SYS_futex: *result = call_futex(a); break;
    case FUTEX_WAITV: *result = call_until(call, a, 3, a[4], UNLESS_RESTARTED); break;
    case FUTEX2_WAIT: *result = call_until(call, a, 4, a[5], UNLESS_RESTARTED); break;
    case SYS_mq_timedsend:
    case SYS_mq_timedreceive: *result = call_until(call, a, 4, CLOCK_REALTIME, UNLESS_RESTARTED); break;
    case SYS_timerfd_create: *result = our_timerfd_create(a[0], a[1]); break;
    case SYS_timerfd_settime: *result = our_timerfd_settime(a[0], a[1], a[2], a[3]); break;
    case SYS_timerfd_gettime: *result = our_timerfd_gettime(a[0], a[1]); break;
    case SYS_timer_create: *result = create_kernel_timer(a[0], (void*)a[1], (int*)a[2]); break;
    case SYS_timer_settime: *result = set_timer(KERNEL_TIMER, (int)a[0], a[1], (void*)a[2], (void*)a[3]); break;
    case SYS_timer_gettime: *result = get_timer(KERNEL_TIMER, (int)a[0], (void*)a[1]); break;
    case SYS_timer_delete: forget_timer(KERNEL_TIMER, (int)a[0]); return false;
    default: return false;
  }
  // clang-format on
  return true;
}
