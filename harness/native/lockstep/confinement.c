// Detects a server that bypasses the library, which would make a run irreproducible.
//
// A seccomp filter traps every system call that is not known to be harmless, including all calls on
// real sockets. The processor's time stamp counter traps as well, and with it the real clocks of
// the vDSO. This detects mistakes; it is not a sandbox for hostile programs.
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/auxv.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/sysinfo.h>
#include <ucontext.h>

#include "clocks.h"
#include "machine.h"
#include "signals.h"
#include "spinning.h"

#define ALLOW(name) \
  BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_##name, 0, 1), BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW)
#define LOAD(offset) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offset)
#ifndef SYS_clone3
#define SYS_clone3 435
#endif
#ifndef SYS_rseq
#define SYS_rseq 334
#endif

// clang-format off
static struct sock_filter filter[] = {
    LOAD(offsetof(struct seccomp_data, nr)),
    // Files and pipes.
    ALLOW(read), ALLOW(write), ALLOW(writev), ALLOW(pread64), ALLOW(pwrite64), ALLOW(close),
    ALLOW(fcntl), ALLOW(open), ALLOW(openat), ALLOW(lseek), ALLOW(fstat), ALLOW(stat), ALLOW(lstat),
    ALLOW(newfstatat), ALLOW(access), ALLOW(rename), ALLOW(unlink), ALLOW(mkdir), ALLOW(rmdir),
    ALLOW(chdir), ALLOW(chmod), ALLOW(fchmod), ALLOW(ftruncate), ALLOW(truncate), ALLOW(flock),
    ALLOW(getdents64), ALLOW(umask), ALLOW(readlink), ALLOW(fadvise64), ALLOW(ioctl),
    ALLOW(dup), ALLOW(epoll_create), ALLOW(epoll_create1),
    // Memory.
    ALLOW(mmap), ALLOW(munmap), ALLOW(mremap), ALLOW(mprotect), ALLOW(madvise), ALLOW(brk),
    // What the C library needs for `pthread_create`, `fork`, semaphores and signals.
    ALLOW(futex), ALLOW(clone), ALLOW(clone3), ALLOW(set_robust_list), ALLOW(rseq), ALLOW(prctl),
    ALLOW(prlimit64), ALLOW(getpid), ALLOW(gettid), ALLOW(tgkill), ALLOW(rt_sigaction),
    ALLOW(rt_sigprocmask), ALLOW(rt_sigreturn), ALLOW(restart_syscall), ALLOW(exit),
    ALLOW(exit_group),
    // The library's own calls; see preload/kernel.h.
    LOAD(offsetof(struct seccomp_data, args[5]) + sizeof(uint32_t)),
    BPF_JUMP(BPF_JMP | BPF_JEQ, COOKIE, 0, 1),
    BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
    BPF_STMT(BPF_RET, SECCOMP_RET_TRAP),
};
// clang-format on

static greg_t* registers_of(void* context) { return ((ucontext_t*)context)->uc_mcontext.gregs; }

static void on_forbidden_call(int signal, siginfo_t* info, void* context) {
  (void)signal;
  greg_t* registers = registers_of(context);
  // The C library makes these two calls directly, in `malloc` and in `qsort`.
  if (info->si_syscall == SYS_sysinfo) {
    *(struct sysinfo*)registers[REG_RDI] =
        (struct sysinfo){.totalram = MEMORY_BYTES, .mem_unit = 1};
    registers[REG_RAX] = 0;
    return;
  }
  if (info->si_syscall == SYS_getrandom) {
    fill_with_random_bytes((void*)registers[REG_RDI], registers[REG_RSI]);
    registers[REG_RAX] = registers[REG_RSI];
    return;
  }
  Dl_info caller;
  bool is_named = dladdr(info->si_call_addr, &caller) && caller.dli_sname;
  escape("made the system call %d (%s), which is not simulated", info->si_syscall,
         is_named ? caller.dli_sname : "from an unnamed function");
}

// Returns the address at which the executable or library that contains `code` is loaded.
static uintptr_t module_of(const void* code) {
  Dl_info found;
  return dladdr(code, &found) ? (uintptr_t)found.dli_fbase : 0;
}

static bool is_in_vdso(const void* code) {
  enum { MAX_VDSO_BYTES = 8 << 10 };
  return (uintptr_t)code - getauxval(AT_SYSINFO_EHDR) < MAX_VDSO_BYTES;
}

static void on_segmentation_fault(int signal, siginfo_t* info, void* context) {
  (void)signal;
  static const unsigned char RDTSC[] = {0x0f, 0x31};
  greg_t* registers = registers_of(context);
  const void* code = (void*)registers[REG_RIP];
  if (info->si_code == SI_KERNEL && is_in_vdso(code)) escape("read the real clock");
  // Valkey calibrates the counter when it starts. Here it counts virtual nanoseconds.
  if (info->si_code == SI_KERNEL && module_of(code) && memcmp(code, RDTSC, sizeof RDTSC) == 0) {
    uint64_t ticks = read_monotonic_clock();
    registers[REG_RAX] = (uint32_t)ticks;
    registers[REG_RDX] = ticks >> 32;
    registers[REG_RIP] += sizeof RDTSC;
    return;
  }
  // A signal that the server sent to itself also interrupts this library, but is not its fault.
  if (info->si_code > 0 && module_of(code) == module_of(filter))
    escape("had a segmentation fault inside the simulator's library");
  forward_segmentation_fault(info, context);
}

// Removes what the process has inherited from the way in which the harness was started.
static void reset_inherited_state(void) {
  sigset_t none;
  sigemptyset(&none);
  pthread_sigmask(SIG_SETMASK, &none, NULL);
  struct rlimit files;
  raw_syscall(SYS_getrlimit, RLIMIT_NOFILE, &files);
  files.rlim_cur = files.rlim_max;
  raw_syscall(SYS_setrlimit, RLIMIT_NOFILE, &files);
}

__attribute__((constructor)) static void confine(void) {
  raw_syscall(SYS_prctl, PR_SET_PDEATHSIG, SIGKILL);
  enter_kernel();
  reset_inherited_state();
  install_spin_detector();
  install_trap_handler(SIGSYS, on_forbidden_call);
  install_trap_handler(SIGSEGV, on_segmentation_fault);
  if (raw_syscall(SYS_prctl, PR_SET_TSC, PR_TSC_SIGSEGV) == -1)
    escape("cannot be confined, because the kernel refuses PR_SET_TSC (error %d)", errno);
  struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
  if (raw_syscall(SYS_prctl, PR_SET_NO_NEW_PRIVS, 1) == -1 ||
      raw_syscall(SYS_prctl, PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) == -1)
    escape("cannot be confined, because the kernel refuses seccomp filters (error %d)", errno);
}
