// Intercepts reads, writes and syncs of data files, to record them, slow them down or make them
// fail.
#include "machine.h"

#include <sys/mman.h>

enum { SLOW_SYNC_POLL_NS = 2 * MILLION };  // how often a slow sync checks if the fault has ended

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

// Returns whether `fd` is a regular file in the data directory, and if so fills in `file`.
bool is_data_file(int fd, struct stat* file) {
  char path[PATH_BYTES];
  int saved_errno = errno;
  bool found = disk && raw_syscall(SYS_fstat, fd, file) == 0 && S_ISREG(file->st_mode) &&
               data_path_of_fd(fd, path);
  errno = saved_errno;
  return found;
}

// Counts an injected error and sets errno. Always returns true, so that it can be used in a
// condition.
bool inject_error(SharedInt* count, int error) {
  ++*count;
  errno = error;
  return true;
}

size_t total_iovec_bytes(const struct iovec* parts, int count) {
  size_t sum = 0;
  for (int i = 0; i < count; i++) sum += parts[i].iov_len;
  return sum;
}

// Returns whether a write must fail. Otherwise records the bytes that it overwrites. An `offset` of
// -1 means the descriptor's current position.
bool should_fail_write(int fd, int64_t offset, size_t length) {
  struct stat file;
  if (!disk || !(may_overwrite(fd, offset) || disk->full) || !length || !is_data_file(fd, &file))
    return false;
  if (raw_syscall(SYS_fcntl, fd, F_GETFL) & O_APPEND) offset = file.st_size;
  if (offset < 0) offset = lseek(fd, 0, SEEK_CUR);
  if (disk->full && offset + (int64_t)length > file.st_size)
    return inject_error(&disk->failed_writes, ENOSPC);
  record_overwrite(fd, &file, offset, length, false);
  return false;
}

// Returns whether a read must fail, because it reaches the tail of a data file that an injected
// fault has made unreadable. An `offset` of -1 means the descriptor's current position.
bool should_fail_read(int fd, int64_t offset, size_t length) {
  struct stat file;
  if (!disk || !disk->unreadable || !is_data_file(fd, &file)) return false;
  if (offset < 0) offset = lseek(fd, 0, SEEK_CUR);
  int64_t readable = file.st_size * (disk->unreadable - 1) / MILLION;
  return offset < file.st_size && offset + (int64_t)length > readable &&
         inject_error(&disk->failed_reads, EIO);
}

INTERCEPT(ssize_t, write, int fd, const void* bytes, size_t length) {
  if (should_fail_write(fd, -1, length)) return -1;
  return real_write ? real_write(fd, bytes, length) : raw_syscall(SYS_write, fd, bytes, length);
}
INTERCEPT_ALIAS(__write, write);

INTERCEPT(ssize_t, writev, int fd, const struct iovec* parts, int count) {
  if (should_fail_write(fd, -1, total_iovec_bytes(parts, count))) return -1;
  return real_writev ? real_writev(fd, parts, count) : raw_syscall(SYS_writev, fd, parts, count);
}

INTERCEPT(ssize_t, pwrite, int fd, const void* bytes, size_t length, off_t offset) {
  return should_fail_write(fd, offset, length)
             ? -1
             : raw_syscall(SYS_pwrite64, fd, bytes, length, offset);
}
INTERCEPT_ALIAS(pwrite64, pwrite);
INTERCEPT_ALIAS(__pwrite64, pwrite);

INTERCEPT(ssize_t, pwritev, int fd, const struct iovec* parts, int count, off_t offset) {
  if (should_fail_write(fd, offset, total_iovec_bytes(parts, count))) return -1;
  return raw_syscall(SYS_pwritev, fd, parts, count, offset, 0L);
}
INTERCEPT_ALIAS(pwritev64, pwritev);

INTERCEPT(ssize_t, pwritev2, int fd, const struct iovec* parts, int count, off_t offset,
          int flags) {
  enum { SYNCS = 2 | 4, APPENDS = 16 };  // RWF_DSYNC, RWF_SYNC; RWF_APPEND
  struct stat file;
  bool is_special = flags & (SYNCS | APPENDS) && is_data_file(fd, &file);
  if (should_fail_write(fd, is_special && flags & APPENDS ? file.st_size : offset,
                        total_iovec_bytes(parts, count)))
    return -1;
  if (is_special && flags & SYNCS) record_synchronous(&file);
  return raw_syscall6(SYS_pwritev2, fd, (long)parts, count, offset, 0,
                      (unsigned)flags | COOKIE_BITS);
}
INTERCEPT_ALIAS(pwritev64v2, pwritev2);

// Returns whether a copy between descriptors must fail; see `should_fail_write`. The length is
// clamped, because callers often request far more than the source contains.
static bool should_fail_copy(int from, const off_t* from_offset, int to, const off_t* to_offset,
                             size_t length) {
  struct stat source;
  if (!disk) return false;
  if (raw_syscall(SYS_fstat, from, &source) == 0 && S_ISREG(source.st_mode)) {
    int64_t left = source.st_size - (from_offset ? *from_offset : lseek(from, 0, SEEK_CUR));
    if (left < 0 || (size_t)left < length) length = left < 0 ? 0 : left;
  }
  return should_fail_write(to, to_offset ? *to_offset : -1,
                           length < INT32_MAX ? length : INT32_MAX);
}

