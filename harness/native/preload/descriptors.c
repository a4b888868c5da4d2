// Tracks file descriptors through the calls that open or duplicate data files. With that state, a
// write to a socket needs no extra system call, and an append only one.
#include "descriptors.h"

#include <dirent.h>
#include <stdarg.h>

#include "appends.h"
#include "intercept.h"
#include "journal.h"
#include "operations.h"
#include "paths.h"
#include "shortages.h"

enum { MAX_TRACKED_FDS = 1 << 16 };
// The bits of a descriptor's state.
enum {
  WRITABLE = 1,      // a data file that is open for writing
  SEEKABLE = 2,      // without O_APPEND, so a write may overwrite
  TRACKED = 4,       // an `O` line in the journal of disk writes says that the file is tracked
  STREAM = 8,        // the descriptor belongs to a FILE that may be positioned before the end
  SYNCHRONOUS = 16,  // with O_SYNC or O_DSYNC
};

// The state of each descriptor. `close` is not intercepted, so an entry may be stale, which costs
// one extra fstat.
static _Atomic uint8_t states[MAX_TRACKED_FDS];
static int (*real_fcntl)(int, int, ...);

// Returns the state bits of a descriptor. For a descriptor beyond the table, assumes that writes
// may overwrite.
static int fd_state(int fd) {
  return fd < 0                 ? 0
         : fd < MAX_TRACKED_FDS ? states[fd]
                                : WRITABLE | SEEKABLE | STREAM | SYNCHRONOUS;
}

static void set_fd_state(int fd, int state) {
  if (fd >= 0 && fd < MAX_TRACKED_FDS) states[fd] = state;
}

// Returns whether a write may start before the end of the file. An `offset` of -1 means the
// descriptor's current position.
bool may_overwrite(int fd, int64_t offset) {
  struct stat file;
  int state = fd_state(fd), saved_errno = errno;
  if (!(state & SEEKABLE)) return false;
  bool is_file = raw_syscall(SYS_fstat, fd, &file) == 0 && S_ISREG(file.st_mode);
  errno = saved_errno;
  if (is_file && !(state & TRACKED) && (is_file = record_tracked_file(fd)))
    set_fd_state(fd, state | TRACKED);
  if (!is_file) set_fd_state(fd, 0);
  return is_file && (offset < 0 ? lseek(fd, 0, SEEK_CUR) : offset) < file.st_size;
}

// Call before a write that overwrites nothing. Counts it, if the descriptor is of a data file.
void count_append_to(int fd) {
  struct stat file;
  int saved_errno = errno;
  if (!(fd_state(fd) & WRITABLE)) return;
  if (raw_syscall(SYS_fstat, fd, &file) == 0 && S_ISREG(file.st_mode))
    count_append(&file);
  else
    set_fd_state(fd, 0);
  errno = saved_errno;
}

bool is_synchronous(int fd) {
  if (!(fd_state(fd) & SYNCHRONOUS)) return false;
  int flags = raw_syscall(SYS_fcntl, fd, F_GETFL);
  return flags >= 0 && flags & O_DSYNC;
}

// Notes that the FILE of a descriptor may be positioned before the end, so that buffered writes may
// overwrite.
void mark_stream_seeked(int fd) {
  if (fd_state(fd) & SEEKABLE) set_fd_state(fd, fd_state(fd) | STREAM);
}

bool is_stream_seeked(int fd) { return fd_state(fd) & STREAM; }

// Call with the result of opening a file. Records a creation, sets the descriptor's state, and
// returns `fd`.
int after_open(int fd, int flags, bool is_new) {
  char path[PATH_BYTES];
  struct stat file;
  bool writes = flags & (O_WRONLY | O_RDWR);
  set_fd_state(fd, 0);
  if (fd < 0 || !(is_new || writes)) return fd;
  if (!is_data_file(fd, &file)) {
    record_outside_file(fd, is_new);
    return fd;
  }
  if (is_new) record_creation(&file, file.st_nlink ? data_path_of_fd(fd, path) : NULL);
  if (!writes) return fd;
  // Appends may bypass this library safely, but overwrites may not. So a file with existing
  // contents is recorded as tracked only when its first write is intercepted.
  bool only_appends = flags & O_APPEND || !file.st_size;
  if (only_appends && !is_new) record_tracked_file(fd);
  set_fd_state(fd, WRITABLE | (flags & O_APPEND ? 0 : SEEKABLE) | (only_appends ? TRACKED : 0));
  if (flags & O_DSYNC) set_fd_state(fd, fd_state(fd) | SYNCHRONOUS);
  return fd;
}

void init_descriptors(void) { real_fcntl = find_original("fcntl"); }

// Tracks the descriptors that the process inherited across exec.
void track_inherited_descriptors(void) {
  struct stat file;
  DIR* dir = opendir("/proc/self/fd");
  for (struct dirent* entry; dir && (entry = readdir(dir));) {
    int fd = parse_int(entry->d_name), flags = raw_syscall(SYS_fcntl, fd, F_GETFL);
    if (entry->d_name[0] != '.' && flags >= 0 && is_data_file(fd, &file))
      after_open(fd, flags, false);
  }
  if (dir) closedir(dir);
}

