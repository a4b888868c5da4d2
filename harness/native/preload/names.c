// Names of files in the data directory: what makes, changes or removes one is recorded.
#include "machine.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum { DESCRIPTORS = 1 << 16 };

// By descriptor: whether it was opened for writes anywhere in a file. A socket may have got the
// number since, which costs one look at it.
static _Atomic bool overwrites[DESCRIPTORS];

// Return whether a write may be before the end of a file. `offset`: -1 for the descriptor's.
bool may_overwrite(int fd, int64_t offset) {
  struct stat file;
  if (fd < 0 || fd >= DESCRIPTORS || !overwrites[fd]) return false;
  overwrites[fd] = syscall(SYS_fstat, fd, &file) == 0 && S_ISREG(file.st_mode);
  return overwrites[fd] && (offset < 0 ? lseek(fd, 0, SEEK_CUR) : offset) < file.st_size;
}

static bool is_file_at(int folder, const char* name, struct stat* file) {
  return syscall(SYS_newfstatat, folder, name, file, AT_SYMLINK_NOFOLLOW) == 0 &&
         S_ISREG(file->st_mode);
}

static void record_cut(int folder, const char* name, int64_t size) {
  struct stat file;
  int fd = syscall(SYS_openat, folder, name, O_PATH | O_CLOEXEC);
  if (fd < 0) return;
  if (is_data(fd, &file)) record_overwrite(fd, &file, size, file.st_size, true);
  close(fd);
}

// Return whether a file is about to be made, and record what opening it cuts off.
static bool will_make(int folder, const char* name, int flags) {
  if (!disk || !(flags & (O_CREAT | O_TRUNC))) return false;
  int before = errno;
  bool is_new = syscall(SYS_faccessat, folder, name, F_OK) != 0;
  if (!is_new && flags & O_TRUNC && !(flags & O_EXCL)) record_cut(folder, name, 0);
  errno = before;
  return is_new;
}

static void opened(int fd, int flags, bool is_new) {
  char path[PATH_BYTES];
  struct stat file;
  if (fd < 0 || !(is_new || flags & (O_WRONLY | O_RDWR)) || !is_data(fd, &file)) return;
  if (fd < DESCRIPTORS) overwrites[fd] = !(flags & O_APPEND);
  int64_t inode = file.st_ino;
  if (is_new) record('C', next_number(), &inode, 1, data_name(fd, path), NULL);
  if (flags & O_DSYNC) record('K', next_number(), &inode, 1, NULL, NULL);
}

static int open_at(int folder, const char* name, int flags, mode_t mode) {
  bool is_new = will_make(folder, name, flags);
  int fd = syscall(SYS_openat, folder, name, flags, mode);
  opened(fd, flags, is_new);
  return fd;
}

// The argument after the flags, which the kernel ignores where there is none.
#define MODE                          \
  va_list more;                       \
  va_start(more, flags);              \
  mode_t mode = va_arg(more, mode_t); \
  va_end(more)

REPLACES(int, open, const char* name, int flags, ...) {
  MODE;
  return open_at(AT_FDCWD, name, flags, mode);
}
ALSO(open64, open);

REPLACES(int, openat, int folder, const char* name, int flags, ...) {
  MODE;
  return open_at(folder, name, flags, mode);
}
ALSO(openat64, openat);

REPLACES(FILE*, fopen, const char* name, const char* mode) {
  REPLACED(fopen);
  int flags = *mode == 'w' ? O_WRONLY | O_CREAT | O_TRUNC : 0;
  if (*mode == 'a') flags = O_WRONLY | O_CREAT | O_APPEND;
  bool is_new = will_make(AT_FDCWD, name, flags | (strchr(mode, 'x') ? O_EXCL : 0));
  FILE* file = real(name, mode);
  if (file) opened(fileno(file), flags, is_new);
  return file;
}
ALSO(fopen64, fopen);

REPLACES(int, truncate, const char* name, off_t size) {
  if (disk && size >= 0) record_cut(AT_FDCWD, name, size);
  return syscall(SYS_truncate, name, size);
}
ALSO(truncate64, truncate);

// Changes are recorded before they are made; one that then fails is known by the names in the end.
REPLACES(int, renameat, int from_folder, const char* from, int to_folder, const char* to) {
  char one[PATH_BYTES], other[PATH_BYTES];
  struct stat file, lost;
  const char *old = data_name_at(from_folder, from, one), *new = data_name_at(to_folder, to, other);
  if (old && new && is_file_at(from_folder, from, &file)) {
    int64_t number = next_number();
    bool replaces = is_file_at(to_folder, to, &lost);
    if (replaces) keep(to_folder, to, number);
    record('R', number, (int64_t[]){file.st_ino, replaces ? file.st_size : 0}, 2, old, new);
  }
  return syscall(SYS_renameat2, from_folder, from, to_folder, to, 0);
}

REPLACES(int, rename, const char* from, const char* to) {
  return our_renameat(AT_FDCWD, from, AT_FDCWD, to);
}

REPLACES(int, unlinkat, int folder, const char* name, int flags) {
  char path[PATH_BYTES];
  struct stat file;
  const char* old = data_name_at(folder, name, path);
  if (old && is_file_at(folder, name, &file)) {
    int64_t number = next_number(), inode = file.st_ino;
    keep(folder, name, number);
    record('U', number, &inode, 1, old, NULL);
  }
  return syscall(SYS_unlinkat, folder, name, flags);
}

REPLACES(int, unlink, const char* name) { return our_unlinkat(AT_FDCWD, name, 0); }
