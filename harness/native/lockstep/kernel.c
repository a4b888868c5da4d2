// An LD_PRELOAD library that runs an unmodified Redis or Valkey server in the simulator.
//
// It replaces the C library's clocks, randomness, process ids, sockets and polling, and runs one
// thread or fork child at a time. Files and pipes stay real. See docs/design/real-servers.md.
//
// This file creates the simulated kernel.
#include "kernel.h"

#include <stdarg.h>
#include <stdio.h>
#include <sys/mman.h>

#include "driver.h"
#include "scheduler.h"

struct Kernel* kernel;
__thread struct Task* this_task;
bool has_left;

// Runs at the first intercepted call, because an allocator reads the clock before any constructor.
static void boot(void) {
  long address = raw_syscall6(SYS_mmap, 0, sizeof *kernel, PROT_READ | PROT_WRITE,
                              MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (address == -1) escape("cannot reserve memory for its sockets (error %d)", errno);
  kernel = (struct Kernel*)address;
  struct Message start = receive_start();
  kernel->random_state = start.start.seed;
  kernel->ip = start.start.ip;
  kernel->main_pid = kernel->last_pid = start.start.pid;
  kernel->running = this_task = create_task(kernel->main_pid, raw_syscall(SYS_getpid));
  this_task->real_tid = this_task->real_pid;
  this_task->thread = pthread_self();
  begin_turn();
}

void enter_kernel(void) {
  if (!kernel) boot();
  if (!this_task) escape("runs a thread that the simulator did not start");
  if (kernel->running != this_task && !has_left) escape("runs two threads at the same time");
}

void escape(const char* format, ...) {
  char text[300];
  va_list arguments;
  va_start(arguments, format);
  int size = vsnprintf(text, sizeof text, format, arguments);
  va_end(arguments);
  send_escape(text, smaller(size, sizeof text - 1));
  for (;;) raw_syscall(SYS_exit_group, 1);
}

// Declared by intercept.h.
void exit_with_error(const char* what, const char* name) { escape("cannot %s %s", what, name); }

// SplitMix64 (Steele, Lea and Flood, 2014).
uint64_t random_bits(void) {
  uint64_t bits = kernel->random_state += 0x9E3779B97F4A7C15;
  bits = (bits ^ (bits >> 30)) * 0xBF58476D1CE4E5B9;
  bits = (bits ^ (bits >> 27)) * 0x94D049BB133111EB;
  return bits ^ (bits >> 31);
}

// Returns a number from `low` to `high`, both included.
int64_t random_between(int64_t low, int64_t high) {
  return low + (int64_t)(random_bits() % (uint64_t)(high - low + 1));
}