// --- opening

// Implements all variants of `open`.
int open_at(int dir, const char* name, int flags, mode_t mode) {
  if (should_fail_open(dir, name)) return -1;
  bool is_new = before_open(dir, name, flags);
  return after_open(raw_syscall(SYS_openat, dir, name, flags, mode), flags, is_new);
}

// Reads the optional mode argument. If the caller passed none, the kernel ignores the value.
#define READ_MODE_ARGUMENT            \
  va_list more;                       \
  va_start(more, flags);              \
  mode_t mode = va_arg(more, mode_t); \
  va_end(more)

INTERCEPT(int, open, const char* name, int flags, ...) {
  READ_MODE_ARGUMENT;
  return open_at(AT_FDCWD, name, flags, mode);
}
INTERCEPT_ALIAS(open64, open);
INTERCEPT_ALIAS(__open, open);
INTERCEPT_ALIAS(__open64, open);

INTERCEPT(int, openat, int dir, const char* name, int flags, ...) {
  READ_MODE_ARGUMENT;
  return open_at(dir, name, flags, mode);
}
INTERCEPT_ALIAS(openat64, openat);

// With _FORTIFY_SOURCE, programs call `__openat_2` or `__open_2` if the flags are not constant and
// no mode is passed. If the flags need a mode, the original function is called, which aborts.
INTERCEPT(int, __openat_2, int dir, const char* name, int flags) {
  if (!(flags & O_CREAT) && (flags & O_TMPFILE) != O_TMPFILE) return open_at(dir, name, flags, 0);
  LOAD_ORIGINAL(__openat_2);
  return real(dir, name, flags);
}
INTERCEPT_ALIAS(__openat64_2, __openat_2);

INTERCEPT(int, __open_2, const char* name, int flags) {
  return our___openat_2(AT_FDCWD, name, flags);
}
INTERCEPT_ALIAS(__open64_2, __open_2);

INTERCEPT(int, creat, const char* name, mode_t mode) {
  return open_at(AT_FDCWD, name, O_WRONLY | O_CREAT | O_TRUNC, mode);
}
INTERCEPT_ALIAS(creat64, creat);

INTERCEPT(int, mkostemps, char* pattern, int suffix, int flags) {
  LOAD_ORIGINAL(mkostemps);
  if (should_fail_open(AT_FDCWD, pattern)) return -1;
  return after_open(real(pattern, suffix, flags), flags | O_RDWR, true);
}
INTERCEPT_ALIAS(mkostemps64, mkostemps);

INTERCEPT(int, mkostemp, char* pattern, int flags) { return our_mkostemps(pattern, 0, flags); }
INTERCEPT_ALIAS(mkostemp64, mkostemp);

INTERCEPT(int, mkstemps, char* pattern, int suffix) { return our_mkostemps(pattern, suffix, 0); }
INTERCEPT_ALIAS(mkstemps64, mkstemps);

INTERCEPT(int, mkstemp, char* pattern) { return our_mkostemps(pattern, 0, 0); }
INTERCEPT_ALIAS(mkstemp64, mkstemp);

// --- duplicating

// Call after duplicating `fd` as `copy`. Copies the descriptor's state, and returns `copy`.
int after_dup(int fd, int copy) {
  set_fd_state(copy, fd_state(fd));
  return copy;
}

// Call after fcntl. Tracks duplication and the clearing of O_APPEND, and returns `result`.
int after_fcntl(int fd, int command, long argument, int result) {
  if (command == F_DUPFD || command == F_DUPFD_CLOEXEC) return after_dup(fd, result);
  if (command == F_SETFL && result == 0 && !(argument & O_APPEND) && fd_state(fd) & WRITABLE)
    set_fd_state(fd, fd_state(fd) | SEEKABLE);
  return result;
}

INTERCEPT(int, dup, int fd) { return after_dup(fd, raw_syscall(SYS_dup, fd)); }

INTERCEPT(int, dup3, int fd, int copy, int flags) {
  return after_dup(fd, raw_syscall(SYS_dup3, fd, copy, flags));
}

INTERCEPT(int, dup2, int fd, int copy) {
  if (fd != copy) return our_dup3(fd, copy, 0);
  return raw_syscall(SYS_fcntl, fd, F_GETFD) < 0 ? -1 : fd;
}
INTERCEPT_ALIAS(__dup2, dup2);

INTERCEPT(int, fcntl, int fd, int command, ...) {
  va_list more;
  va_start(more, command);
  long argument = va_arg(more, long);
  va_end(more);
  int result = real_fcntl ? real_fcntl(fd, command, argument)
                          : raw_syscall(SYS_fcntl, fd, command, argument);
  return after_fcntl(fd, command, argument, result);
}
INTERCEPT_ALIAS(fcntl64, fcntl);
INTERCEPT_ALIAS(__fcntl, fcntl);
