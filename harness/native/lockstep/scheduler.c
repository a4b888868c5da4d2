#include "scheduler.h"

#include <sched.h>
#include <sys/wait.h>

#include "driver.h"
#include "signals.h"

// A turn ends after this much virtual time, so that a busy server still receives events and faults.
enum { TURN_NS = MILLISECOND };
// Linux lets a timer expire up to 50 microseconds late, and then has to schedule the thread.
enum { MIN_OVERSLEEP_NS = 10 * MICROSECOND, MAX_OVERSLEEP_NS = 150 * MICROSECOND };
// One in this many charges lets another task run, as if the two had run in parallel.
enum { PREEMPTION_ODDS = 16 };

struct Task* create_task(int pid, int real_pid) {
  struct Task* task = kernel->tasks;
  while (task < kernel->tasks + kernel->task_count && task->state != TASK_FREE) task++;
  if (task == kernel->tasks + MAX_TASKS) escape("has more than %d threads", MAX_TASKS);
  if (task == kernel->tasks + kernel->task_count) kernel->task_count++;
  *task = (struct Task){.state = TASK_LIVE,
                        .waits_for = ONLY_TIME,
                        .deadline = NO_DEADLINE,
                        .pid = pid,
                        .real_pid = real_pid};
  sem_init(&task->baton, true, 0);
  return task;
}

static void announce_change(const struct Task* except) {
  FOR_EACH_TASK(each) {
    if (each->waits_for == ANY_CHANGE && each != except) each->is_runnable = true;
  }
}

// Returns a deadline on the monotonic clock, as of the wall clock's current offset.
static int64_t monotonic_ns(struct Deadline deadline) {
  return deadline.is_on_wall_clock ? deadline.ns - kernel->wall_offset_ns : deadline.ns;
}

bool has_passed(struct Deadline deadline) { return kernel->now_ns >= monotonic_ns(deadline); }

static struct Deadline after(int64_t ns) { return (struct Deadline){.ns = kernel->now_ns + ns}; }

static bool is_wall_clock_awaited(void) {
  FOR_EACH_TASK(each) {
    if (each->state == TASK_LIVE && each->deadline.is_on_wall_clock) return true;
  }
  return false;
}

// Returns a random task that can run now, or NULL. Stores when the first task can run.
static struct Task* choose_task(int64_t* earliest_ns) {
  struct Task* chosen = NULL;
  int candidates = 0;
  *earliest_ns = NEVER;
  FOR_EACH_TASK(each) {
    if (each->state != TASK_LIVE) continue;
    int64_t due_ns = each->is_runnable ? kernel->now_ns : monotonic_ns(each->deadline);
    *earliest_ns = smaller(*earliest_ns, due_ns);
    if (due_ns <= kernel->now_ns && random_between(1, ++candidates) == 1) chosen = each;
  }
  return chosen;
}

static bool is_turn_over(void) { return kernel->now_ns - kernel->turn_began_ns >= TURN_NS; }

// Returns the task to run next, after giving the driver as many turns as that takes.
static struct Task* next_task(void) {
  for (;;) {
    int64_t earliest_ns;
    struct Task* chosen = choose_task(&earliest_ns);
    if (chosen && !is_turn_over()) return chosen;
    end_turn(kernel->needs_driver ? kernel->now_ns : earliest_ns, is_wall_clock_awaited());
    begin_turn();
    announce_change(NULL);
  }
}

static void pass_baton(struct Task* next) {
  kernel->running = next;
  sem_post(&next->baton);
}

// Moves this thread to the driver's CPU. The two never run at the same time, and waking a thread on
// another CPU costs several times as much as a turn.
static void follow_driver(void) {
  static __thread int cpu __attribute__((tls_model("initial-exec"))) = -1;
  if (kernel->cpu == cpu || kernel->cpu < 0 || kernel->cpu >= CPU_SETSIZE) return;
  cpu = kernel->cpu;
  cpu_set_t only;
  CPU_ZERO(&only);
  CPU_SET(cpu, &only);
  raw_syscall(SYS_sched_setaffinity, 0, sizeof only, &only);
}

static void resume(void) {
  // An exiting child closes its pipes only after it has passed the baton on.
  if (kernel->exiting_real_pid && this_task->pid == kernel->main_pid) {
    siginfo_t unused;
    raw_syscall(SYS_waitid, P_PID, kernel->exiting_real_pid, &unused, WEXITED | WNOWAIT);
    kernel->exiting_real_pid = 0;
  }
  follow_driver();
  deliver_pending_signals();
}

static void await_baton(void) {
  while (sem_wait(&this_task->baton) != 0) continue;
  resume();
}

void start_task(struct Task* task) {
  this_task = task;
  task->real_tid = raw_syscall(SYS_gettid);
  await_baton();
}

// `has_progressed` is whether the task has done anything since it last blocked. If not, it wakes no
// other task; two idle tasks would otherwise wake each other for ever.
static void block(const void* waits_for, struct Deadline deadline, bool has_progressed) {
  if (has_left) escape("waits for something while it exits");
  int saved_errno = errno;
  this_task->waits_for = waits_for;
  this_task->deadline = deadline;
  this_task->is_runnable = false;
  if (has_progressed) announce_change(this_task);
  struct Task* next = next_task();
  if (next == this_task) {
    resume();
  } else {
    pass_baton(next);
    await_baton();
  }
  errno = saved_errno;
}

void end_task(void) {
  this_task->state = TASK_ENDED;
  announce_change(this_task);
  pass_baton(next_task());
}

void end_computation(void) { this_task->computing_ns = this_task->monotonic_reads = 0; }

void block_on(const void* condition, struct Deadline deadline) {
  end_computation();
  block(condition, deadline, true);
}

struct Wait begin_wait(int64_t timeout_ns) {
  enter_kernel();
  if (timeout_ns == 0) return (struct Wait){.deadline = after(0)};
  end_computation();
  if (timeout_ns < 0) return (struct Wait){.deadline = NO_DEADLINE};
  int64_t oversleep_ns = random_between(MIN_OVERSLEEP_NS, MAX_OVERSLEEP_NS);
  return (struct Wait){.deadline = after(timeout_ns + oversleep_ns)};
}

struct Wait begin_wait_until(struct Deadline deadline) {
  enter_kernel();
  end_computation();
  return (struct Wait){.deadline = deadline};
}

bool keep_waiting(struct Wait* wait) {
  if (has_passed(wait->deadline)) return false;
  block(ANY_CHANGE, wait->deadline, !wait->has_blocked);
  wait->has_blocked = true;
  return true;
}

void sleep_until(struct Deadline deadline) {
  while (!has_passed(deadline)) block_on(ONLY_TIME, deadline);
}

void sleep_for(int64_t ns) {
  struct Deadline deadline = begin_wait(ns > 0 ? ns : 1).deadline;
  while (!has_passed(deadline)) block(ONLY_TIME, deadline, true);
}

void charge(int64_t ns) {
  enter_kernel();
  if (has_left) return;
  kernel->now_ns += ns;
  this_task->computing_ns += ns;
  if (this_task->computing_ns > kernel->longest_computation_ns)
    kernel->longest_computation_ns = this_task->computing_ns;
  if (is_turn_over() || random_between(1, PREEMPTION_ODDS) == 1) block(ONLY_TIME, after(0), true);
}
