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
void start_files(void) {
  real_write = find_original("write");
  real_writev = find_original("writev");
  real_read = find_original("read");
  real_mmap = find_original("mmap");
}

// Returns whether `fd` is a regular file in the data directory, and if so fills in `file`.
bool is_data(int fd, struct stat* file) {
  char path[PATH_BYTES];
  int before = errno;
  bool found =
      disk && kernel(SYS_fstat, fd, file) == 0 && S_ISREG(file->st_mode) && data_name(fd, path);
  errno = before;
  return found;
}

// Counts an injected error and sets errno. Always returns true, so that it can be used in a
// condition.
bool inject_error(Shared* count, int error) {
  ++*count;
  errno = error;
  return true;
}

size_t bytes_of(const struct iovec* parts, int count) {
  size_t sum = 0;
  for (int i = 0; i < count; i++) sum += parts[i].iov_len;
  return sum;
}

// Returns whether a write must fail. Otherwise records the bytes that it overwrites. An `offset` of
// -1 means the descriptor's current position.
bool write_fails(int fd, int64_t offset, size_t length) {
  struct stat file;
  if (!disk || !(may_overwrite(fd, offset) || disk->full) || !length || !is_data(fd, &file))
    return false;
  if (kernel(SYS_fcntl, fd, F_GETFL) & O_APPEND) offset = file.st_size;
  if (offset < 0) offset = lseek(fd, 0, SEEK_CUR);
  if (disk->full && offset + (int64_t)length > file.st_size)
    return inject_error(&disk->failed_writes, ENOSPC);
  record_overwrite(fd, &file, offset, length, false);
  return false;
}

// Returns whether a read must fail, because it reaches the unreadable end of a data file. An
// `offset` of -1 means the descriptor's current position.
bool read_fails(int fd, int64_t offset, size_t length) {
  struct stat file;
  if (!disk || !disk->unreadable || !is_data(fd, &file)) return false;
  if (offset < 0) offset = lseek(fd, 0, SEEK_CUR);
  int64_t readable = file.st_size * (disk->unreadable - 1) / MILLION;
  return offset < file.st_size && offset + (int64_t)length > readable &&
         inject_error(&disk->failed_reads, EIO);
}

REPLACES(ssize_t, write, int fd, const void* bytes, size_t length) {
  if (write_fails(fd, -1, length)) return -1;
  return real_write ? real_write(fd, bytes, length) : kernel(SYS_write, fd, bytes, length);
}
ALSO(__write, write);

REPLACES(ssize_t, writev, int fd, const struct iovec* parts, int count) {
  if (write_fails(fd, -1, bytes_of(parts, count))) return -1;
  return real_writev ? real_writev(fd, parts, count) : kernel(SYS_writev, fd, parts, count);
}

REPLACES(ssize_t, pwrite, int fd, const void* bytes, size_t length, off_t offset) {
  return write_fails(fd, offset, length) ? -1 : kernel(SYS_pwrite64, fd, bytes, length, offset);
}
ALSO(pwrite64, pwrite);
ALSO(__pwrite64, pwrite);

REPLACES(ssize_t, pwritev, int fd, const struct iovec* parts, int count, off_t offset) {
  if (write_fails(fd, offset, bytes_of(parts, count))) return -1;
  return kernel(SYS_pwritev, fd, parts, count, offset, 0L);
}
ALSO(pwritev64, pwritev);

REPLACES(ssize_t, pwritev2, int fd, const struct iovec* parts, int count, off_t offset, int flags) {
  enum { SYNCS = 2 | 4, APPENDS = 16 };  // RWF_DSYNC, RWF_SYNC; RWF_APPEND
  struct stat file;
  bool is_special = flags & (SYNCS | APPENDS) && is_data(fd, &file);
  if (write_fails(fd, is_special && flags & APPENDS ? file.st_size : offset,
                  bytes_of(parts, count)))
    return -1;
  if (is_special && flags & SYNCS) record_synchronous(&file);
  return kernel6(SYS_pwritev2, fd, (long)parts, count, offset, 0, (unsigned)flags | COOKIE_BITS);
}
ALSO(pwritev64v2, pwritev2);

