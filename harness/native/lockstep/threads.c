// Threads, and the calls with which they wait for each other.
#include <threads.h>

#include "../preload/futex.h"
#include "../preload/simulator.h"
#include "clocks.h"
#include "scheduler.h"

typedef const struct timespec* Until;

static _Noreturn void* run_thread(void* task) {
  start_task(task);
  this_task->result = this_task->main(this_task->argument);
  end_task();
  // Returning would run the destructors of thread-local data, such as the allocator's, while
  // another task holds the baton.
  for (;;) raw_syscall(SYS_exit, 0);
}

INTERCEPT(int, pthread_create, pthread_t* thread, const pthread_attr_t* attributes,
          void* (*main)(void*), void* argument) {
  LOAD_ORIGINAL(pthread_create);
  enter_kernel();
  struct Task* task = create_task(this_task->pid, this_task->real_pid);
  task->main = main;
  task->argument = argument;
  int error = real(thread, attributes, run_thread, task);
  if (error) escape("cannot start a thread, because the machine is at a limit (error %d)", error);
  task->thread = *thread;
  task->is_runnable = true;
  return 0;
}

static struct Task* task_of(pthread_t thread) {
  enter_kernel();
  FOR_EACH_TASK(each) {
    bool is_here = each->state != TASK_FREE && each->pid == this_task->pid;
    if (is_here && pthread_equal(each->thread, thread)) return each;
  }
  return NULL;
}

// The thread is never scheduled again.
INTERCEPT(int, pthread_cancel, pthread_t thread) {
  struct Task* task = task_of(thread);
  if (!task) return ESRCH;
  task->state = TASK_ENDED;
  task->result = PTHREAD_CANCELED;
  return 0;
}

INTERCEPT(int, pthread_clockjoin_np, pthread_t thread, void** result, clockid_t clock,
          Until until) {
  struct Task* task = task_of(thread);
  if (!task) return ESRCH;
  struct Wait wait = begin_wait_until(deadline_at(clock, until));
  while (task->state == TASK_LIVE) {
    if (!keep_waiting(&wait)) return ETIMEDOUT;
  }
  if (result) *result = task->result;
  // A cancelled thread still waits on the baton in its entry, so that entry cannot be reused.
  if (task->result != PTHREAD_CANCELED) task->state = TASK_FREE;
  return 0;
}

INTERCEPT(int, pthread_timedjoin_np, pthread_t thread, void** result, Until until) {
  return our_pthread_clockjoin_np(thread, result, CLOCK_REALTIME, until);
}

INTERCEPT(int, pthread_join, pthread_t thread, void** result) {
  return our_pthread_timedjoin_np(thread, result, NULL);
}

// --- locks and semaphores

// Takes a lock with its non-blocking function. An uncontended lock does not enter the kernel: the
// allocator uses locks before the boot, and in a new child that does not hold the baton yet.
#define ACQUIRE(try_lock, lock, clock, until)                     \
  int error = try_lock(lock);                                     \
  if (error != EBUSY) return error;                               \
  struct Wait wait = begin_wait_until(deadline_at(clock, until)); \
  while ((error = try_lock(lock)) == EBUSY) {                     \
    if (!keep_waiting(&wait)) return ETIMEDOUT;                   \
  }                                                               \
  return error

