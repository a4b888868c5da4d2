// The futex operations that the libraries know. musl has no <linux/futex.h>.
#pragma once

enum FutexOperation {
  FUTEX_WAIT = 0,  // the only operation whose timeout is relative
  FUTEX_WAKE = 1,
  FUTEX_LOCK_PI = 6,  // the only operation whose deadline is always on the wall clock
  FUTEX_WAIT_BITSET = 9,
  FUTEX_WAKE_BITSET = 10,
  FUTEX_WAIT_REQUEUE_PI = 11,
  FUTEX_LOCK_PI2 = 13,
};
enum { FUTEX_OPERATION_BITS = 127, FUTEX_ON_WALL_CLOCK = 256 };
