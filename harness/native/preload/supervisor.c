// A launcher that injects disk faults into static and Go binaries, without root:
//
//     harness-supervisor DATA_DIRECTORY PROGRAM [ARGUMENT...]
//
// A seccomp filter suspends each file operation of the program and its descendants. The supervisor
// records the operation in the same journal as the LD_PRELOAD library, and then lets the kernel
// execute it, or returns an injected error. See seccomp_unotify(2).
//
// The supervisor executes no call for the server, except for a short write on a full disk. A
// signal, such as Go's SIGURG, can interrupt and restart a suspended call at any time. Recording a
// call twice is harmless, but executing it twice is not. SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
// would prevent most restarts, but a thread that waits for a paused supervisor could then be
// neither stopped nor frozen. Without SA_RESTART the call fails instead; see supervisor_signals.c.
//
// This file starts the server, forwards signals to it, and exits with its status.
//
// The supervisor is the server's parent and adopts its orphans, because Yama's ptrace_scope 1 lets
// a process read only the memory of its descendants.
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/time.h>
#include <sys/wait.h>

#include "directories.h"
#include "supervisor_calls.h"
#include "supervisor_pending.h"
#include "supervisor_signals.h"

enum { MIN_LISTENER_FD = 200 };  // above the descriptors that shell scripts usually redirect
enum { LOG_FLUSH_US = 50000 };   // time for a descendant such as `tee` to copy the last output
// SECCOMP_IOCTL_NOTIF_SET_FLAGS, and its flag for faster context switches since Linux 6.6.
enum { SET_FLAGS = 0x40082104, SYNC_WAKE_UP = 1 };

static pid_t child;      // the started process; 0 after its exit
static pid_t listening;  // the latest process to call `listen` while no earlier one was alive
static bool is_terminating, is_exiting;
static int exit_status;

static bool is_alive(pid_t process) { return process && kill(process, 0) == 0; }

// Counts a call of `listen`, which identifies the server if the child only launches a daemon.
static void note_listen(const Call* call) {
  if (call->arch != AUDIT_ARCH || call->call != SYS_listen) return;
  disk->listens++;
  if (!is_alive(listening)) listening = process_of(call);
}

// Starts the program under the filter, with the signal mask `mask`. Sets `child` and `listener`.
static void start_child(char** argv, const sigset_t* mask) {
  // The child reports through memory, because its writes would wait for the supervisor.
  volatile struct {
    int listener, error;
  }* report = mmap(NULL, sizeof *report, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (report == MAP_FAILED) exit_with_error("start", argv[0]);
  pid_t parent = getpid();
  // Until exec, the parent waits and shares the child's descriptors, so it receives the listener.
  child = raw_syscall(SYS_clone, CLONE_VFORK | CLONE_FILES | SIGCHLD);
  if (child < 0) exit_with_error("start", argv[0]);
  if (child == 0) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent) _exit(1);
    sigprocmask(SIG_SETMASK, mask, NULL);
    // The server inherits a copy of the listener. Without that copy, its calls would fail with
    // ENOSYS between the supervisor's SIGKILL and its own.
    int fd = install_supervisor_filter();
    report->listener = fd < 0 ? fd : fcntl(fd, F_DUPFD, MIN_LISTENER_FD);
    if (report->listener >= 0) execvp(argv[0], argv);
    report->error = errno;
    _exit(1);
  }
  listener = report->listener;
  errno = report->error;
  if (listener < 0) exit_with_error("use", "seccomp user notification (Linux 5.7 or later)");
  if (errno) exit_with_error("run", argv[0]);
  raw_syscall(SYS_ioctl, listener, SET_FLAGS, SYNC_WAKE_UP);
}

static _Noreturn void exit_like_server(void) {
  record_completed_changes(0);
  if (WIFEXITED(exit_status)) _exit(WEXITSTATUS(exit_status));
  int number = WTERMSIG(exit_status);
  sigset_t fatal;
  sigemptyset(&fatal);
  sigaddset(&fatal, number);
  prctl(PR_SET_DUMPABLE, 0);  // a core dump would replace the server's
  signal(number, SIG_DFL);
  sigprocmask(SIG_UNBLOCK, &fatal, NULL);
  raise(number);
  _exit(128 + number);  // the first process of a container cannot signal itself
}

static void exit_after_log_flush(void) {
  is_exiting = true;
  setitimer(ITIMER_REAL, &(struct itimerval){.it_value.tv_usec = LOG_FLUSH_US}, NULL);
}

static void reap_children(void) {
  int status;
  pid_t exited;
  while ((exited = waitpid(-1, &status, WNOHANG)) > 0) {
    pid_t server = child ? child : listening;
    if (is_exiting || (server && exited != server)) continue;
    exit_status = status;
    // A server may give up after EINTR without another call that would reveal the interruption.
    bool was_killed = is_terminating || (WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
    if (status && !was_killed) report_interruption();
    bool may_have_daemon = !listening || is_alive(listening);
    if (server && (status || is_terminating || !may_have_daemon)) exit_after_log_flush();
    child = 0;
  }
  if (exited < 0) exit_like_server();  // no descendant is left
}

static void handle_signal(int number) {
  if (number == SIGCHLD) {
    reap_children();
  } else if (is_exiting) {
    if (number == SIGALRM) exit_like_server();
  } else if (child || listening) {
    is_terminating |= number == SIGTERM;
    note_forwarded_signal(number);
    kill(child ? child : listening, number);
  }
}

static _Noreturn void serve(int signals) {
  struct pollfd sources[] = {{listener, POLLIN, 0}, {signals, POLLIN, 0}};
  for (;;) {
    if (poll(sources, 2, release_due_syncs() ? SLOW_SYNC_POLL_NS / MILLION : -1) <= 0) continue;
    if (sources[0].revents & POLLIN) {
      Call call = {0};
      if (raw_syscall(SYS_ioctl, listener, RECEIVE, &call) == 0) {
        note_listen(&call);
        handle_call(&call);
      } else if (errno != ENOENT && errno != EINTR) {  // ENOENT: a signal has interrupted the call
        exit_with_error("receive", "a system call");
      }
    } else if (sources[0].revents & POLLHUP) {
      sources[0].fd = -1;
    }
    struct signalfd_siginfo received;
    if (sources[1].revents && read(signals, &received, sizeof received) > 0)
      handle_signal(received.ssi_signo);
  }
}

int main(int argc, char** argv) {
  if (argc < 3) {
    fputs("usage: harness-supervisor DATA_DIRECTORY PROGRAM [ARGUMENT...]\n", stderr);
    return 2;
  }
  open_disk(argv[1]);
  begin_journal(false);
  sigset_t handled, original;
  sigfillset(&handled);
  sigdelset(&handled, SIGCONT);  // the harness pauses and resumes each process itself
  signal(SIGCHLD, SIG_DFL);      // if SIGCHLD is ignored, the kernel discards exit statuses
  sigprocmask(SIG_BLOCK, &handled, &original);
  int signals = signalfd(-1, &handled, SFD_CLOEXEC | SFD_NONBLOCK);
  if (signals < 0 || prctl(PR_SET_CHILD_SUBREAPER, 1) != 0) exit_with_error("watch", "the server");
  start_child(argv + 2, &original);
  serve(signals);
}
