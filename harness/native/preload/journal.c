// Writes the journal of changes that a power loss may undo. The line format, and the code that
// undoes the changes, are in harness/environments/preload/journal.py.
//
// Appends are not recorded; only the file size at each sync is. So appends cost nothing, and are
// covered even when the C library writes internally. Overwritten or truncated bytes are copied to
// the file `before`. An unlinked file gets a hard link in `kept` until a directory is synced.
#include "machine.h"

#include <dirent.h>
#include <stdio.h>
#include <string.h>

// The flags for opening a directory.
enum { DIRECTORY_FLAGS = O_RDONLY | O_DIRECTORY | O_CLOEXEC };
enum { MIN_SPARSE_BYTES = 1 << 16 };  // shorter ranges are copied without searching for holes

// Returns `path` relative to the server's data directory, or NULL if it is outside that directory
// or among this library's own files.
const char* relative_data_path(const char* path) {
  size_t length = strlen(data_directory);
  if (strncmp(path, data_directory, length) != 0) return NULL;
  if (path[length] != '/') return path[length] ? NULL : ".";
  const char* name = path + length + 1;
  bool is_private = strncmp(name, PRIVATE_DIR, sizeof PRIVATE_DIR - 1) == 0 &&
                    strchr("/", name[sizeof PRIVATE_DIR - 1]);
  return is_private ? NULL : name;
}

// Writes the absolute path of an open file to `path`. Returns its length, or -1.
static ssize_t read_fd_path(int fd, char* path) {
  char link[32];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t length = readlink(link, path, PATH_BYTES - 1);
  if (length >= 0) path[length] = 0;
  return length;
}

// Returns the path of an open file relative to the data directory, or NULL if the file is not among
// the server's data. The result points into `path`, a buffer of PATH_BYTES.
const char* data_path_of_fd(int fd, char* path) {
  return disk && read_fd_path(fd, path) > 0 ? relative_data_path(path) : NULL;
}

// Returns the path of `name` in the directory `dir`, relative to the data directory, or NULL if it
// is not among the server's data. The file need not exist.
const char* data_path_at(int dir, const char* name, char* path) {
  if (!disk) return NULL;
  int end = strlen(name);
  while (end > 1 && name[end - 1] == '/') end--;  // a directory name may end with a slash
  int base = end;
  while (base > 0 && name[base - 1] != '/') base--;
  snprintf(path, PATH_BYTES, "%.*s.", base, name);
  int parent = raw_syscall(SYS_openat, dir, path, O_PATH | O_DIRECTORY | O_CLOEXEC);
  if (parent < 0) return NULL;
  ssize_t length = read_fd_path(parent, path);
  close(parent);
  if (length <= 0) return NULL;
  snprintf(path + length, PATH_BYTES - length, "/%.*s", end - base, name + base);
  return relative_data_path(path);
}

// Returns the next journal sequence number, which is unique among all processes of the machine.
int64_t next_sequence_number(void) { return ++disk->last_sequence_number; }

// Writes a space and `name` in hexadecimal, or nothing if `name` is NULL. Returns the new end.
static char* append_hex_name(char* to, const char* name) {
  static const char DIGITS[] = "0123456789abcdef";
  if (name) *to++ = ' ';
  for (const unsigned char* at = (const unsigned char*)name; at && *at; at++) {
    *to++ = DIGITS[*at >> 4];
    *to++ = DIGITS[*at & 15];
  }
  return to;
}

// Appends a line to the journal: the letter `kind`, the sequence number, `count` values, and up to
// two names. The file is reopened each time, because a server may close descriptors that it does
// not know about.
void append_journal_line(char kind, int64_t number, const int64_t* values, int count,
                         const char* name, const char* other) {
  int saved_errno = errno;
  char line[32 * (count + 2) + 2 * (name ? strlen(name) : 0) + 2 * (other ? strlen(other) : 0)];
  char* end = line + sprintf(line, "%c %ld", kind, (long)number);
  for (int i = 0; i < count; i++) end += sprintf(end, " %lu", (unsigned long)values[i]);
  end = append_hex_name(append_hex_name(end, name), other);
  *end++ = '\n';
  int fd = open_private_file("journal", O_WRONLY | O_APPEND);
  if (raw_syscall(SYS_write, fd, line, end - line) != end - line) disk->unrecorded++;
  if (fd >= 0) close(fd);
  errno = saved_errno;
}

