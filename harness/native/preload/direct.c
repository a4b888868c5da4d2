// Detects system calls that bypass the C library's wrapper functions.
//
// `syscall` is intercepted, and dispatches to this library's replacements for those wrappers. A raw
// system call instruction cannot be intercepted, so a seccomp filter reports it to a thread in the
// server. That thread records that the journal of disk writes is incomplete, and lets the call
// proceed.
//
// Simpler methods do not work. SIGSYS kills a thread that blocks signals. "The file grew and no
// sync was seen" is also true of a server that is configured not to sync. And clean pages in the
// cache may be the result of the kernel's own writeback.
#include "direct.h"

#include <dirent.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

#include "clocks.h"
#include "descriptors.h"
#include "files.h"
#include "intercept.h"
#include "journal.h"
#include "operations.h"
#include "paths.h"
#include "seccomp.h"
#include "shortages.h"
#include "signals.h"
#include "simulator.h"
#include "time_syscalls.h"

#ifndef AUDIT_ARCH
void watch_direct_syscalls(void) { disk->unwatched = 1; }
#else

DECLARE_INTERCEPTOR(int, renameat2, int, long, int, long, unsigned);
DECLARE_INTERCEPTOR(int, linkat, int, long, int, long, int);
DECLARE_INTERCEPTOR(int, unlinkat, int, long, int);
DECLARE_INTERCEPTOR(int, truncate, long, off_t);
DECLARE_INTERCEPTOR(int, ftruncate, int, off_t);
DECLARE_INTERCEPTOR(int, fallocate, int, int, off_t, off_t);
DECLARE_INTERCEPTOR(ssize_t, pwrite, int, long, size_t, off_t);
DECLARE_INTERCEPTOR(ssize_t, pwritev, int, long, int, off_t);
DECLARE_INTERCEPTOR(ssize_t, pwritev2, int, long, int, off_t, int);
DECLARE_INTERCEPTOR(ssize_t, sendfile, int, int, long, size_t);
DECLARE_INTERCEPTOR(ssize_t, copy_file_range, int, long, int, long, size_t, unsigned);
DECLARE_INTERCEPTOR(ssize_t, splice, int, long, int, long, size_t, unsigned);
DECLARE_INTERCEPTOR(int, msync, long, size_t, int);

// libuv, and therefore Node.js and uvloop, creates an io_uring only to batch epoll_ctl. So a ring
// created through `syscall` counts as untracked I/O only if it holds another kind of request.
enum { MAX_RINGS = 64, REQUEST_BYTES = 64, NO_OPERATION = 0, EPOLL_CTL = 29 };
// An io_uring instance, with a read-only mapping of its submission queue entries.
static struct Ring {
  int fd;
  size_t bytes, stride;
  const volatile uint8_t* _Atomic requests;  // each begins with its opcode
} rings[MAX_RINGS];
static _Atomic int ring_count;

// Call after io_uring_setup. Maps the ring's submission queue entries for inspection. If that
// fails, records that I/O may go untracked. `parameters` is the struct io_uring_params that the
// kernel has filled in.
static int after_ring_setup(int fd, const uint32_t* parameters) {
  enum { ENTRIES = 0, FLAGS = 2, DOUBLE_SIZE = 1 << 10, AT_REQUESTS = 0x10000000 };
  if (fd < 0) return fd;
  int index = ring_count++;
  size_t stride = parameters[FLAGS] & DOUBLE_SIZE ? 2 * REQUEST_BYTES : REQUEST_BYTES;
  size_t bytes = stride * parameters[ENTRIES];
  long at = index < MAX_RINGS
                ? raw_syscall6(SYS_mmap, 0, bytes, PROT_READ, MAP_SHARED, fd, AT_REQUESTS)
                : -1;
  if (at == -1) {
    record_bypass(ASYNCHRONOUS);
  } else {
    rings[index].fd = fd, rings[index].bytes = bytes, rings[index].stride = stride;
    rings[index].requests = (const uint8_t*)at;
  }
  return fd;
}

// Records that I/O went untracked if any io_uring holds a request other than epoll_ctl. All rings
// are inspected, because a ring that the kernel polls receives requests without a system call.
static void inspect_rings(void) {
  for (struct Ring* ring = rings; ring < rings + MAX_RINGS; ring++) {
    const volatile uint8_t* requests = disk->bypassed & 1 << ASYNCHRONOUS ? NULL : ring->requests;
    for (size_t at = 0; requests && at < ring->bytes; at += ring->stride)
      if (requests[at] != NO_OPERATION && requests[at] != EPOLL_CTL) record_bypass(ASYNCHRONOUS);
  }
}

// Returns whether `fd` is a ring whose requests the library can inspect.
static bool is_inspected_ring(int fd) {
  for (struct Ring* ring = rings; ring < rings + MAX_RINGS; ring++)
    if (ring->requests && ring->fd == fd) return true;
  return false;
}

