// The state of the simulated kernel under one server.
//
// It is in shared memory, so that the server's fork children use the same sockets, clock and
// scheduler. It needs no locks, because only the task that holds the baton runs.
#pragma once

#include <pthread.h>
#include <semaphore.h>

#include "../preload/intercept.h"
#include "protocol.h"

enum { MICROSECOND = 1000, MILLISECOND = 1000000 };
#define NEVER INT64_MAX
enum { MAX_TASKS = 256, MAX_SOCKETS = 2048, OUTPUT_BYTES = 64 << 10 };

// A time on the monotonic clock, or on the wall clock, whose jumps then move it.
struct Deadline {
  int64_t ns;
  bool is_on_wall_clock;
};
#define NO_DEADLINE ((struct Deadline){.ns = NEVER})

// A thread or a fork child.
struct Task {
  enum { TASK_FREE, TASK_LIVE, TASK_ENDED } state;
  sem_t baton;  // posted when the task may run
  bool is_runnable;
  const void* waits_for;  // a condition variable, a futex, `ANY_CHANGE` or `ONLY_TIME`
  struct Deadline deadline;
  int pid, real_pid, real_tid;
  uint64_t pending_signals;  // a bit for each signal
  pthread_t thread;
  void* (*main)(void*);
  void *argument, *result;
  // Since the task last offered to wait: the time charged to it, and its latest consecutive reads
  // of the monotonic clock.
  int64_t computing_ns, monotonic_reads;
};

struct Socket {
  int id;          // 0 for an unused entry
  int references;  // descriptors in all processes
  enum { SOCKET_UNCONNECTED, SOCKET_LISTENING, SOCKET_CONNECTING, SOCKET_CONNECTED } state;
  bool awaits_accept, has_ended, is_congested;
  bool has_reported_unread;  // the flag of the last UNREAD message
  int error;
  PackedAddress local, peer;
  int64_t receive_timeout_ns, send_timeout_ns;  // 0 for none
  int64_t unread_begin, unread_end;             // in the socket's receive buffer
  int64_t unreported_bytes;                     // read, but not yet reported with CONSUMED
  int64_t sent_in_turn;
};

struct Kernel {
  int64_t now_ns, wall_offset_ns, turn_began_ns, longest_computation_ns;
  bool needs_driver;  // a socket can send no more until the next turn
  bool shortens_reads;
  uint64_t random_state;
  int64_t ip;
  int cpu;
  int resumptions;  // how often the process has been resumed after a pause
  int main_pid, last_pid;
  int exiting_real_pid;  // a child that has passed the baton on, and may not have exited yet
  struct Task* running;
  int task_count, socket_count;  // later entries of the tables are unused
  int last_socket_id;
  size_t output_size;
  struct Task tasks[MAX_TASKS];
  struct Socket sockets[MAX_SOCKETS];
  char output[OUTPUT_BYTES];
  char receive_buffers[MAX_SOCKETS][SOCKET_BUFFER_BYTES];
};

#define FOR_EACH_TASK(each) \
  for (struct Task* each = kernel->tasks; each < kernel->tasks + kernel->task_count; each++)
#define FOR_EACH_SOCKET(each) \
  for (struct Socket* each = kernel->sockets; each < kernel->sockets + kernel->socket_count; each++)

extern struct Kernel* kernel;
extern __thread struct Task* this_task __attribute__((tls_model("initial-exec")));
// Whether this process has left the simulation, and is about to exit.
extern bool has_left;

// Every intercepted function calls this before it uses `kernel`.
void enter_kernel(void);
// Ends the run with an error. The message continues a sentence that begins with the server's name.
_Noreturn void escape(const char* format, ...) __attribute__((format(printf, 1, 2)));
uint64_t random_bits(void);
int64_t random_between(int64_t low, int64_t high);

static inline int fail_with(int error) {
  errno = error;
  return -1;
}

static inline int64_t smaller(int64_t a, int64_t b) { return a < b ? a : b; }