// Returns whether a copy between descriptors must fail; see `write_fails`. The length is clamped,
// because callers often request far more than the source contains.
static bool copy_fails(int from, const off_t* from_offset, int to, const off_t* to_offset,
                       size_t length) {
  struct stat source;
  if (!disk) return false;
  if (kernel(SYS_fstat, from, &source) == 0 && S_ISREG(source.st_mode)) {
    int64_t left = source.st_size - (from_offset ? *from_offset : lseek(from, 0, SEEK_CUR));
    if (left < 0 || (size_t)left < length) length = left < 0 ? 0 : left;
  }
  return write_fails(to, to_offset ? *to_offset : -1, length < INT32_MAX ? length : INT32_MAX);
}

REPLACES(ssize_t, sendfile, int to, int from, off_t* offset, size_t length) {
  if (copy_fails(from, offset, to, NULL, length)) return -1;
  return kernel(SYS_sendfile, to, from, offset, length);
}
ALSO(sendfile64, sendfile);

// Defines the replacement for copy_file_range or splice, which have the same signature.
#define COPY(name)                                                                               \
  REPLACES(ssize_t, name, int from, off_t* from_offset, int to, off_t* to_offset, size_t length, \
           unsigned flags) {                                                                     \
    if (copy_fails(from, from_offset, to, to_offset, length)) return -1;                         \
    return kernel6(SYS_##name, from, (long)from_offset, to, (long)to_offset, length, flags);     \
  }
COPY(copy_file_range)
COPY(splice)

REPLACES(ssize_t, read, int fd, void* bytes, size_t length) {
  if (read_fails(fd, -1, length)) return -1;
  return real_read ? real_read(fd, bytes, length) : kernel(SYS_read, fd, bytes, length);
}

REPLACES(ssize_t, pread, int fd, void* bytes, size_t length, off_t offset) {
  return read_fails(fd, offset, length) ? -1 : kernel(SYS_pread64, fd, bytes, length, offset);
}
ALSO(pread64, pread);

REPLACES(ssize_t, readv, int fd, const struct iovec* parts, int count) {
  REPLACED(readv);
  return read_fails(fd, -1, bytes_of(parts, count)) ? -1 : real(fd, parts, count);
}

REPLACES(ssize_t, preadv, int fd, const struct iovec* parts, int count, off_t offset) {
  if (read_fails(fd, offset, bytes_of(parts, count))) return -1;
  return kernel(SYS_preadv, fd, parts, count, offset);
}
ALSO(preadv64, preadv);

REPLACES(ssize_t, preadv2, int fd, const struct iovec* parts, int count, off_t offset, int flags) {
  if (read_fails(fd, offset, bytes_of(parts, count))) return -1;
  return kernel6(SYS_preadv2, fd, (long)parts, count, offset, 0, flags);
}
ALSO(preadv64v2, preadv2);

REPLACES(ssize_t, __read_chk, int fd, void* bytes, size_t length, size_t capacity) {
  REPLACED(__read_chk);
  return read_fails(fd, -1, length) ? -1 : real(fd, bytes, length, capacity);
}

REPLACES(ssize_t, __pread_chk, int fd, void* bytes, size_t length, off_t offset, size_t capacity) {
  REPLACED(__pread_chk);
  return read_fails(fd, offset, length) ? -1 : real(fd, bytes, length, offset, capacity);
}
ALSO(__pread64_chk, __pread_chk);

// --- sizes

REPLACES(int, ftruncate, int fd, off_t size) {
  struct stat file;
  if (size >= 0 && announce(fd) && is_data(fd, &file))
    record_overwrite(fd, &file, size, file.st_size, true);
  return kernel(SYS_ftruncate, fd, size);
}
ALSO(ftruncate64, ftruncate);

REPLACES(int, truncate, const char* name, off_t size) {
  if (disk && size >= 0) record_truncation(AT_FDCWD, name, size);
  return kernel(SYS_truncate, name, size);
}
ALSO(truncate64, truncate);

REPLACES(int, fallocate, int fd, int mode, off_t offset, off_t length) {
  enum { PUNCHES = 2, ZEROES = 16, SHIFTS = 8 | 32 };  // SHIFTS: collapses or inserts a range
  struct stat file;
  if (offset >= 0 && length > 0 && announce(fd) && is_data(fd, &file)) {
    if (disk->full && !(mode & (PUNCHES | SHIFTS)) && length > file.st_size - offset)
      return -inject_error(&disk->failed_writes, ENOSPC);
    if (mode & (PUNCHES | ZEROES)) record_overwrite(fd, &file, offset, length, false);
    if (mode & SHIFTS) record_bypass(SHIFTED);
  }
  return kernel(SYS_fallocate, fd, mode, offset, length);
}
ALSO(fallocate64, fallocate);

REPLACES(int, posix_fallocate, int fd, off_t offset, off_t length) {
  REPLACED(posix_fallocate);
  int before = errno, error = our_fallocate(fd, 0, offset, length) == 0 ? 0 : errno;
  errno = before;
  return error == EOPNOTSUPP ? real(fd, offset, length) : error;
}
ALSO(posix_fallocate64, posix_fallocate);

// --- changes that the journal cannot track

// Records a bypass for a shared, writable mapping of a data file, whose writes cannot be
// intercepted.
void before_mmap(int fd, int protection, int flags) {
  struct stat file;
  if (protection & PROT_WRITE && flags & MAP_SHARED && !(flags & MAP_ANONYMOUS) &&
      is_data(fd, &file))
    record_bypass(MAPPED);
}

REPLACES(void*, mmap, void* at, size_t length, int protection, int flags, int fd, off_t offset) {
  before_mmap(fd, protection, flags);
  if (real_mmap) return real_mmap(at, length, protection, flags, fd, offset);
  return (void*)kernel6(SYS_mmap, (long)at, length, protection, flags, fd, offset);
}
ALSO(mmap64, mmap);

// Records a bypass for a POSIX asynchronous request on a data file, because the C library executes
// it in its own threads. The descriptor is the first field of the request. Returns `request`.
static int* asynchronous(int* request) {
  struct stat file;
  if (request && is_data(*request, &file)) record_bypass(ASYNCHRONOUS);
  return request;
}

REPLACES(int, aio_write, int* request) {
  REPLACED(aio_write);
  return real(asynchronous(request));
}
ALSO(aio_write64, aio_write);

REPLACES(int, aio_fsync, int operation, int* request) {
  REPLACED(aio_fsync);
  return real(operation, asynchronous(request));
}
ALSO(aio_fsync64, aio_fsync);

// --- syncs

// Delays a sync by one to two times `slow_ms`, or until the fault ends. The journal sequence number
// `number` seeds the jitter.
static void wait_for_the_disk(int64_t number) {
  int64_t ms = disk->slow_ms;
  int64_t until = true_ns() + ms * MILLION + ms * (number * 2654435761 % MILLION);
  while (disk->slow_ms && true_ns() < until) sleep_ns(SLOW_SYNC_POLL_NS);
}

// Implements fsync and fdatasync, with their faults. A sync covers only the data written before it
// began, and counts as durable only once it has succeeded.
int sync_file(long call, int fd) {
  char path[PATH_BYTES];
  struct stat file;
  if (!data_name(fd, path)) return kernel(call, fd);
  int64_t number = next_number();
  if (kernel(SYS_fstat, fd, &file) != 0) return -1;
  int64_t values[] = {file.st_ino, file.st_size};
  disk->syncs++;
  if (disk->slow_ms) wait_for_the_disk(number);
  if (S_ISREG(file.st_mode) && atomic_exchange(&disk->failing_sync, 0)) {
    record('F', number, values, 2, NULL, NULL);
    return -inject_error(&disk->failed_syncs, EIO);
  }
  if (kernel(call, fd) != 0) return -1;
  record(S_ISDIR(file.st_mode) ? 'D' : 'S', number, values, 2, NULL, NULL);
  if (S_ISDIR(file.st_mode)) remove_preserved(number);
  return 0;
}

REPLACES(int, fsync, int fd) { return sync_file(SYS_fsync, fd); }
REPLACES(int, fdatasync, int fd) { return sync_file(SYS_fdatasync, fd); }

REPLACES(void, sync, void) {
  if (disk) record_all();
  kernel(SYS_sync);
}

REPLACES(int, syncfs, int fd) {
  if (disk) record_all();
  return kernel(SYS_syncfs, fd);
}

// The file behind the address is unknown, so msync counts as a sync of all files.
REPLACES(int, msync, void* at, size_t length, int flags) {
  if (disk) record_all();
  return kernel(SYS_msync, at, length, flags);
}