// Routes a call of `syscall` to this library's replacement for the matching C library function, or
// straight to the kernel.
static long dispatch_syscall(long call, long a, long b, long c, long d, long e, long f) {
  // clang-format off
  switch (call) {
#ifdef SYS_open
    case SYS_open: return open_at(AT_FDCWD, (const char*)a, b, c);
    case SYS_creat: return open_at(AT_FDCWD, (const char*)a, O_WRONLY | O_CREAT | O_TRUNC, b);
    case SYS_rename: return our_renameat2(AT_FDCWD, a, AT_FDCWD, b, 0);
    case SYS_link: return our_linkat(AT_FDCWD, a, AT_FDCWD, b, 0);
    case SYS_unlink: return our_unlinkat(AT_FDCWD, a, 0);
    case SYS_pipe: if (should_fail_for(PIPES)) return -1; break;
    case SYS_dup2:
#endif
    case SYS_dup:
    case SYS_dup3: return after_dup(a, raw_syscall(call, a, b, c));
    case SYS_fcntl: return after_fcntl(a, b, c, raw_syscall(call, a, b, c));
    case SYS_openat: return open_at(a, (const char*)b, c, d);
    case OPENAT2: {
      if (should_fail_open(a, (const char*)b)) return -1;
      int flags = c ? *(const uint64_t*)c : 0;
      bool is_new = before_open(a, (const char*)b, flags);
      return after_open(raw_syscall(call, a, b, c, d), flags, is_new);
    }
    case SYS_renameat: return our_renameat2(a, b, c, d, 0);
    case SYS_renameat2: return our_renameat2(a, b, c, d, e);
    case SYS_linkat: return our_linkat(a, b, c, d, e);
    case SYS_unlinkat: return our_unlinkat(a, b, c);
    case SYS_truncate: return our_truncate(a, b);
    case SYS_ftruncate: return our_ftruncate(a, b);
    case SYS_fallocate: return our_fallocate(a, b, c, d);
    case SYS_write: if (should_fail_write(a, -1, (size_t*)&c)) return -1; break;
    case SYS_writev: return write_vector(call, a, (const void*)b, c, AT_POSITION, 0);
    case SYS_pwrite64: return our_pwrite(a, b, c, d);
    case SYS_pwritev: return our_pwritev(a, b, c, d);
    case SYS_pwritev2: return our_pwritev2(a, b, c, d, f);
    case SYS_sendfile: return our_sendfile(a, b, c, d);
    case SYS_copy_file_range: return our_copy_file_range(a, b, c, d, e, f);
    case SYS_splice: return our_splice(a, b, c, d, e, f);
    case SYS_read: if (should_fail_read(a, -1, c)) return -1; break;
    case SYS_pread64: if (should_fail_read(a, d, c)) return -1; break;
    case SYS_pipe2: if (should_fail_for(PIPES)) return -1; break;
    case SYS_mmap: before_mmap(e, c, d); break;
    case SYS_mprotect: before_mprotect(0, a, b, c); break;
    case SYS_fsync:
    case SYS_fdatasync:
    case SYS_sync:
    case SYS_syncfs: return sync_file(call, a);
    case SYS_msync: return our_msync(a, b, c);
    case SYS_io_submit: record_bypass(ASYNCHRONOUS); return raw_syscall(call, a, b, c);
    case IO_URING_SETUP: return after_ring_setup(raw_syscall(call, a, b), (const uint32_t*)b);
    case IO_URING_ENTER: inspect_rings(); break;
  }
  // clang-format on
  return raw_syscall6(call, a, b, c, d, e, f);
}

// Memory allocators call `syscall` before the library is initialized, when `disk` is still NULL.
INTERCEPT(long, syscall, long call, ...) {
  long args[6];
  va_list more;
  va_start(more, call);
  for (int i = 0; i < 6; i++) args[i] = va_arg(more, long);
  va_end(more);
  long result;
  if (call == SYS_futex && harness_simulate_futex && harness_simulate_futex(args, &result))
    return result;
  if (has_clock_faults() && dispatch_time_syscall(call, args, &result)) return result;
  return (disk ? dispatch_syscall : raw_syscall6)(call, args[0], args[1], args[2], args[3], args[4],
                                                  args[5]);
}

// --- system call instructions

// The system calls that the filter reports. `write` is absent: the C library flushes streams with
// it, and every reply to a client would be filtered.
static const struct WatchedCall {
  int call;
  enum Bypass kind;
  bool has_descriptor;  // whether the first argument is a file descriptor
  int flags_argument;   // if not 0: the call matters only with O_DSYNC in this argument
} WATCHED[] = {
    {SYS_fsync, DIRECT_SYNC, true, 0},        {SYS_fdatasync, DIRECT_SYNC, true, 0},
    {SYS_sync, DIRECT_SYNC, false, 0},        {SYS_syncfs, DIRECT_SYNC, false, 0},
    {SYS_msync, DIRECT_SYNC, false, 0},       {SYS_openat, DIRECT_SYNC, false, 2},
#ifdef SYS_open
    {SYS_open, DIRECT_SYNC, false, 1},
#endif
    {SYS_pwrite64, DIRECT_WRITE, true, 0},    {SYS_pwritev, DIRECT_WRITE, true, 0},
    {SYS_pwritev2, DIRECT_WRITE, true, 0},    {SYS_ftruncate, DIRECT_WRITE, true, 0},
    {SYS_fallocate, DIRECT_WRITE, true, 0},   {SYS_io_submit, ASYNCHRONOUS, false, 0},
    {IO_URING_SETUP, ASYNCHRONOUS, false, 0},
};
enum { WATCHED_COUNT = sizeof WATCHED / sizeof *WATCHED };

