// Intercepts reads, writes and syncs of data files, to record them, slow them down or make them
// fail.
#include "files.h"

#include <sys/mman.h>

#include "clocks.h"
#include "descriptors.h"
#include "intercept.h"
#include "journal.h"
#include "operations.h"
#include "paths.h"
#include "simulator.h"

static ssize_t (*real_write)(int, const void*, size_t);
static ssize_t (*real_writev)(int, const struct iovec*, int);
static ssize_t (*real_read)(int, void*, size_t);
static void* (*real_mmap)(void*, size_t, int, int, int, off_t);

// Looks up the C library's original I/O functions.
void init_files(void) {
  real_write = find_original("write");
  real_writev = find_original("writev");
  real_read = find_original("read");
  real_mmap = find_original("mmap");
}

static void delay_sync(void) {
  if (harness_simulate_sync) return harness_simulate_sync(sync_delay_ns(), &disk->slow_ms);
  int64_t until = true_monotonic_ns() + sync_delay_ns();
  while (disk->slow_ms && true_monotonic_ns() < until) sleep_ns(SLOW_SYNC_POLL_NS);
}

// Delays a sync, and returns whether it must fail.
static bool should_fail_sync(const struct Sync* sync) {
  delay_sync();
  if (!take_sync_failure(sync)) return false;
  record_failed_sync(sync);
  return true;
}

// Like `should_fail_write`, with further flags of open that apply to this write only, and with its
// `bytes` if they are in one buffer.
static bool should_fail_write_with(int flags, const void* bytes, int fd, int64_t offset,
                                   size_t* length) {
  struct OpenFile file;
  struct Sync sync;
  if (!disk) return false;
  if (!(may_overwrite(fd, offset) || disk->full || flags || is_synchronous(fd))) {
    if (*length) count_append_to(fd);
    return false;
  }
  if (!is_data_file(fd, &file.state)) return false;
  file.fd = fd;
  file.flags = flags | raw_syscall(SYS_fcntl, fd, F_GETFL);
  file.position = offset < 0 ? lseek(fd, 0, SEEK_CUR) : offset;
  int outcome = before_write(&file, offset, length, (struct Buffer){0, (uint64_t)bytes}, &sync);
  if (outcome != SYNC_FIRST) return outcome != PROCEED;
  if (should_fail_sync(&sync)) return true;
  record_sync(&sync);
  return false;
}

// Returns whether a write must fail, and otherwise records it. The caller must write only `length`
// bytes, which a full disk may have reduced. An `offset` of -1 means the descriptor's current
// position.
bool should_fail_write(int fd, int64_t offset, size_t* length) {
  return should_fail_write_with(0, NULL, fd, offset, length);
}

INTERCEPT(ssize_t, write, int fd, const void* bytes, size_t length) {
  if (should_fail_write_with(0, bytes, fd, -1, &length)) return -1;
  return real_write ? real_write(fd, bytes, length) : raw_syscall(SYS_write, fd, bytes, length);
}
INTERCEPT_ALIAS(__write, write);

INTERCEPT(ssize_t, pwrite, int fd, const void* bytes, size_t length, off_t offset) {
  return should_fail_write_with(0, bytes, fd, offset, &length)
             ? -1
             : raw_syscall(SYS_pwrite64, fd, bytes, length, offset);
}
INTERCEPT_ALIAS(pwrite64, pwrite);
INTERCEPT_ALIAS(__pwrite64, pwrite);

// Implements writev, pwritev and pwritev2, whose system call is `call`.
ssize_t write_vector(long call, int fd, const struct iovec* parts, int count, off_t offset,
                     int flags) {
  size_t requested = count > UIO_MAXIOV ? 0 : total_iovec_bytes(parts, count), length = requested;
  if (should_fail_write_with(to_open_flags(flags), NULL, fd, offset, &length)) return -1;
  struct iovec shortened[length < requested ? count : 1];
  if (length < requested) {
    for (count = 0; length; length -= shortened[count++].iov_len) {
      shortened[count] = parts[count];
      if (parts[count].iov_len > length) shortened[count].iov_len = length;
    }
    parts = shortened;
  }
  if (call == SYS_writev && real_writev) return real_writev(fd, parts, count);
  return raw_syscall6(call, fd, (long)parts, count, offset, 0, (unsigned)flags | COOKIE_BITS);
}

INTERCEPT(ssize_t, writev, int fd, const struct iovec* parts, int count) {
  return write_vector(SYS_writev, fd, parts, count, AT_POSITION, 0);
}

