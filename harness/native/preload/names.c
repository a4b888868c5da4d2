// Records renames, links and removals of files in the data directory.
//
// A rename or removal is recorded before it is performed. If it then fails, that is detected later
// from the names that exist.
#include "machine.h"

enum { NO_REPLACE = 1, EXCHANGE = 2 };  // flags of renameat2

static bool exists_at(int dir, const char* name, struct stat* file) {
  return raw_syscall(SYS_newfstatat, dir, name, file, AT_SYMLINK_NOFOLLOW) == 0;
}

static bool is_file_at(int dir, const char* name, struct stat* file) {
  return exists_at(dir, name, file) && S_ISREG(file->st_mode);
}

// Saves a hard link to a regular data file that is about to lose its name, so that a simulated
// power loss can restore it, and records the removal.
static void record_removal(int dir, const char* name) {
  char path[PATH_BYTES];
  struct stat file;
  const char* old = data_path_at(dir, name, path);
  if (!old || !is_file_at(dir, name, &file)) return;
  int64_t number = next_sequence_number(), inode = file.st_ino;
  preserve_file(dir, name, number);
  append_journal_line('U', number, &inode, 1, old, NULL);
}

INTERCEPT(int, renameat2, int from_dir, const char* from, int to_dir, const char* to,
          unsigned flags) {
  char one[PATH_BYTES], other[PATH_BYTES];
  struct stat file, replaced;
  int saved_errno = errno;
  const char *old = data_path_at(from_dir, from, one), *new = data_path_at(to_dir, to, other);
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
  if (raw_syscall(SYS_renameat2, from_dir, from, to_dir, to, flags) != 0) return -1;
  if (moves && new && S_ISDIR(file.st_mode) && !(flags & EXCHANGE))
    append_journal_line('V', next_sequence_number(), NULL, 0, old, new);
  return 0;
}

INTERCEPT(int, renameat, int from_dir, const char* from, int to_dir, const char* to) {
  return our_renameat2(from_dir, from, to_dir, to, 0);
}

INTERCEPT(int, rename, const char* from, const char* to) {
  return our_renameat2(AT_FDCWD, from, AT_FDCWD, to, 0);
}

INTERCEPT(int, linkat, int from_dir, const char* from, int to_dir, const char* to, int flags) {
  char path[PATH_BYTES];
  struct stat file;
  int saved_errno = errno;
  int how = (flags & AT_EMPTY_PATH) | (flags & AT_SYMLINK_FOLLOW ? 0 : AT_SYMLINK_NOFOLLOW);
  const char* new = data_path_at(to_dir, to, path);
  if (new && !exists_at(to_dir, to, &file) &&
      raw_syscall(SYS_newfstatat, from_dir, from, &file, how) == 0 && S_ISREG(file.st_mode))
    append_journal_line('L', next_sequence_number(), (int64_t[]){file.st_ino}, 1, new, NULL);
  errno = saved_errno;
  return raw_syscall(SYS_linkat, from_dir, from, to_dir, to, flags);
}

INTERCEPT(int, link, const char* from, const char* to) {
  return our_linkat(AT_FDCWD, from, AT_FDCWD, to, 0);
}

INTERCEPT(int, unlinkat, int dir, const char* name, int flags) {
  int saved_errno = errno;
  if (!(flags & AT_REMOVEDIR)) record_removal(dir, name);
  errno = saved_errno;
  return raw_syscall(SYS_unlinkat, dir, name, flags);
}

INTERCEPT(int, unlink, const char* name) { return our_unlinkat(AT_FDCWD, name, 0); }

INTERCEPT(int, remove, const char* name) {
  int result = our_unlinkat(AT_FDCWD, name, 0);
  return result != 0 && errno == EISDIR ? our_unlinkat(AT_FDCWD, name, AT_REMOVEDIR) : result;
}
