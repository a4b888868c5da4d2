// Records renames, links and removals of files in the data directory.
//
// A rename or removal is recorded before it is performed. If it then fails, that is detected later
// from the names that exist.
#include "machine.h"

enum { NO_REPLACE = 1, EXCHANGE = 2 };  // flags of renameat2

static bool exists_at(int folder, const char* name, struct stat* file) {
  return kernel(SYS_newfstatat, folder, name, file, AT_SYMLINK_NOFOLLOW) == 0;
}

static bool is_file_at(int folder, const char* name, struct stat* file) {
  return exists_at(folder, name, file) && S_ISREG(file->st_mode);
}

// Preserves a regular data file that is about to lose its name, and records the removal.
static void record_removal(int folder, const char* name) {
  char path[PATH_BYTES];
  struct stat file;
  const char* old = data_name_at(folder, name, path);
  if (!old || !is_file_at(folder, name, &file)) return;
  int64_t number = next_number(), inode = file.st_ino;
  preserve_file(folder, name, number);
  record('U', number, &inode, 1, old, NULL);
}

REPLACES(int, renameat2, int from_folder, const char* from, int to_folder, const char* to,
         unsigned flags) {
  char one[PATH_BYTES], other[PATH_BYTES];
  struct stat file, lost;
  int before = errno;
  const char *old = data_name_at(from_folder, from, one), *new = data_name_at(to_folder, to, other);
  bool moves = old && exists_at(from_folder, from, &file);
  bool replaces = moves && exists_at(to_folder, to, &lost);
  // Record nothing if the call is going to fail, or if both names already refer to one file.
  if (replaces ? flags & NO_REPLACE || file.st_ino == lost.st_ino : flags & EXCHANGE) moves = false;
  bool moves_file = moves && S_ISREG(file.st_mode);
  replaces = replaces && S_ISREG(lost.st_mode);
  if (moves && flags & EXCHANGE) {
    if (new && moves_file && replaces)
      record('X', next_number(), (int64_t[]){file.st_ino, lost.st_ino}, 2, old, new);
  } else if (moves_file && new) {
    int64_t number = next_number();
    if (replaces) preserve_file(to_folder, to, number);
    record('R', number, (int64_t[]){file.st_ino, replaces ? file.st_size : 0}, 2, old, new);
  } else if (moves_file) {
    // the file leaves the data directory
    record_removal(from_folder, from);
  }
  errno = before;
  if (kernel(SYS_renameat2, from_folder, from, to_folder, to, flags) != 0) return -1;
  if (moves && new && S_ISDIR(file.st_mode) && !(flags & EXCHANGE))
    record('V', next_number(), NULL, 0, old, new);
  return 0;
}

REPLACES(int, renameat, int from_folder, const char* from, int to_folder, const char* to) {
  return our_renameat2(from_folder, from, to_folder, to, 0);
}

REPLACES(int, rename, const char* from, const char* to) {
  return our_renameat2(AT_FDCWD, from, AT_FDCWD, to, 0);
}

REPLACES(int, linkat, int from_folder, const char* from, int to_folder, const char* to, int flags) {
  char path[PATH_BYTES];
  struct stat file;
  int before = errno;
  int how = (flags & AT_EMPTY_PATH) | (flags & AT_SYMLINK_FOLLOW ? 0 : AT_SYMLINK_NOFOLLOW);
  const char* new = data_name_at(to_folder, to, path);
  if (new && !exists_at(to_folder, to, &file) &&
      kernel(SYS_newfstatat, from_folder, from, &file, how) == 0 && S_ISREG(file.st_mode))
    record('L', next_number(), (int64_t[]){file.st_ino}, 1, new, NULL);
  errno = before;
  return kernel(SYS_linkat, from_folder, from, to_folder, to, flags);
}

REPLACES(int, link, const char* from, const char* to) {
  return our_linkat(AT_FDCWD, from, AT_FDCWD, to, 0);
}

REPLACES(int, unlinkat, int folder, const char* name, int flags) {
  int before = errno;
  if (!(flags & AT_REMOVEDIR)) record_removal(folder, name);
  errno = before;
  return kernel(SYS_unlinkat, folder, name, flags);
}

REPLACES(int, unlink, const char* name) { return our_unlinkat(AT_FDCWD, name, 0); }

REPLACES(int, remove, const char* name) {
  int result = our_unlinkat(AT_FDCWD, name, 0);
  return result != 0 && errno == EISDIR ? our_unlinkat(AT_FDCWD, name, AT_REMOVEDIR) : result;
}
