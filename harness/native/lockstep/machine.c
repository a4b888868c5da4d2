// Replaces the facts about the real machine that would differ between two runs.
#include "machine.h"

#include <sched.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/utsname.h>

enum { CPU_COUNT = 2, PAGE_BYTES = 4096, OPEN_FILE_LIMIT = 65536 };
// Linux maps nothing near this address: executables are at 0x55…, and libraries at 0x7f….
#define FIRST_MAPPED_ADDRESS 0x100000000000

void fill_with_random_bytes(void* destination, size_t size) {
  enter_kernel();
  for (size_t i = 0; i < size; i++) ((unsigned char*)destination)[i] = random_bits();
}

INTERCEPT(ssize_t, getrandom, void* destination, size_t size, unsigned flags) {
  (void)flags;
  fill_with_random_bytes(destination, size);
  return size;
}

// Gives the allocator the same addresses in every run, although address randomization is on.
// Servers keep clients in hash tables that are keyed by address, and INFO reports the allocator's
// metadata, whose size depends on addresses.
INTERCEPT(void*, mmap, void* address, size_t size, int protection, int flags, int fd,
          off_t offset) {
  static uintptr_t next_address = FIRST_MAPPED_ADDRESS;
  if (!address && (flags & MAP_ANONYMOUS)) {
    address = (void*)next_address;
    next_address += (size + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES;
  }
  return (void*)raw_syscall6(SYS_mmap, (long)address, size, protection, flags, fd, offset);
}
INTERCEPT_ALIAS(mmap64, mmap);

INTERCEPT(int, getrusage, int who, struct rusage* usage) {
  (void)who;
  *usage = (struct rusage){0};
  return 0;
}

INTERCEPT(int, getrlimit, int resource, struct rlimit* limit) {
  rlim_t value = resource == RLIMIT_NOFILE ? OPEN_FILE_LIMIT : RLIM_INFINITY;
  *limit = (struct rlimit){value, value};
  return 0;
}
INTERCEPT_ALIAS(getrlimit64, getrlimit);

INTERCEPT(int, uname, struct utsname* name) {
  *name = (struct utsname){
      .sysname = "Linux", .nodename = "simulated", .release = "6.0.0", .machine = "x86_64"};
  return 0;
}

INTERCEPT(long, sysconf, int name) {
  if (name == _SC_NPROCESSORS_ONLN || name == _SC_NPROCESSORS_CONF) return CPU_COUNT;
  if (name == _SC_PHYS_PAGES) return MEMORY_BYTES / PAGE_BYTES;
  return __sysconf(name);  // `dlsym` may allocate, and the allocator calls this when it starts
}

INTERCEPT(int, sched_getaffinity, pid_t pid, size_t size, cpu_set_t* cpus) {
  (void)pid;
  CPU_ZERO_S(size, cpus);
  for (int cpu = 0; cpu < CPU_COUNT; cpu++) CPU_SET_S(cpu, size, cpus);
  return 0;
}

INTERCEPT(int, sched_setaffinity, pid_t pid, size_t size, const cpu_set_t* cpus) {
  (void)pid, (void)size, (void)cpus;
  return 0;
}

INTERCEPT(int, sched_getcpu, void) { return 0; }