// Appends a journal line with a file's inode, size, modification time and name.
void record_file_state(char kind, const struct stat* file, const char* name) {
  int64_t modified = file->st_mtim.tv_sec * (int64_t)NANOS + file->st_mtim.tv_nsec;
  append_journal_line(kind, next_sequence_number(),
                      (int64_t[]){file->st_ino, file->st_size, modified}, 3, name, NULL);
}

static bool is_open_as(int fd, const struct stat* file) {
  struct stat other;
  return raw_syscall(SYS_fstat, fd, &other) == 0 && other.st_dev == file->st_dev &&
         other.st_ino == file->st_ino;
}

// Records that a regular file outside the data directory was opened for writing, unless it is the
// process's own output.
void record_outside_file(int fd) {
  char path[PATH_BYTES];
  struct stat file;
  int saved_errno = errno;
  if (disk && raw_syscall(SYS_fstat, fd, &file) == 0 && S_ISREG(file.st_mode) && file.st_nlink &&
      !is_open_as(STDOUT_FILENO, &file) && !is_open_as(STDERR_FILENO, &file) &&
      read_fd_path(fd, path) > 0)
    append_journal_line('E', next_sequence_number(), NULL, 0, path, NULL);
  errno = saved_errno;
}

// Records that every write to the file is synchronous.
void record_synchronous(const struct stat* file) {
  disk->synchronous = 1;
  append_journal_line('K', next_sequence_number(), (int64_t[]){file->st_ino}, 1, NULL, NULL);
}

// Records that the server changed or synced a file in a way that this library cannot track. Each
// kind of bypass is recorded only once.
void record_bypass(enum Bypass kind) {
  if (!(atomic_fetch_or(&disk->bypassed, 1 << kind) & 1 << kind))
    append_journal_line('Z', next_sequence_number(), (int64_t[]){kind}, 1, NULL, NULL);
}

// Why the data directory is listed: all files were synced, or a journal begins, either before the
// server starts or while it is running.
enum ListingReason { SYNCED, AT_BOOT, WHILE_RUNNING };

// Records that one file is durable. At the start of a journal, also records that it exists.
static void record_durable_file(int64_t number, const struct stat* file, const char* name,
                                enum ListingReason listing) {
  if (listing != SYNCED) record_file_state('N', file, name);
  append_journal_line('S', number, (int64_t[]){file->st_ino, file->st_size}, 2, NULL, NULL);
  if (listing != WHILE_RUNNING) return;
  // The server may have the file open, but the lines that mark it as tracked (`O`) and as
  // synchronous (`K`) were in the previous journal.
  record_file_state('O', file, name);
  if (disk->synchronous) record_synchronous(file);
}

// Calls `record_durable_file` for all files below the open directory `fd`, and closes `fd`. `path`
// holds the directory's name, of `length` bytes. Each entry's name is appended to it in turn.
static void record_directory(int fd, char* path, int length, enum ListingReason listing) {
  DIR* dir = fdopendir(fd);
  if (!dir) disk->unrecorded++;
  for (struct dirent* entry; dir && (entry = readdir(dir));) {
    const char* name = entry->d_name;
    struct stat file;
    int64_t number = next_sequence_number();  // before the size is read, as for any sync
    if (!strcmp(name, ".") || !strcmp(name, "..") || !strcmp(name, PRIVATE_DIR) ||
        raw_syscall(SYS_newfstatat, fd, name, &file, AT_SYMLINK_NOFOLLOW) != 0)
      continue;
    int end = length + snprintf(path + length, PATH_BYTES - length, length ? "/%s" : "%s", name);
    if (end >= PATH_BYTES)
      disk->unrecorded++;
    else if (S_ISREG(file.st_mode))
      record_durable_file(number, &file, path, listing);
    else if (S_ISDIR(file.st_mode) && strcmp(name, "lost+found"))
      record_directory(raw_syscall(SYS_openat, fd, name, DIRECTORY_FLAGS), path, end, listing);
  }
  if (dir) closedir(dir);
}

// Records that all files and names in the data directory are durable.
static void record_listing(enum ListingReason listing) {
  char path[PATH_BYTES];
  int saved_errno = errno;
  int64_t number = next_sequence_number();
  record_directory(raw_syscall(SYS_openat, AT_FDCWD, data_directory, DIRECTORY_FLAGS), path, 0,
                   listing);
  append_journal_line('B', number, NULL, 0, NULL, NULL);
  remove_preserved_files(number);
  errno = saved_errno;
}

