// The library's own system calls. They cannot use `syscall`, which the library intercepts.
//
// Each call carries a cookie in the upper half of its sixth argument, so that the filter in
// direct.c can distinguish it from a call that bypasses the library. The filtered calls ignore
// those bits.
#pragma once

#include <errno.h>
#include <stdint.h>
#include <unistd.h>

enum { COOKIE = 0x68726e73 };
#define COOKIE_BITS ((long)COOKIE << 32)

// Makes a system call with six arguments. Returns -1 and sets errno on failure.
//
// The register of the sixth argument is cleared afterwards: a later direct call with fewer
// arguments would otherwise inherit the cookie.
static inline long raw_syscall6(long call, long a, long b, long c, long d, long e, long f) {
#if defined(__x86_64__)
#define AUDIT_ARCH 0xc000003e
  register long r10 __asm__("r10") = d, r8 __asm__("r8") = e, r9 __asm__("r9") = f;
  __asm__ volatile("syscall\n\txor %%r9d, %%r9d"
                   : "+a"(call), "+r"(r9)
                   : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8)
                   : "rcx", "r11", "memory", "cc");
  long result = call;
#elif defined(__aarch64__)
#define AUDIT_ARCH 0xc00000b7
  register long x8 __asm__("x8") = call, x0 __asm__("x0") = a, x1 __asm__("x1") = b;
  register long x2 __asm__("x2") = c, x3 __asm__("x3") = d, x4 __asm__("x4") = e;
  register long x5 __asm__("x5") = f;
  __asm__ volatile("svc 0\n\tmov x5, xzr"
                   : "+r"(x0), "+r"(x5)
                   : "r"(x8), "r"(x1), "r"(x2), "r"(x3), "r"(x4)
                   : "memory", "cc");
  long result = x0;
#else  // without AUDIT_ARCH, direct.c neither replaces `syscall` nor installs its filter
  long result = syscall(call, a, b, c, d, e, f);
  if (result == -1) return -1;
#endif
  if ((unsigned long)result < -4095UL) return result;
  errno = -result;
  return -1;
}

// Makes a system call with up to five arguments, and the cookie as the sixth. Returns -1 and sets
// errno on failure.
#define raw_syscall(...) RAW_SYSCALL_PADDED(__VA_ARGS__, 0, 0, 0, 0, 0, 0)
#define RAW_SYSCALL_PADDED(call, a, b, c, d, e, ...) \
  raw_syscall6(call, (long)(a), (long)(b), (long)(c), (long)(d), (long)(e), COOKIE_BITS)