INTERCEPT(ssize_t, pwritev, int fd, const struct iovec* parts, int count, off_t offset) {
  return write_vector(SYS_pwritev, fd, parts, count, offset, 0);
}
INTERCEPT_ALIAS(pwritev64, pwritev);

INTERCEPT(ssize_t, pwritev2, int fd, const struct iovec* parts, int count, off_t offset,
          int flags) {
  return write_vector(SYS_pwritev2, fd, parts, count, offset, flags);
}
INTERCEPT_ALIAS(pwritev64v2, pwritev2);

// Returns whether a copy between descriptors must fail; see `should_fail_write`. The length is
// clamped, because callers often request far more than the source contains.
static bool should_fail_copy(int from, const off_t* from_offset, int to, const off_t* to_offset,
                             size_t* length) {
  struct stat source;
  if (!disk) return false;
  size_t available = *length < INT32_MAX ? *length : INT32_MAX;
  if (raw_syscall(SYS_fstat, from, &source) == 0 && S_ISREG(source.st_mode)) {
    int64_t left = source.st_size - (from_offset ? *from_offset : lseek(from, 0, SEEK_CUR));
    if (left < 0 || (size_t)left < available) available = left < 0 ? 0 : left;
  }
  size_t accepted = available;
  if (should_fail_write(to, to_offset ? *to_offset : -1, &accepted)) return true;
  if (accepted < available) *length = accepted;
  return false;
}

INTERCEPT(ssize_t, sendfile, int to, int from, off_t* offset, size_t length) {
  if (should_fail_copy(from, offset, to, NULL, &length)) return -1;
  return raw_syscall(SYS_sendfile, to, from, offset, length);
}
INTERCEPT_ALIAS(sendfile64, sendfile);