#define INTERCEPT_LOCK(Lock, try_lock, name, timed_name, clock_name)     \
  INTERCEPT(int, clock_name, Lock* lock, clockid_t clock, Until until) { \
    ACQUIRE(try_lock, lock, clock, until);                               \
  }                                                                      \
  INTERCEPT(int, timed_name, Lock* lock, Until until) {                  \
    return our_##clock_name(lock, CLOCK_REALTIME, until);                \
  }                                                                      \
  INTERCEPT(int, name, Lock* lock) { return our_##timed_name(lock, NULL); }
INTERCEPT_LOCK(pthread_mutex_t, pthread_mutex_trylock, pthread_mutex_lock, pthread_mutex_timedlock,
               pthread_mutex_clocklock)
INTERCEPT_LOCK(pthread_rwlock_t, pthread_rwlock_tryrdlock, pthread_rwlock_rdlock,
               pthread_rwlock_timedrdlock, pthread_rwlock_clockrdlock)
INTERCEPT_LOCK(pthread_rwlock_t, pthread_rwlock_trywrlock, pthread_rwlock_wrlock,
               pthread_rwlock_timedwrlock, pthread_rwlock_clockwrlock)

static int try_semaphore(sem_t* semaphore) {
  return sem_trywait(semaphore) == 0 ? 0 : errno == EAGAIN ? EBUSY : errno;
}

static int take_semaphore(sem_t* semaphore, clockid_t clock, Until until) {
  ACQUIRE(try_semaphore, semaphore, clock, until);
}

INTERCEPT(int, sem_clockwait, sem_t* semaphore, clockid_t clock, Until until) {
  int error = take_semaphore(semaphore, clock, until);
  return error ? fail_with(error) : 0;
}

INTERCEPT(int, sem_timedwait, sem_t* semaphore, Until until) {
  return our_sem_clockwait(semaphore, CLOCK_REALTIME, until);
}

// --- condition variables and futexes

// Wakes up to `limit` tasks that wait for an address, and returns their number.
static int wake(const void* address, int limit) {
  enter_kernel();
  int count = 0;
  FOR_EACH_TASK(each) {
    bool is_waiting =
        each->state == TASK_LIVE && each->waits_for == address && each->pid == this_task->pid;
    if (!is_waiting || each->is_runnable || count == limit) continue;
    each->is_runnable = true;
    count++;
  }
  return count;
}

// The C library never sees a wait or a signal, so a condition variable holds only its clock. The
// static initializer leaves zero there, which is CLOCK_REALTIME.
INTERCEPT(int, pthread_cond_init, pthread_cond_t* condition, const pthread_condattr_t* attributes) {
  clockid_t clock = CLOCK_REALTIME;
  if (attributes) pthread_condattr_getclock(attributes, &clock);
  memset(condition, 0, sizeof *condition);
  memcpy(condition, &clock, sizeof clock);
  return 0;
}

INTERCEPT(int, pthread_cond_clockwait, pthread_cond_t* condition, pthread_mutex_t* lock,
          clockid_t clock, Until until) {
  enter_kernel();
  pthread_mutex_unlock(lock);
  block_on(condition, deadline_at(clock, until));
  bool was_signalled = this_task->is_runnable;
  our_pthread_mutex_lock(lock);
  return was_signalled ? 0 : ETIMEDOUT;
}

INTERCEPT(int, pthread_cond_timedwait, pthread_cond_t* condition, pthread_mutex_t* lock,
          Until until) {
  clockid_t clock;
  memcpy(&clock, condition, sizeof clock);
  return our_pthread_cond_clockwait(condition, lock, clock, until);
}

INTERCEPT(int, pthread_cond_wait, pthread_cond_t* condition, pthread_mutex_t* lock) {
  return our_pthread_cond_timedwait(condition, lock, NULL);
}

INTERCEPT(int, pthread_cond_broadcast, pthread_cond_t* condition) {
  wake(condition, MAX_TASKS);
  return 0;
}
// POSIX lets a signal wake more than one thread.
INTERCEPT_ALIAS(pthread_cond_signal, pthread_cond_broadcast);

static int wait_on_futex(const int* word, int expected, struct Deadline deadline) {
  enter_kernel();
  if (*word != expected) return fail_with(EAGAIN);
  block_on(word, deadline);
  this_task->waits_for = ONLY_TIME;  // so that this task uses up no later wake-up
  return this_task->is_runnable ? 0 : fail_with(ETIMEDOUT);
}

// Bit sets are ignored, so a wake-up for some bits wakes all waiters, which futex(2) allows.
bool harness_simulate_futex(const long* args, long* result) {
  const int* word = (const int*)args[0];
  clockid_t clock = args[1] & FUTEX_ON_WALL_CLOCK ? CLOCK_REALTIME : CLOCK_MONOTONIC;
  switch (args[1] & FUTEX_OPERATION_BITS) {
    case FUTEX_WAIT:
      *result = wait_on_futex(word, args[2], deadline_after((Until)args[3]));
      return true;
    case FUTEX_WAIT_BITSET:
      *result = wait_on_futex(word, args[2], deadline_at(clock, (Until)args[3]));
      return true;
    case FUTEX_WAKE:
      *result = wake(word, args[2]);
      return true;
    case FUTEX_WAKE_BITSET:
      *result = smaller(wake(word, MAX_TASKS), (int)args[2]);
      return true;
    default:
      return false;
  }
}

// --- C11, whose types glibc lays out like those of POSIX

static int to_c11(int error) {
  return error == 0 ? thrd_success : error == ETIMEDOUT ? thrd_timedout : thrd_error;
}

INTERCEPT(int, mtx_timedlock, void* lock, Until until) {
  return to_c11(our_pthread_mutex_timedlock(lock, until));
}

INTERCEPT(int, mtx_lock, void* lock) { return our_mtx_timedlock(lock, NULL); }

INTERCEPT(int, cnd_timedwait, void* condition, void* lock, Until until) {
  return to_c11(our_pthread_cond_timedwait(condition, lock, until));
}

INTERCEPT(int, cnd_wait, void* condition, void* lock) {
  return our_cnd_timedwait(condition, lock, NULL);
}
INTERCEPT_ALIAS(cnd_signal, pthread_cond_broadcast);
INTERCEPT_ALIAS(cnd_broadcast, pthread_cond_broadcast);
