// Detects that the supervisor may have made a call of the server fail with EINTR.
//
// A signal interrupts a suspended call, which then fails if the handler lacks SA_RESTART. Linux
// never does that to a regular file, so a correct server need not retry. The supervisor cannot
// prevent it: no seccomp flag covers the time before it receives the call, and adding SA_RESTART
// would also restart the blocking calls that a server interrupts on purpose.
//
// The kernel reveals that a call was interrupted, but not by which signal. So each interruption is
// attributed to all of the server's handlers that lack SA_RESTART. Their signal numbers are
// appended to the file that HARNESS_INTERRUPTIONS names, and the harness then trusts no failure.
#include "supervisor_signals.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "paths.h"

#define BIT(number) (1ULL << ((number) - 1))

// A thread causes these signals itself, so they do not arrive while it is suspended.
static const uint64_t SYNCHRONOUS = BIT(SIGSEGV) | BIT(SIGBUS) | BIT(SIGILL) | BIT(SIGFPE) |
                                    BIT(SIGTRAP) | BIT(SIGSYS) | BIT(SIGABRT) | BIT(SIGPIPE) |
                                    BIT(SIGXFSZ);
// The signals of operators and terminals that have not been sent. Most runtimes handle some.
static uint64_t unsent = BIT(SIGTERM) | BIT(SIGINT) | BIT(SIGQUIT) | BIT(SIGHUP) | BIT(SIGTSTP) |
                         BIT(SIGTTIN) | BIT(SIGTTOU) | BIT(SIGWINCH);

// Handlers are tracked by executable, which like them survives fork and changes with exec.
static struct Program {
  struct Program* next;
  int64_t file;
  uint64_t interrupting;  // the signals whose handlers lack SA_RESTART
  uint64_t suspected;     // those of them that may have interrupted a call
  bool is_server;         // it has listened or synced, unlike the shell of a start script
}* programs;

// Returns NULL if the thread has exited or cannot be inspected.
static struct Program* program_of(const Call* call) {
  char link[32];
  struct stat file;
  snprintf(link, sizeof link, "/proc/%u/exe", call->thread);
  if (stat(link, &file) != 0) return NULL;
  for (struct Program* each = programs; each; each = each->next)
    if (each->file == file_id(&file)) return each;
  struct Program* added = malloc(sizeof *added);
  if (!added) exit_with_error("allocate", "memory");
  *added = (struct Program){.next = programs, .file = file_id(&file)};
  return programs = added;
}

static void report_suspected_signals(const struct Program* program) {
  static uint64_t reported;
  uint64_t signals = program->is_server ? program->suspected & ~reported : 0;
  const char* path = signals ? getenv("HARNESS_INTERRUPTIONS") : NULL;
  if (!path) return;
  int fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
  if (fd < 0) return;
  for (int number = 1; number <= 64; number++)
    if (signals & BIT(number)) dprintf(fd, "%d\n", number);
  close(fd);
  reported |= signals;
}

// Call for rt_sigaction with a new action.
void note_sigaction(const Call* call) {
  struct {
    uint64_t handler, flags;
  } action;  // the first fields of the kernel's struct sigaction
  int number = call->args[0];
  struct Program* program = program_of(call);
  if (!program || number < 1 || number > 64 ||
      !read_memory(call, call->args[1], &action, sizeof action))
    return;
  // A child resets its handlers before exec, which leaves those of its parent in place.
  if (action.handler == (uintptr_t)SIG_DFL || action.handler == (uintptr_t)SIG_IGN) return;
  if (action.flags & SA_RESTART)
    program->interrupting &= ~BIT(number);
  else
    program->interrupting |= BIT(number);
}

// Call for `listen` and for syncs.
void note_server_call(const Call* call) {
  struct Program* program = program_of(call);
  if (!program) return;
  program->is_server = true;
  report_suspected_signals(program);
}

void note_forwarded_signal(int number) { unsent &= ~BIT(number); }

void report_interruption(void) {
  for (struct Program* each = programs; each; each = each->next) {
    each->suspected |= each->interrupting & ~SYNCHRONOUS & ~unsent;
    report_suspected_signals(each);
  }
}

// Reports the interruptions since the previous call. The kernel numbers calls consecutively, so a
// missing number is a call that was interrupted before the supervisor received it. Waiting for the
// next call leaves out the interruptions by SIGKILL.
void note_received_call(const Call* call) {
  static uint64_t next_id;
  if (has_lost_response || (next_id && call->id != next_id)) report_interruption();
  has_lost_response = false;
  next_id = call->id + 1;
}