// Defines the replacement for copy_file_range or splice, which have the same signature.
#define INTERCEPT_COPY(name)                                                                      \
  INTERCEPT(ssize_t, name, int from, off_t* from_offset, int to, off_t* to_offset, size_t length, \
            unsigned flags) {                                                                     \
    if (should_fail_copy(from, from_offset, to, to_offset, &length)) return -1;                   \
    return raw_syscall6(SYS_##name, from, (long)from_offset, to, (long)to_offset, length, flags); \
  }
INTERCEPT_COPY(copy_file_range)
INTERCEPT_COPY(splice)

INTERCEPT(ssize_t, read, int fd, void* bytes, size_t length) {
  if (should_fail_read(fd, -1, length)) return -1;
  return real_read ? real_read(fd, bytes, length) : raw_syscall(SYS_read, fd, bytes, length);
}

INTERCEPT(ssize_t, pread, int fd, void* bytes, size_t length, off_t offset) {
  return should_fail_read(fd, offset, length) ? -1
                                              : raw_syscall(SYS_pread64, fd, bytes, length, offset);
}
INTERCEPT_ALIAS(pread64, pread);

INTERCEPT(ssize_t, readv, int fd, const struct iovec* parts, int count) {
  LOAD_ORIGINAL(readv);
  return should_fail_read(fd, -1, total_iovec_bytes(parts, count)) ? -1 : real(fd, parts, count);
}

INTERCEPT(ssize_t, preadv, int fd, const struct iovec* parts, int count, off_t offset) {
  if (should_fail_read(fd, offset, total_iovec_bytes(parts, count))) return -1;
  return raw_syscall(SYS_preadv, fd, parts, count, offset);
}
INTERCEPT_ALIAS(preadv64, preadv);

INTERCEPT(ssize_t, preadv2, int fd, const struct iovec* parts, int count, off_t offset, int flags) {
  if (should_fail_read(fd, offset, total_iovec_bytes(parts, count))) return -1;
  return raw_syscall6(SYS_preadv2, fd, (long)parts, count, offset, 0, flags);
}
INTERCEPT_ALIAS(preadv64v2, preadv2);

INTERCEPT(ssize_t, __read_chk, int fd, void* bytes, size_t length, size_t capacity) {
  LOAD_ORIGINAL(__read_chk);
  return should_fail_read(fd, -1, length) ? -1 : real(fd, bytes, length, capacity);
}

INTERCEPT(ssize_t, __pread_chk, int fd, void* bytes, size_t length, off_t offset, size_t capacity) {
  LOAD_ORIGINAL(__pread_chk);
  return should_fail_read(fd, offset, length) ? -1 : real(fd, bytes, length, offset, capacity);
}
INTERCEPT_ALIAS(__pread64_chk, __pread_chk);

// --- sizes

INTERCEPT(int, ftruncate, int fd, off_t size) {
  before_ftruncate(fd, size);
  return raw_syscall(SYS_ftruncate, fd, size);
}
INTERCEPT_ALIAS(ftruncate64, ftruncate);

INTERCEPT(int, truncate, const char* name, off_t size) {
  if (disk && size >= 0) record_truncation(AT_FDCWD, name, size);
  return raw_syscall(SYS_truncate, name, size);
}
INTERCEPT_ALIAS(truncate64, truncate);

INTERCEPT(int, fallocate, int fd, int mode, off_t offset, off_t length) {
  if (should_fail_fallocate(fd, mode, offset, length)) return -1;
  return raw_syscall(SYS_fallocate, fd, mode, offset, length);
}
INTERCEPT_ALIAS(fallocate64, fallocate);

INTERCEPT(int, posix_fallocate, int fd, off_t offset, off_t length) {
  LOAD_ORIGINAL(posix_fallocate);
  int saved_errno = errno, error = our_fallocate(fd, 0, offset, length) == 0 ? 0 : errno;
  errno = saved_errno;
  return error == EOPNOTSUPP ? real(fd, offset, length) : error;
}
INTERCEPT_ALIAS(posix_fallocate64, posix_fallocate);

// --- mappings

INTERCEPT(void*, mmap, void* at, size_t length, int protection, int flags, int fd, off_t offset) {
  before_mmap(fd, protection, flags);
  if (real_mmap) return real_mmap(at, length, protection, flags, fd, offset);
  return (void*)raw_syscall6(SYS_mmap, (long)at, length, protection, flags, fd, offset);
}
INTERCEPT_ALIAS(mmap64, mmap);

INTERCEPT(int, mprotect, void* at, size_t length, int protection) {
  before_mprotect(0, (uint64_t)at, length, protection);
  return raw_syscall(SYS_mprotect, at, length, protection);
}

// --- changes that the journal cannot track

// Records that I/O goes untracked if a POSIX asynchronous request is for a data file, because the C
// library executes it in its own threads. The descriptor is the first field of the request. Returns
// `request`.
static int* record_aio_bypass(int* request) {
  struct stat file;
  if (request && is_data_file(*request, &file)) record_bypass(ASYNCHRONOUS);
  return request;
}

INTERCEPT(int, aio_write, int* request) {
  LOAD_ORIGINAL(aio_write);
  return real(record_aio_bypass(request));
}
INTERCEPT_ALIAS(aio_write64, aio_write);

INTERCEPT(int, aio_fsync, int operation, int* request) {
  LOAD_ORIGINAL(aio_fsync);
  return real(operation, record_aio_bypass(request));
}
INTERCEPT_ALIAS(aio_fsync64, aio_fsync);

// --- syncs

// Makes a system call that syncs, with its faults. `sync` is NULL if the call concerns no data. A
// sync counts as durable only once it has succeeded.
static int perform_sync(const struct Sync* sync, long call, long a, long b, long c) {
  if (sync && should_fail_sync(sync)) return -1;
  // A simulation does not wait for the real disk. Only the journal decides what is durable.
  if (!harness_simulate_sync && raw_syscall(call, a, b, c) != 0) return -1;
  if (sync) record_sync(sync);
  return 0;
}

// Implements fsync, fdatasync, syncfs and sync.
int sync_file(long call, int fd) {
  struct Sync sync;
  bool is_of_file = call == SYS_fsync || call == SYS_fdatasync;
  if (is_of_file && should_fail_directory_sync(fd)) return -1;
  bool is_data =
      is_of_file ? begin_fsync(fd, &sync) : begin_syncfs(call == SYS_sync ? AT_FDCWD : fd, &sync);
  return perform_sync(is_data ? &sync : NULL, call, fd, 0, 0);
}

INTERCEPT(int, fsync, int fd) { return sync_file(SYS_fsync, fd); }
INTERCEPT(int, fdatasync, int fd) { return sync_file(SYS_fdatasync, fd); }
INTERCEPT(int, syncfs, int fd) { return sync_file(SYS_syncfs, fd); }
INTERCEPT(void, sync, void) { sync_file(SYS_sync, 0); }

INTERCEPT(int, msync, void* at, size_t length, int flags) {
  struct Sync sync;
  bool is_data = begin_msync(0, (uint64_t)at, length, flags, &sync);
  return perform_sync(is_data ? &sync : NULL, SYS_msync, (long)at, length, flags);
}
