// Lets other tasks run while a thread spins on a variable that only they can change.
//
// Redis 8 pauses its I/O threads with such loops, which make no call. When a turn takes long in
// real time, the driver sends SIGURG, and the running thread is single-stepped. If its registers
// repeat exactly, it would spin for ever, so it sleeps at a fixed instruction of the loop. The
// moment of the signal therefore has no effect on the run: any other code just continues.
#include "spinning.h"

#include <link.h>
#include <ucontext.h>

#include "scheduler.h"
#include "signals.h"

// A loop that counts in memory changes the parity flag within three iterations, so four are traced.
enum { MAX_LOOP_INSTRUCTIONS = 16, TRACED_STEPS = 4 * MAX_LOOP_INSTRUCTIONS };
enum { TRAP_FLAG = 0x100, RESUME_FLAG = 0x10000 };

struct Trace {
  int steps;
  uint64_t states[TRACED_STEPS];  // a hash of the registers before each instruction
  greg_t lowest_address;
  uint64_t lowest_state;
};
static __thread struct Trace trace __attribute__((tls_model("initial-exec")));

// The server's own code. Only that is stepped: the libraries never spin, and they make system
// calls.
static uintptr_t code_begin, code_end;

static int find_executable(struct dl_phdr_info* first_module, size_t size, void* unused) {
  (void)size, (void)unused;
  for (int i = 0; i < first_module->dlpi_phnum; i++) {
    const ElfW(Phdr)* segment = &first_module->dlpi_phdr[i];
    if (segment->p_type != PT_LOAD || !(segment->p_flags & PF_X)) continue;
    code_begin = first_module->dlpi_addr + segment->p_vaddr;
    code_end = code_begin + segment->p_memsz;
  }
  return 1;
}

static bool is_in_executable(uintptr_t address) {
  return address >= code_begin && address < code_end;
}

static uint64_t mix(uint64_t hash, uint64_t value) {
  hash = (hash ^ value) * 0x9E3779B97F4A7C15;
  return hash ^ (hash >> 32);
}

static uint64_t hash_registers(const mcontext_t* machine) {
  uint64_t hash = machine->gregs[REG_EFL] & ~RESUME_FLAG;
  for (int i = REG_R8; i <= REG_RIP; i++) hash = mix(hash, machine->gregs[i]);
  for (int i = 0; i < 16; i++) {
    for (int part = 0; part < 4; part++) hash = mix(hash, machine->fpregs->_xmm[i].element[part]);
  }
  return hash;
}

static bool is_periodic(void) {
  for (int period = 1; period <= MAX_LOOP_INSTRUCTIONS; period++) {
    size_t size = (TRACED_STEPS - period) * sizeof *trace.states;
    if (memcmp(trace.states, trace.states + period, size) == 0) return true;
  }
  return false;
}

static void on_step(int signal, siginfo_t* info, void* context) {
  if (info->si_code != TRAP_TRACE) terminate_by(signal);
  mcontext_t* machine = &((ucontext_t*)context)->uc_mcontext;
  greg_t address = machine->gregs[REG_RIP];
  uint64_t state = hash_registers(machine);
  if (!is_in_executable(address) || (trace.steps == TRACED_STEPS && !is_periodic())) {
    machine->gregs[REG_EFL] &= ~TRAP_FLAG;
  } else if (trace.steps < TRACED_STEPS) {
    if (trace.steps == 0 || address < trace.lowest_address) {
      trace.lowest_address = address;
      trace.lowest_state = state;
    }
    trace.states[trace.steps++] = state;
  } else if (state == trace.lowest_state) {
    sleep_for(0);
    trace.steps = 0;  // the thread may well go on spinning
  }
}

static void on_slow_turn(int signal, siginfo_t* info, void* context) {
  (void)info;
  const struct Task* running = kernel->running;
  greg_t* registers = ((ucontext_t*)context)->uc_mcontext.gregs;
  if (running != this_task) {
    if (running->real_tid)
      raw_syscall(SYS_tgkill, raw_syscall(SYS_getpid), running->real_tid, signal);
  } else if (is_in_executable(registers[REG_RIP]) && !(registers[REG_EFL] & TRAP_FLAG)) {
    trace.steps = 0;
    registers[REG_EFL] |= TRAP_FLAG;
  }
}

void install_spin_detector(void) {
  dl_iterate_phdr(find_executable, NULL);
  install_trap_handler(SIGTRAP, on_step);
  install_trap_handler(SIGURG, on_slow_turn);
}