INTERCEPT(ssize_t, sendfile, int to, int from, off_t* offset, size_t length) {
  if (should_fail_copy(from, offset, to, NULL, length)) return -1;
  return raw_syscall(SYS_sendfile, to, from, offset, length);
}
INTERCEPT_ALIAS(sendfile64, sendfile);

// Defines the replacement for copy_file_range or splice, which have the same signature.
#define INTERCEPT_COPY(name)                                                                      \
  INTERCEPT(ssize_t, name, int from, off_t* from_offset, int to, off_t* to_offset, size_t length, \
            unsigned flags) {                                                                     \
    if (should_fail_copy(from, from_offset, to, to_offset, length)) return -1;                    \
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
  struct stat file;
  if (size >= 0 && record_tracked_file(fd) && is_data_file(fd, &file))
    record_overwrite(fd, &file, size, file.st_size, true);
  return raw_syscall(SYS_ftruncate, fd, size);
}
INTERCEPT_ALIAS(ftruncate64, ftruncate);

INTERCEPT(int, truncate, const char* name, off_t size) {
  if (disk && size >= 0) record_truncation(AT_FDCWD, name, size);
  return raw_syscall(SYS_truncate, name, size);
}
INTERCEPT_ALIAS(truncate64, truncate);

INTERCEPT(int, fallocate, int fd, int mode, off_t offset, off_t length) {
  enum { PUNCHES = 2, ZEROES = 16, SHIFTS = 8 | 32 };  // SHIFTS: collapses or inserts a range
  struct stat file;
  if (offset >= 0 && length > 0 && record_tracked_file(fd) && is_data_file(fd, &file)) {
    if (disk->full && !(mode & (PUNCHES | SHIFTS)) && length > file.st_size - offset)
      return -inject_error(&disk->failed_writes, ENOSPC);
    if (mode & (PUNCHES | ZEROES)) record_overwrite(fd, &file, offset, length, false);
    if (mode & SHIFTS) record_bypass(SHIFTED);
  }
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

// --- changes that the journal cannot track

// Records that writes go untracked if a data file gets a shared, writable mapping, whose writes
// cannot be intercepted.
void before_mmap(int fd, int protection, int flags) {
  struct stat file;
  if (protection & PROT_WRITE && flags & MAP_SHARED && !(flags & MAP_ANONYMOUS) &&
      is_data_file(fd, &file))
    record_bypass(MAPPED);
}

INTERCEPT(void*, mmap, void* at, size_t length, int protection, int flags, int fd, off_t offset) {
  before_mmap(fd, protection, flags);
  if (real_mmap) return real_mmap(at, length, protection, flags, fd, offset);
  return (void*)raw_syscall6(SYS_mmap, (long)at, length, protection, flags, fd, offset);
}
INTERCEPT_ALIAS(mmap64, mmap);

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

// Delays a sync by one to two times `slow_ms`, or until the slow-sync fault ends. `number`, the
// sync's sequence number, seeds the jitter.
static void delay_slow_sync(int64_t number) {
  int64_t ms = disk->slow_ms;
  int64_t until = true_monotonic_ns() + ms * MILLION + ms * (number * 2654435761 % MILLION);
  while (disk->slow_ms && true_monotonic_ns() < until) sleep_ns(SLOW_SYNC_POLL_NS);
}

// Implements fsync and fdatasync, with their faults. A sync covers only the data written before it
// began, and counts as durable only once it has succeeded.
int sync_file(long call, int fd) {
  char path[PATH_BYTES];
  struct stat file;
  if (!data_path_of_fd(fd, path)) return raw_syscall(call, fd);
  int64_t number = next_sequence_number();
  if (raw_syscall(SYS_fstat, fd, &file) != 0) return -1;
  int64_t values[] = {file.st_ino, file.st_size};
  disk->syncs++;
  if (disk->slow_ms) delay_slow_sync(number);
  if (S_ISREG(file.st_mode) && atomic_exchange(&disk->failing_sync, 0)) {
    append_journal_line('F', number, values, 2, NULL, NULL);
    return -inject_error(&disk->failed_syncs, EIO);
  }
  if (raw_syscall(call, fd) != 0) return -1;
  append_journal_line(S_ISDIR(file.st_mode) ? 'D' : 'S', number, values, 2, NULL, NULL);
  if (S_ISDIR(file.st_mode)) remove_preserved_files(number);
  return 0;
}

INTERCEPT(int, fsync, int fd) { return sync_file(SYS_fsync, fd); }
INTERCEPT(int, fdatasync, int fd) { return sync_file(SYS_fdatasync, fd); }

INTERCEPT(void, sync, void) {
  if (disk) record_all_synced();
  raw_syscall(SYS_sync);
}

INTERCEPT(int, syncfs, int fd) {
  if (disk) record_all_synced();
  return raw_syscall(SYS_syncfs, fd);
}

// The file behind the address is unknown, so msync counts as a sync of all files.
INTERCEPT(int, msync, void* at, size_t length, int flags) {
  if (disk) record_all_synced();
  return raw_syscall(SYS_msync, at, length, flags);
}