// Records that all files and directory entries are durable in their current state.
void record_all_synced(void) { record_listing(SYNCED); }

// Starts a journal, treating all existing files as durable. If a journal already exists, it is
// replaced only with `restart`.
void begin_journal(bool restart) {
  int fd = open_private_file("journal", O_WRONLY | O_CREAT | (restart ? O_TRUNC : O_EXCL));
  if (fd < 0) return;
  close(fd);
  disk->unrecorded = 0;
  if (!restart) disk->saved_bytes = 0;
  // A program whose I/O bypassed this library may do so again before it calls `listen`, where the
  // detection starts. So earlier bypasses carry over to the new journal.
  int64_t bypassed = atomic_exchange(&disk->bypassed, 0);
  for (int kind = 0; kind < BYPASS_KINDS; kind++)
    if (bypassed & 1 << kind) record_bypass(kind);
  record_listing(restart ? WHILE_RUNNING : AT_BOOT);
}

// Saves and records the bytes of a file that are about to be overwritten or, with `truncates`,
// truncated.
void record_overwrite(int fd, const struct stat* file, int64_t offset, int64_t length,
                      bool truncates) {
  if (offset >= file->st_size) return;
  // The size and the bytes are read after the sequence number is taken. Otherwise another thread
  // could write and sync in between, and undoing this change would destroy that synced data.
  int64_t number = next_sequence_number();
  int saved_errno = errno;
  struct stat current;
  if (raw_syscall(SYS_fstat, fd, &current) == 0) file = &current;
  if (truncates || length > file->st_size - offset) length = file->st_size - offset;
  if (length <= 0) return;
  char link[32], bytes[4096];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  int from = raw_syscall(SYS_openat, AT_FDCWD, link, O_RDONLY | O_CLOEXEC);
  int to = open_private_file("before", O_WRONLY | O_CREAT);
  int64_t at = atomic_fetch_add(&disk->saved_bytes, length), copied = 0;
  while (copied < length) {
    // Skip the holes of preallocated files. The last byte is always copied, to extend `before`.
    if (length - copied > MIN_SPARSE_BYTES) {
      int64_t data = raw_syscall(SYS_lseek, from, offset + copied, SEEK_DATA);
      if (data >= 0 || errno == ENXIO)
        copied = data >= 0 && data - offset < length ? data - offset : length - 1;
    }
    int64_t chunk_bytes =
        length - copied < (int64_t)sizeof bytes ? length - copied : (int64_t)sizeof bytes;
    int64_t got = raw_syscall(SYS_pread64, from, bytes, chunk_bytes, offset + copied);
    if (got <= 0 || raw_syscall(SYS_pwrite64, to, bytes, got, at + copied) != got) break;
    copied += got;
  }
  if (from >= 0) close(from);
  if (to >= 0) close(to);
  if (copied < length) disk->unrecorded++;
  int64_t values[] = {file->st_ino, file->st_size, offset, length, at};
  append_journal_line(truncates ? 'T' : 'W', number, values, 5, NULL, NULL);
  errno = saved_errno;
}

// Hard-links a file that is about to be unlinked or replaced, so that it can be restored.
void preserve_file(int dir, const char* name, int64_t number) {
  char path[PATH_BYTES + 64];
  int length = snprintf(path, sizeof path, "%s/" PRIVATE_DIR "/kept", data_directory);
  mkdir(path, 0700);
  snprintf(path + length, sizeof path - length, "/%ld", (long)number);
  if (raw_syscall(SYS_linkat, dir, name, AT_FDCWD, path, 0) != 0 && errno != ENOENT)
    disk->unrecorded++;
}

// Removes the backup hard links that `preserve_file` made for sequence numbers below `before`, once
// the unlinking or replacement of those files is durable.
void remove_preserved_files(int64_t before) {
  int fd = open_private_file("kept", O_RDONLY | O_DIRECTORY);
  DIR* dir = fd < 0 ? NULL : fdopendir(fd);
  for (struct dirent* entry; dir && (entry = readdir(dir));)
    if (parse_int(entry->d_name) < before) raw_syscall(SYS_unlinkat, fd, entry->d_name, 0);
  if (dir) closedir(dir);
}
