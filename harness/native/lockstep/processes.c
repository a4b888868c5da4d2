// Process ids, fork children and exits.
#include "processes.h"

#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include "../preload/simulator.h"
#include "descriptors.h"
#include "driver.h"
#include "scheduler.h"
#include "signals.h"

INTERCEPT(pid_t, getpid, void) {
  enter_kernel();
  return this_task->pid;
}

INTERCEPT(pid_t, fork, void) {
  LOAD_ORIGINAL(fork);
  enter_kernel();
  if (harness_should_fail && harness_should_fail(FORKS)) return -1;
  struct Task* child = create_task(++kernel->last_pid, 0);
  share_sockets_with_child();
  pid_t real_pid = real();
  if (real_pid < 0) escape("cannot fork, because the machine is at a limit (error %d)", errno);
  if (real_pid > 0) {
    child->real_pid = real_pid;
    child->is_runnable = true;
    return child->pid;
  }
  raw_syscall(SYS_prctl, PR_SET_PDEATHSIG, SIGKILL);
  // If the parent was killed before that call, no signal will come, and no baton either.
  if (raw_syscall(SYS_getppid) != this_task->real_pid) raw_syscall(SYS_exit_group, 1);
  start_task(child);
  return 0;
}

__attribute__((destructor)) void leave_simulation(void) {
  enter_kernel();
  if (has_left) return;
  has_left = true;
  close_all_sockets();
  if (this_task->pid == kernel->main_pid) {
    end_last_turn();
  } else {
    kernel->exiting_real_pid = this_task->real_pid;
    end_task();
  }
}

INTERCEPT(void, _exit, int code) {
  leave_simulation();
  for (;;) raw_syscall(SYS_exit_group, code);
}

// Returns a child that has not been reaped, and preferably one that has exited. `pid` is -1 for
// any.
static struct Task* find_child(pid_t pid) {
  struct Task* found = NULL;
  FOR_EACH_TASK(each) {
    bool is_child = each->state != TASK_FREE && each->pid != kernel->main_pid;
    if (!is_child || (pid > 0 && each->pid != pid)) continue;
    if (!found || each->state == TASK_ENDED) found = each;
  }
  return found;
}

INTERCEPT(int, kill, pid_t pid, int signal) {
  enter_kernel();
  if (pid == this_task->pid) {
    if (signal) raise_signal(signal);
    return 0;
  }
  struct Task* task = pid == kernel->main_pid ? &kernel->tasks[0] : NULL;
  if (!task && pid > 0) task = find_child(pid);
  if (!task) return fail_with(ESRCH);
  if (signal) post_signal(task, signal);
  return 0;
}

INTERCEPT(pid_t, waitpid, pid_t pid, int* status, int options) {
  struct Wait wait = begin_wait(options & WNOHANG ? 0 : -1);
  if (this_task->pid != kernel->main_pid || !find_child(pid)) return fail_with(ECHILD);
  while (find_child(pid)->state != TASK_ENDED) {
    if (!keep_waiting(&wait)) return 0;
  }
  struct Task* child = find_child(pid);
  raw_syscall(SYS_wait4, child->real_pid, status, 0);
  child->state = TASK_FREE;
  return child->pid;
}
