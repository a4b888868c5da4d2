#include "operations.h"

#include <sys/mman.h>

#include "appends.h"
#include "directories.h"
#include "journal.h"
#include "mappings.h"
#include "paths.h"

size_t total_iovec_bytes(const struct iovec* parts, int count) {
  size_t sum = 0;
  for (int i = 0; i < count; i++) sum += parts[i].iov_len;
  return sum;
}

// --- contents

// Converts the flags of pwritev2 to the equivalent flags of open.
int to_open_flags(int write_flags) {
  enum { SYNCS = 2 | 4, APPENDS = 16 };  // RWF_DSYNC, RWF_SYNC; RWF_APPEND
  return (write_flags & SYNCS ? O_DSYNC : 0) | (write_flags & APPENDS ? O_APPEND : 0);
}

// Returns the size that a file can reach on a full disk: the end of its last block.
int64_t allocated_size(const struct stat* file) {
  return (file->st_size + FILE_PAGE_BYTES - 1) / FILE_PAGE_BYTES * FILE_PAGE_BYTES;
}

// Returns the offset at which a write begins.
int64_t write_offset(const struct OpenFile* file, int64_t offset) {
  return file->flags & O_APPEND ? file->state.st_size : offset < 0 ? file->position : offset;
}

// Records the bytes that a write overwrites, or fills in `sync` if the write is synchronous. On a
// full disk, reduces `length` to the bytes that fit. Returns PROCEED, SYNC_FIRST or an error.
int before_write(const struct OpenFile* file, int64_t offset, size_t* length, struct Buffer from,
                 struct Sync* sync) {
  if (!*length || (file->flags & O_ACCMODE) == O_RDONLY) return PROCEED;
  offset = write_offset(file, offset);
  int64_t room = allocated_size(&file->state) - offset;
  if (disk->full && (room <= 0 || *length > (size_t)room)) {
    disk->failed_writes++;
    if (room <= 0) return errno = ENOSPC;
    *length = room;
  }
  struct Range range = {offset, offset + *length};
  if (file->flags & O_DSYNC &&
      begin_synchronous_write(file->fd, range, file->flags & O_APPEND, from, sync))
    return SYNC_FIRST;
  record_overwrite(file->fd, &file->state, offset, *length, false);
  if (range.end > file->state.st_size) count_append(&file->state);
  return PROCEED;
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

// Records that a file is about to get a larger size without a write.
static void record_extension(int fd, int64_t size) {
  struct stat file;
  int64_t number = next_sequence_number();  // before the size is read, as for any line
  if (raw_syscall(SYS_fstat, fd, &file) == 0 && size > file.st_size)
    append_journal_line('G', number, (int64_t[]){file_id(&file), file.st_size, size}, 3, NULL,
                        NULL);
}

// Records the bytes that truncating an open file to `size` is about to remove.
void before_ftruncate(int fd, int64_t size) {
  struct stat file;
  if (size < 0 || !record_tracked_file(fd) || !is_data_file(fd, &file)) return;
  record_overwrite(fd, &file, size, file.st_size, true);
  forget_appends(&file);
  record_extension(fd, size);
}

// Records the bytes that truncating the named file to `size` is about to remove.
void record_truncation(int dir, const char* name, int64_t size) {
  int fd = raw_syscall(SYS_openat, dir, name, O_PATH | O_CLOEXEC);
  if (fd < 0) return;
  before_ftruncate(fd, size);
  record_outside_file(fd, true);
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
  enum {
    KEEPS_SIZE = 1,
    PUNCHES = 2,
    ZEROES = 16,
    SHIFTS = 8 | 32
  };  // SHIFTS: collapses or inserts a range
  struct stat file;
  if (offset >= 0 && length > 0 && record_tracked_file(fd) && is_data_file(fd, &file)) {
    if (disk->full && !(mode & (PUNCHES | SHIFTS)) && length > allocated_size(&file) - offset)
      return inject_error(&disk->failed_writes, ENOSPC);
    if (mode & (PUNCHES | ZEROES)) record_overwrite(fd, &file, offset, length, false);
    if (mode & SHIFTS) record_file_bypass(&file, SHIFTED);
    if (!(mode & KEEPS_SIZE)) record_extension(fd, offset + length);
  }
  return false;
}

static _Atomic bool has_read_only_mapping;  // if not, mprotect needs no inspection

void before_mmap(int fd, int protection, int flags) {
  struct stat file;
  if (!disk || !(flags & MAP_SHARED) || flags & MAP_ANONYMOUS) return;
  if (protection & PROT_WRITE)
    track_mapped_file(fd);
  else if (is_data_file(fd, &file))
    has_read_only_mapping = true;
}

static void track_mapping(int fd, struct Range range, void* context) {
  (void)range, (void)context;
  track_mapped_file(fd);
}

void before_mprotect(pid_t thread, uint64_t address, uint64_t length, int protection) {
  if (has_read_only_mapping && protection & PROT_WRITE)
    visit_mappings(thread, address, length, track_mapping, NULL);
}

// --- names
//
// A rename or removal is recorded before it is performed. If it then fails, that is detected later
// from the names that exist.

enum { NO_REPLACE = 1, EXCHANGE = 2 };  // flags of renameat2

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
  int64_t number = next_sequence_number(), inode = file_id(&file);
  preserve_file(path, number);
  forget_appends(&file);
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
  if (!new) record_outside_name(to_dir, to);
  bool moves = old && exists_at(from_dir, from, &file);
  bool replaces = moves && exists_at(to_dir, to, &replaced);
  // Record nothing if the call is going to fail, or if both names already refer to one file.
  if (replaces ? flags & NO_REPLACE || file_id(&file) == file_id(&replaced) : flags & EXCHANGE)
    moves = false;
  bool moves_file = moves && S_ISREG(file.st_mode);
  replaces = replaces && S_ISREG(replaced.st_mode);
  if (moves && flags & EXCHANGE) {
    if (new && moves_file && replaces)
      append_journal_line('X', next_sequence_number(),
                          (int64_t[]){file_id(&file), file_id(&replaced)}, 2, old, new);
  } else if (moves_file && new) {
    if (replaces) record_stores_at(from_dir, from, BEFORE_CHANGE);  // ext4 writes the data first
    int64_t number = next_sequence_number();
    if (replaces) preserve_file(names->to, number), forget_appends(&replaced);
    int64_t values[] = {file_id(&file), replaces ? file.st_size : 0, file.st_size};
    append_journal_line('R', number, values, 3, old, new);
  } else if (moves_file) {
    // A move out of the data directory counts as a removal.
    record_removal(from_dir, from);
  }
  errno = saved_errno;
  return moves && new && S_ISDIR(file.st_mode) && !(flags & EXCHANGE);
}

void record_directory_rename(const struct RenamedPaths* names) {
  append_journal_line('V', next_sequence_number(), NULL, 0, data_name(names->from),
                      data_name(names->to));
}

// Records a hard link that is about to be created.
void before_link(int from_dir, const char* from, int to_dir, const char* to, int flags) {
  char path[PATH_BYTES];
  struct stat file;
  int saved_errno = errno;
  int how = (flags & AT_EMPTY_PATH) | (flags & AT_SYMLINK_FOLLOW ? 0 : AT_SYMLINK_NOFOLLOW);
  const char* new = data_path_at(to_dir, to, path);
  if (!new) record_outside_name(to_dir, to);
  if (new && !exists_at(to_dir, to, &file) &&
      raw_syscall(SYS_newfstatat, from_dir, from, &file, how) == 0 && S_ISREG(file.st_mode))
    append_journal_line('L', next_sequence_number(), (int64_t[]){file_id(&file)}, 1, new, NULL);
  errno = saved_errno;
}
