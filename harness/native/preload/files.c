// Contents of files in the data directory: writes, reads and syncs that are recorded, slow, or
// fail.
#include "machine.h"

#include <stdio.h>
#include <sys/uio.h>

enum { TURN_NS = 2 * MILLION };  // after which a slow sync looks whether it still has to be

static ssize_t (*real_write)(int, const void*, size_t);
static ssize_t (*real_writev)(int, const struct iovec*, int);
static ssize_t (*real_read)(int, void*, size_t);

void start_files(void) {
  real_write = replaced("write");
  real_writev = replaced("writev");
  real_read = replaced("read");
}

bool is_data(int fd, struct stat* file) {
  char path[PATH_BYTES];
  int before = errno;
  bool found = syscall(SYS_fstat, fd, file) == 0 && S_ISREG(file->st_mode) && data_name(fd, path);
  errno = before;
  return found;
}

static bool fails(Shared* count, int error) {
  ++*count;
  errno = error;
  return true;
}

static size_t bytes_of(const struct iovec* parts, int count) {
  size_t sum = 0;
  for (int i = 0; i < count; i++) sum += parts[i].iov_len;
  return sum;
}

// Return whether a write fails; else record what it overwrites. `offset`: -1 for the descriptor's.
static bool write_fails(int fd, int64_t offset, size_t length) {
  struct stat file;
  if (!disk || !(disk->full || may_overwrite(fd, offset)) || !length || !is_data(fd, &file))
    return false;
  if (syscall(SYS_fcntl, fd, F_GETFL) & O_APPEND) offset = file.st_size;
  if (offset < 0) offset = lseek(fd, 0, SEEK_CUR);
  if (disk->full && offset + (int64_t)length > file.st_size)
    return fails(&disk->failed_writes, ENOSPC);
  record_overwrite(fd, &file, offset, length, false);
  return false;
}

static bool read_fails(int fd, int64_t offset, size_t length) {
  struct stat file;
  if (!disk || !disk->unreadable || !is_data(fd, &file)) return false;
  if (offset < 0) offset = lseek(fd, 0, SEEK_CUR);
  int64_t readable = file.st_size * (disk->unreadable - 1) / MILLION;
  return offset < file.st_size && offset + (int64_t)length > readable &&
         fails(&disk->failed_reads, EIO);
}

REPLACES(ssize_t, write, int fd, const void* bytes, size_t length) {
  if (write_fails(fd, -1, length)) return -1;
  return real_write ? real_write(fd, bytes, length) : syscall(SYS_write, fd, bytes, length);
}

REPLACES(ssize_t, writev, int fd, const struct iovec* parts, int count) {
  if (write_fails(fd, -1, bytes_of(parts, count))) return -1;
  return real_writev ? real_writev(fd, parts, count) : syscall(SYS_writev, fd, parts, count);
}

REPLACES(ssize_t, pwrite, int fd, const void* bytes, size_t length, off_t offset) {
  return write_fails(fd, offset, length) ? -1 : syscall(SYS_pwrite64, fd, bytes, length, offset);
}
ALSO(pwrite64, pwrite);

REPLACES(ssize_t, pwritev, int fd, const struct iovec* parts, int count, off_t offset) {
  if (write_fails(fd, offset, bytes_of(parts, count))) return -1;
  return syscall(SYS_pwritev, fd, parts, count, offset, 0L);
}
ALSO(pwritev64, pwritev);

REPLACES(ssize_t, pwritev2, int fd, const struct iovec* parts, int count, off_t offset, int flags) {
  enum { SYNCS = 2 | 4 };  // RWF_DSYNC, RWF_SYNC
  struct stat file;
  if (write_fails(fd, offset, bytes_of(parts, count))) return -1;
  if (disk && flags & SYNCS && is_data(fd, &file))
    record('K', next_number(), (int64_t[]){file.st_ino}, 1, NULL, NULL);
  return syscall(SYS_pwritev2, fd, parts, count, offset, 0L, flags);
}
ALSO(pwritev64v2, pwritev2);

REPLACES(ssize_t, read, int fd, void* bytes, size_t length) {
  if (read_fails(fd, -1, length)) return -1;
  return real_read ? real_read(fd, bytes, length) : syscall(SYS_read, fd, bytes, length);
}

REPLACES(ssize_t, pread, int fd, void* bytes, size_t length, off_t offset) {
  return read_fails(fd, offset, length) ? -1 : syscall(SYS_pread64, fd, bytes, length, offset);
}
ALSO(pread64, pread);

// Have ferror tell of a failure: glibc and musl both use this bit of the first word of a FILE.
static size_t failed(FILE* file) {
  *(int*)file |= 32;
  return 0;
}

REPLACES(size_t, fwrite, const void* bytes, size_t size, size_t count, FILE* file) {
  REPLACED(fwrite);
  struct stat seen;
  if (disk && disk->full && size && count && is_data(fileno(file), &seen) &&
      fails(&disk->failed_writes, ENOSPC))
    return failed(file);
  return real(bytes, size, count, file);
}

REPLACES(size_t, fread, void* bytes, size_t size, size_t count, FILE* file) {
  REPLACED(fread);
  if (disk && disk->unreadable && read_fails(fileno(file), ftello(file), size * count))
    return failed(file);
  return real(bytes, size, count, file);
}

REPLACES(int, ftruncate, int fd, off_t size) {
  struct stat file;
  if (size >= 0 && is_data(fd, &file)) record_overwrite(fd, &file, size, file.st_size, true);
  return syscall(SYS_ftruncate, fd, size);
}
ALSO(ftruncate64, ftruncate);

// --- syncs

static void wait_for_the_disk(int64_t number) {
  int64_t ms = disk->slow_ms;
  int64_t until = true_ns() + ms * MILLION + ms * (number * 2654435761 % MILLION);
  while (disk->slow_ms && true_ns() < until) sleep_ns(TURN_NS);
}

// A sync covers what was there before it began, and counts once it has ended.
static int synced(long call, int fd) {
  char path[PATH_BYTES];
  struct stat file;
  if (!data_name(fd, path)) return syscall(call, fd);
  int64_t number = next_number();
  if (syscall(SYS_fstat, fd, &file) != 0) return -1;
  int64_t values[] = {file.st_ino, file.st_size};
  disk->syncs++;
  if (disk->slow_ms) wait_for_the_disk(number);
  if (S_ISREG(file.st_mode) && atomic_exchange(&disk->failing_sync, 0)) {
    record('F', number, values, 2, NULL, NULL);
    return -fails(&disk->failed_syncs, EIO);
  }
  if (syscall(call, fd) != 0) return -1;
  record(S_ISDIR(file.st_mode) ? 'D' : 'S', number, values, 2, NULL, NULL);
  if (S_ISDIR(file.st_mode)) forget_kept(number);
  return 0;
}

REPLACES(int, fsync, int fd) { return synced(SYS_fsync, fd); }
REPLACES(int, fdatasync, int fd) { return synced(SYS_fdatasync, fd); }

REPLACES(void, sync, void) {
  if (disk) record_all();
  syscall(SYS_sync);
}

REPLACES(int, syncfs, int fd) {
  if (disk) record_all();
  return syscall(SYS_syncfs, fd);
}

// It is not known which file is mapped there.
REPLACES(int, msync, void* at, size_t length, int flags) {
  if (disk) record_all();
  return syscall(SYS_msync, at, length, flags);
}