// Installs the seccomp filter, and returns the descriptor on which notifications arrive, or -1. The
// filter tests the call number before any argument, so the kernel can skip it for all other calls.
static int install_filter(void) {
  struct BpfInstruction code[4 + 7 * WATCHED_COUNT + 1] = {{LOAD, 0, 0, AT_ARCH},
                                                           {IF_EQUAL, 1, 0, AUDIT_ARCH},
                                                           {RETURN, 0, 0, ALLOW},
                                                           {LOAD, 0, 0, AT_CALL}};
  struct BpfInstruction* end = code + 4;
  for (const struct WatchedCall* each = WATCHED; each < WATCHED + WATCHED_COUNT; each++) {
    *end++ = (struct BpfInstruction){IF_EQUAL, 0, each->flags_argument ? 6 : 4, each->call};
    if (each->flags_argument) {
      *end++ = (struct BpfInstruction){LOAD, 0, 0, AT_ARGS + 8 * each->flags_argument};
      *end++ = (struct BpfInstruction){IF_ANY_BIT, 0, 3, O_DSYNC};
    }
    // Allow the library's own calls, which carry a cookie in the sixth argument; see kernel.h.
    *end++ = (struct BpfInstruction){LOAD, 0, 0, AT_ARGS + 8 * 5 + 4};
    *end++ = (struct BpfInstruction){IF_EQUAL, 1, 0, COOKIE};
    *end++ = (struct BpfInstruction){RETURN, 0, 0, NOTIFY};
    *end++ = (struct BpfInstruction){RETURN, 0, 0, ALLOW};
  }
  *end++ = (struct BpfInstruction){RETURN, 0, 0, ALLOW};
  return load_filter(code, end);
}

// Records that a system call caught by the seccomp filter bypassed this library, unless its
// descriptor is not a data file.
static void inspect_direct_call(const struct SeccompNotification* seen) {
  char link[64], path[PATH_BYTES];
  const struct WatchedCall* watched = WATCHED;
  while (watched->call != (int)seen->call) watched++;
  if (watched->has_descriptor) {
    snprintf(link, sizeof link, "/proc/%u/fd/%d", seen->thread, (int)seen->args[0]);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length >= 0) path[length] = 0;
    if (length >= 0 ? !data_name(path) : errno == ENOENT) return;
  }
  record_bypass(watched->kind);
}

// Set once `run_supervisor_thread` has tried to install the seccomp filter.
static _Atomic bool is_ready;

// The thread that installs the filter, and then inspects each reported call and lets it proceed. It
// has a private descriptor table, so the server can neither close the listener nor pass it to a
// child.
static void* run_supervisor_thread(void* unused) {
  int listener = raw_syscall(CLOSE_RANGE, 0, ~0U, UNSHARE) == 0 ? install_filter() : -1;
  // EBUSY: the process has inherited a filter with a listener, normally that of its parent.
  if (listener < 0 && errno != EBUSY) disk->unwatched = 1;
  is_ready = true;
  while (listener >= 0) {
    struct SeccompNotification seen = {0};
    if (raw_syscall(SYS_ioctl, listener, RECEIVE, &seen) == 0) {
      inspect_direct_call(&seen);
      struct SeccompResponse response = {.id = seen.id, .flags = CONTINUE};
      raw_syscall(SYS_ioctl, listener, SEND, &response);
    } else if (errno != EINTR && errno != ENOENT) {
      disk->unwatched = 1;
      break;
    }
  }
  return unused;
}

// Returns whether the process has an io_uring whose requests the library cannot inspect.
static bool has_unknown_ring(void) {
  bool found = false;
  DIR* dir = opendir("/proc/self/fd");
  for (struct dirent* entry; dir && !found && (entry = readdir(dir));) {
    char target[32] = {0};
    raw_syscall(SYS_readlinkat, dirfd(dir), entry->d_name, target, sizeof target - 1);
    found =
        !strcmp(target, "anon_inode:[io_uring]") && !is_inspected_ring(parse_int(entry->d_name));
  }
  if (dir) closedir(dir);
  return found;
}

// Starts watching this process and its future children for direct system calls. This runs only in a
// process that calls `listen`. A filter survives exec but its thread does not, so a start script
// must not install one.
void watch_direct_syscalls(void) {
  static _Atomic bool is_started;
  if (atomic_exchange(&is_started, true)) return;
  int saved_errno = errno;
  if (has_unknown_ring()) record_bypass(ASYNCHRONOUS);
  bool runs = start_own_thread(run_supervisor_thread);
  if (!runs) disk->unwatched = 1;
  while (runs && !is_ready) sleep_ns(100000);
  errno = saved_errno;
}
#endif
