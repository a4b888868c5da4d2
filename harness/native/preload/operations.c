// Decides what each file operation adds to the journal, and whether a fault makes it fail. The
// library and the supervisor share this file, so nothing here performs the operation itself.
#include "machine.h"

#include <sys/mman.h>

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

// --- contents

// Records in the journal of disk writes that changes to the open file are tracked from now on.
// Returns whether it is a regular file in the data directory.
bool record_tracked_file(int fd) {
  char path[PATH_BYTES];
  struct stat file;
  int saved_errno = errno;
  const char* name = data_path_of_fd(fd, path);
  bool is_file = name && raw_syscall(SYS_fstat, fd, &file) == 0 && S_ISREG(file.st_mode);
  if (is_file) record_file_state('O', &file, name);
  errno = saved_errno;
  return is_file;
}

// Returns whether a write to a data file must fail. Otherwise records the bytes that it overwrites.
bool should_fail_write_at(int fd, const struct stat* file, int64_t offset, size_t length) {
  if (disk->full && offset + (int64_t)length > file->st_size)
    return inject_error(&disk->failed_writes, ENOSPC);
  record_overwrite(fd, file, offset, length, false);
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

// Records the bytes that truncating an open file to `size` is about to remove.
void before_ftruncate(int fd, int64_t size) {
  struct stat file;
  if (size >= 0 && record_tracked_file(fd) && is_data_file(fd, &file))
    record_overwrite(fd, &file, size, file.st_size, true);
}

// Records the bytes that truncating the named file to `size` is about to remove.
void record_truncation(int dir, const char* name, int64_t size) {
  int fd = raw_syscall(SYS_openat, dir, name, O_PATH | O_CLOEXEC);
  if (fd < 0) return;
  before_ftruncate(fd, size);
  close(fd);
}

// Call before opening a file. Records the bytes that O_TRUNC removes, and returns whether the file
// will be created.
bool before_open(int dir, const char* name, int flags) {
  if (!disk) return false;
  if ((flags & O_TMPFILE) == O_TMPFILE) return true;
  if (!(flags & (O_CREAT | O_TRUNC))) return false;
  int saved_errno = errno;
  bool is_new = raw_syscall(SYS_faccessat, dir, name, F_OK) != 0;
  if (!is_new && flags & O_TRUNC && !(flags & O_EXCL)) record_truncation(dir, name, 0);
  errno = saved_errno;
  return is_new;
}

// Returns whether fallocate must fail. Otherwise records the bytes that it erases.
bool should_fail_fallocate(int fd, int mode, int64_t offset, int64_t length) {
  enum { PUNCHES = 2, ZEROES = 16, SHIFTS = 8 | 32 };  // SHIFTS: collapses or inserts a range
  struct stat file;
  if (offset >= 0 && length > 0 && record_tracked_file(fd) && is_data_file(fd, &file)) {
    if (disk->full && !(mode & (PUNCHES | SHIFTS)) && length > file.st_size - offset)
      return inject_error(&disk->failed_writes, ENOSPC);
    if (mode & (PUNCHES | ZEROES)) record_overwrite(fd, &file, offset, length, false);
    if (mode & SHIFTS) record_bypass(SHIFTED);
  }
  return false;
}

// Records that writes go untracked if a data file gets a shared, writable mapping, whose writes
// cannot be intercepted.
void before_mmap(int fd, int protection, int flags) {
  struct stat file;
  if (protection & PROT_WRITE && flags & MAP_SHARED && !(flags & MAP_ANONYMOUS) &&
      is_data_file(fd, &file))
    record_bypass(MAPPED);
}

// --- syncs

// Returns whether `fd` is among the server's data, and if so fills in `sync`.
bool begin_sync(int fd, struct Sync* sync) {
  char path[PATH_BYTES];
  if (!data_path_of_fd(fd, path)) return false;
  sync->number = next_sequence_number();
  return raw_syscall(SYS_fstat, fd, &sync->file) == 0;
}

// Returns one to two times `slow_ms`, in nanoseconds. The sequence number seeds the jitter.
int64_t sync_delay_ns(const struct Sync* sync) {
  return disk->slow_ms * (MILLION + sync->number * 2654435761 % MILLION);
}

// Returns whether a sync must fail, and if so disarms the fault.
bool take_sync_failure(const struct Sync* sync) {
  return S_ISREG(sync->file.st_mode) && atomic_exchange(&disk->failing_sync, 0);
}

static void append_sync_line(char kind, const struct Sync* sync) {
  int64_t values[] = {sync->file.st_ino, sync->file.st_size};
  append_journal_line(kind, sync->number, values, 2, NULL, NULL);
}

// Records and counts an injected failure, and sets errno.
void record_failed_sync(const struct Sync* sync) {
  append_sync_line('F', sync);
  inject_error(&disk->failed_syncs, EIO);
}

void record_sync(const struct Sync* sync) {
  append_sync_line(S_ISDIR(sync->file.st_mode) ? 'D' : 'S', sync);
  if (S_ISDIR(sync->file.st_mode)) remove_preserved_files(sync->number);
}

// --- names
//
// A rename or removal is recorded before it is performed. If it then fails, that is detected later
// from the names that exist.

enum { NO_REPLACE = 1, EXCHANGE = 2 };  // flags of renameat2

bool exists_at(int dir, const char* name, struct stat* file) {
  return raw_syscall(SYS_newfstatat, dir, name, file, AT_SYMLINK_NOFOLLOW) == 0;
}

static bool is_file_at(int dir, const char* name, struct stat* file) {
  return exists_at(dir, name, file) && S_ISREG(file->st_mode);
}

// Saves a hard link to a regular data file that is about to lose its name, so that a simulated
// power loss can restore it, and records the removal.
void record_removal(int dir, const char* name) {
  char path[PATH_BYTES];
  struct stat file;
  const char* old = data_path_at(dir, name, path);
  if (!old || !is_file_at(dir, name, &file)) return;
  int64_t number = next_sequence_number(), inode = file.st_ino;
  preserve_file(dir, name, number);
  append_journal_line('U', number, &inode, 1, old, NULL);
}

// Records the rename of a file. Returns whether a directory is being renamed instead; if that
// succeeds, the caller must call `record_directory_rename` with `names`.
bool before_rename(int from_dir, const char* from, int to_dir, const char* to, unsigned flags,
                   struct RenamedPaths* names) {
  struct stat file, replaced;
  int saved_errno = errno;
  const char *old = data_path_at(from_dir, from, names->from),
             *new = data_path_at(to_dir, to, names->to);
  bool moves = old && exists_at(from_dir, from, &file);
  bool replaces = moves && exists_at(to_dir, to, &replaced);
  // Record nothing if the call is going to fail, or if both names already refer to one file.
  if (replaces ? flags & NO_REPLACE || file.st_ino == replaced.st_ino : flags & EXCHANGE)
    moves = false;
  bool moves_file = moves && S_ISREG(file.st_mode);
  replaces = replaces && S_ISREG(replaced.st_mode);
  if (moves && flags & EXCHANGE) {
    if (new && moves_file && replaces)
      append_journal_line('X', next_sequence_number(), (int64_t[]){file.st_ino, replaced.st_ino}, 2,
                          old, new);
  } else if (moves_file && new) {
    int64_t number = next_sequence_number();
    if (replaces) preserve_file(to_dir, to, number);
    append_journal_line('R', number, (int64_t[]){file.st_ino, replaces ? file.st_size : 0}, 2, old,
                        new);
  } else if (moves_file) {
    // A move out of the data directory counts as a removal.
    record_removal(from_dir, from);
  }
  errno = saved_errno;
  return moves && new && S_ISDIR(file.st_mode) && !(flags & EXCHANGE);
}

void record_directory_rename(const struct RenamedPaths* names) {
  append_journal_line('V', next_sequence_number(), NULL, 0, relative_data_path(names->from),
                      relative_data_path(names->to));
}

// Records a hard link that is about to be created.
void before_link(int from_dir, const char* from, int to_dir, const char* to, int flags) {
  char path[PATH_BYTES];
  struct stat file;
  int saved_errno = errno;
  int how = (flags & AT_EMPTY_PATH) | (flags & AT_SYMLINK_FOLLOW ? 0 : AT_SYMLINK_NOFOLLOW);
  const char* new = data_path_at(to_dir, to, path);
  if (new && !exists_at(to_dir, to, &file) &&
      raw_syscall(SYS_newfstatat, from_dir, from, &file, how) == 0 && S_ISREG(file.st_mode))
    append_journal_line('L', next_sequence_number(), (int64_t[]){file.st_ino}, 1, new, NULL);
  errno = saved_errno;
}
