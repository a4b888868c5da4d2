#include "journal.h"

#include <stdio.h>

#include "paths.h"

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

int64_t modified_ns(const struct stat* file) {
  return file->st_mtim.tv_sec * (int64_t)NANOS + file->st_mtim.tv_nsec;
}

// Appends a journal line with a file's id, size, modification time and name.
void record_file_state(char kind, const struct stat* file, const char* name) {
  append_journal_line(kind, next_sequence_number(),
                      (int64_t[]){file_id(file), file->st_size, modified_ns(file)}, 3, name, NULL);
}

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

// Returns whether `fd` is a second descriptor for the process's output, such as /dev/stdout.
static bool is_output(int fd, const struct stat* file) {
  struct stat other;
  for (int each = STDOUT_FILENO; each <= STDERR_FILENO; each++)
    if (each != fd && raw_syscall(SYS_fstat, each, &other) == 0 && file_id(&other) == file_id(file))
      return true;
  return false;
}

static const struct stat CHANGED;  // an earlier state that differs from every file

// Records that the server can write to a file, if it is a regular file outside the tracked
// directories. Unless `is_changed`, its later state shows whether the server did.
void record_outside_file(int fd, bool is_changed) {
  char path[PATH_BYTES];
  struct stat file;
  int saved_errno = errno;
  if (disk && raw_syscall(SYS_fstat, fd, &file) == 0 && S_ISREG(file.st_mode) && file.st_nlink &&
      path_of_fd(fd, path) && !directory_of(path) && !is_output(fd, &file))
    record_file_state('E', is_changed ? &CHANGED : &file, path);
  errno = saved_errno;
}

// Records the destination of a rename or link, if it is outside the tracked directories.
void record_outside_name(int dir, const char* name) {
  char path[PATH_BYTES];
  if (disk && path_at(dir, name, path) && !directory_of(path))
    record_file_state('E', &CHANGED, path);
}

// Records that the server changed or synced a file in a way that this library cannot track. Each
// kind of bypass is recorded only once.
void record_bypass(enum Bypass kind) {
  if (!(atomic_fetch_or(&disk->bypassed, 1 << kind) & 1 << kind))
    append_journal_line('Z', next_sequence_number(), (int64_t[]){kind}, 1, NULL, NULL);
}

void record_file_bypass(const struct stat* file, enum FileBypass kind) {
  append_journal_line('K', next_sequence_number(), (int64_t[]){file_id(file), kind}, 2, NULL, NULL);
}
