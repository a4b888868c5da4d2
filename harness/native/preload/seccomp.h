// Seccomp user notification, for the library and the supervisor.
#pragma once

#include "state.h"

// Calls that are newer than some headers. Their numbers are the same on all architectures.
enum { IO_URING_SETUP = 425, IO_URING_ENTER = 426, CLOSE_RANGE = 436, OPENAT2 = 437 };
enum { PIDFD_OPEN = 434, PIDFD_GETFD = 438 };

// Copies of the kernel's struct sock_filter, seccomp_notif and seccomp_notif_resp, and of their
// constants; see seccomp_unotify(2). A compiler for musl often lacks the kernel's headers.
struct BpfInstruction {
  uint16_t code;
  uint8_t if_true, if_false;
  uint32_t value;
};
struct SeccompNotification {
  uint64_t id;
  uint32_t thread, flags, call, arch;
  uint64_t address, args[6];
};
struct SeccompResponse {
  uint64_t id, result;
  uint32_t error, flags;
};
// Classic BPF opcodes.
enum { LOAD = 0x20, IF_EQUAL = 0x15, IF_ANY_BIT = 0x45, RETURN = 0x06 };
// Offsets in struct seccomp_data, and the filter's return values.
enum { AT_CALL = 0, AT_ARCH = 4, AT_ARGS = 16, ALLOW = 0x7fff0000, NOTIFY = 0x7fc00000 };
enum { SET_FILTER = 1, NO_NEW_PRIVS = 38, UNSHARE = 2, CONTINUE = 1 };
enum { FILTER_FLAGS = 1 | 4 | 8 | 16 };  // TSYNC, SPEC_ALLOW, NEW_LISTENER, TSYNC_ESRCH
// SECCOMP_IOCTL_NOTIF_RECV and SECCOMP_IOCTL_NOTIF_SEND.
#define RECEIVE 0xc0502100
#define SEND 0xc0182101

// Installs a filter, and returns the descriptor on which notifications arrive, or -1.
static inline int load_filter(struct BpfInstruction* code, struct BpfInstruction* end) {
  struct {
    uint16_t length;
    struct BpfInstruction* code;
  } program = {end - code, code};
  int listener = raw_syscall(SYS_seccomp, SET_FILTER, FILTER_FLAGS, &program);
  // Without CAP_SYS_ADMIN, the kernel accepts a filter only after no_new_privs is set.
  if (listener < 0 && errno == EACCES && raw_syscall(SYS_prctl, NO_NEW_PRIVS, 1) == 0)
    listener = raw_syscall(SYS_seccomp, SET_FILTER, FILTER_FLAGS, &program);
  return listener;
}
