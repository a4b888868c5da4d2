#include "signals.h"

#include "processes.h"

static struct sigaction server_segv_action;

static int set_real_action(int signal, const struct sigaction* action, struct sigaction* previous) {
  static __typeof__(set_real_action)* real;
  if (!real) real = find_original("sigaction");
  return real(signal, action, previous);
}

void install_trap_handler(int signal, void (*handler)(int, siginfo_t*, void*)) {
  struct sigaction action = {.sa_sigaction = handler,
                             .sa_flags = SA_SIGINFO | SA_NODEFER | SA_RESTART};
  set_real_action(signal, &action, NULL);
}

INTERCEPT(int, sigaction, int signal, const struct sigaction* action, struct sigaction* previous) {
  bool is_reserved = signal == SIGSYS || signal == SIGTRAP || signal == SIGURG;
  if (is_reserved && action) escape("handles the signal %d, which the simulator needs", signal);
  if (signal != SIGSEGV) return set_real_action(signal, action, previous);
  if (previous) *previous = server_segv_action;
  if (action) server_segv_action = *action;
  return 0;
}

static void send_real_signal(int signal) {
  raw_syscall(SYS_tgkill, raw_syscall(SYS_getpid), raw_syscall(SYS_gettid), signal);
}

void terminate_by(int signal) {
  leave_simulation();
  set_real_action(signal, &(struct sigaction){.sa_handler = SIG_DFL}, NULL);
  sigset_t none;
  sigemptyset(&none);
  pthread_sigmask(SIG_SETMASK, &none, NULL);
  send_real_signal(signal);
  for (;;) raw_syscall(SYS_exit_group, 128 + signal);
}

void raise_signal(int signal) {
  struct sigaction action;
  our_sigaction(signal, NULL, &action);
  // The signals that servers send all terminate a process by default.
  if (action.sa_handler == SIG_DFL) terminate_by(signal);
  send_real_signal(signal);
}

void forward_segmentation_fault(siginfo_t* info, void* context) {
  struct sigaction action = server_segv_action;
  if (action.sa_handler == SIG_DFL || action.sa_handler == SIG_IGN) terminate_by(SIGSEGV);
  if (action.sa_flags & SA_RESETHAND) server_segv_action.sa_handler = SIG_DFL;
  if (action.sa_flags & SA_SIGINFO)
    action.sa_sigaction(SIGSEGV, info, context);
  else
    action.sa_handler(SIGSEGV);
}

// Without this, a child that aborts without a handler would die with the baton.
INTERCEPT(void, abort, void) {
  enter_kernel();
  raise_signal(SIGABRT);
  terminate_by(SIGABRT);
}

void post_signal(struct Task* task, int signal) {
  task->pending_signals |= 1ULL << (signal - 1);
  task->is_runnable = true;
}

void deliver_pending_signals(void) {
  while (this_task->pending_signals) {
    int signal = __builtin_ctzll(this_task->pending_signals) + 1;
    this_task->pending_signals &= this_task->pending_signals - 1;
    raise_signal(signal);
  }
}
