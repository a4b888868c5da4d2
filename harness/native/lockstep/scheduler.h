// Runs one task at a time, in an order that the seed chooses, and advances virtual time.
#pragma once

#include "kernel.h"

// What a task waits for, if not a condition variable or a futex.
#define ANY_CHANGE ((const void*)1)  // an event from the driver, or progress of another task
#define ONLY_TIME ((const void*)2)

// A blocking call in progress. Use it as in:
//
//   struct Wait wait = begin_wait(timeout_ns);
//   while (!is_ready() && keep_waiting(&wait)) continue;
struct Wait {
  struct Deadline deadline;
  bool has_blocked;
};

// A negative timeout means none.
struct Wait begin_wait(int64_t timeout_ns);
struct Wait begin_wait_until(struct Deadline deadline);
// Blocks until anything may have changed. Returns false at once if the deadline has passed.
bool keep_waiting(struct Wait* wait);
// Blocks until another task makes this one runnable, or until the deadline.
void block_on(const void* condition, struct Deadline deadline);
void sleep_for(int64_t ns);
void sleep_until(struct Deadline deadline);
bool has_passed(struct Deadline deadline);

// Ends the running task's current computation, whose length the driver is told.
void end_computation(void);
// Lets virtual time pass for work of this task. Another task may run before it returns.
void charge(int64_t ns);

// The new task does not run until the caller has set `is_runnable`.
struct Task* create_task(int pid, int real_pid);
// The first call of a new thread or child. It returns when that task is scheduled.
void start_task(struct Task* task);
// The last call of a thread or child.
void end_task(void);
