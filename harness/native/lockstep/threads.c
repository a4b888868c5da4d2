// Threads, and the calls with which they wait for each other.
#include "scheduler.h"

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

INTERCEPT(int, pthread_join, pthread_t thread, void** result) {
  struct Task* task = task_of(thread);
  if (!task) return ESRCH;
  struct Wait wait = begin_wait(-1);
  while (task->state == TASK_LIVE) keep_waiting(&wait);
  if (result) *result = task->result;
  // A cancelled thread still waits on the baton in its entry, so that entry cannot be reused.
  if (task->result != PTHREAD_CANCELED) task->state = TASK_FREE;
  return 0;
}

// Takes a lock with its non-blocking function. An uncontended lock does not enter the kernel: the
// allocator uses locks before the boot, and in a new child that does not hold the baton yet.
#define ACQUIRE(try_lock, lock)                                  \
  int error = try_lock(lock);                                    \
  if (error != EBUSY) return error;                              \
  struct Wait wait = begin_wait(-1);                             \
  while ((error = try_lock(lock)) == EBUSY) keep_waiting(&wait); \
  return error

INTERCEPT(int, pthread_mutex_lock, pthread_mutex_t* lock) { ACQUIRE(pthread_mutex_trylock, lock); }

INTERCEPT(int, pthread_rwlock_rdlock, pthread_rwlock_t* lock) {
  ACQUIRE(pthread_rwlock_tryrdlock, lock);
}

INTERCEPT(int, pthread_rwlock_wrlock, pthread_rwlock_t* lock) {
  ACQUIRE(pthread_rwlock_trywrlock, lock);
}

static int wait_for_condition(pthread_cond_t* condition, pthread_mutex_t* lock,
                              int64_t deadline_ns) {
  pthread_mutex_unlock(lock);
  block_on(condition, deadline_ns);
  bool was_signalled = this_task->is_runnable;
  our_pthread_mutex_lock(lock);
  return was_signalled ? 0 : ETIMEDOUT;
}

INTERCEPT(int, pthread_cond_wait, pthread_cond_t* condition, pthread_mutex_t* lock) {
  enter_kernel();
  wait_for_condition(condition, lock, NEVER);
  return 0;
}

INTERCEPT(int, pthread_cond_timedwait, pthread_cond_t* condition, pthread_mutex_t* lock,
          const struct timespec* until) {
  enter_kernel();
  int64_t wall_ns = smaller(until->tv_sec, UINT32_MAX) * NANOS + until->tv_nsec;
  return wait_for_condition(condition, lock, wall_ns - kernel->wall_offset_ns);
}

INTERCEPT(int, pthread_condattr_setclock, pthread_condattr_t* attributes, clockid_t clock) {
  (void)attributes;
  if (clock != CLOCK_REALTIME) escape("called pthread_condattr_setclock, which is not simulated");
  return 0;
}

INTERCEPT(int, pthread_cond_broadcast, pthread_cond_t* condition) {
  enter_kernel();
  FOR_EACH_TASK(each) {
    if (each->waits_for == condition && each->pid == this_task->pid) each->is_runnable = true;
  }
  return 0;
}
// POSIX lets a signal wake more than one thread.
INTERCEPT_ALIAS(pthread_cond_signal, pthread_cond_broadcast);
