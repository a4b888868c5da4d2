// Intercepts stdio. The C library flushes a FILE through internal calls that a preloaded library
// cannot intercept, so an overwrite is recorded when its bytes enter the buffer.
#define __NO_INLINE__ 1  // otherwise glibc's headers define some of these functions too
#include <stdarg.h>
#include <stdio.h>
#include <stdio_ext.h>
#include <string.h>

#include "descriptors.h"
#include "files.h"
#include "intercept.h"
#include "journal.h"
#include "operations.h"
#include "paths.h"
#include "shortages.h"

// Converts a mode of fopen to the flags of open.
static int mode_to_open_flags(const char* mode) {
  int flags = strchr(mode, '+') ? O_RDWR : *mode == 'r' ? O_RDONLY : O_WRONLY;
  if (*mode != 'r') flags |= O_CREAT | (*mode == 'a' ? O_APPEND : O_TRUNC);
  return flags | (strchr(mode, 'x') ? O_EXCL : 0);
}

static int descriptor_of(FILE* file) {
  // a memory stream has no descriptor
  int saved_errno = errno, fd = disk && file ? fileno(file) : -1;
  errno = saved_errno;
  return fd;
}

// Notes that a stream may be positioned before the end of its file. Returns `file`.
static FILE* note_stream_seek(FILE* file) {
  mark_stream_seeked(descriptor_of(file));
  return file;
}

// Call with the result of fopen. Tracks the stream's descriptor, and returns `file`.
static FILE* after_fopen(FILE* file, int flags, bool is_new) {
  after_open(descriptor_of(file), flags, is_new);
  return flags & O_TRUNC ? file : note_stream_seek(file);
}

INTERCEPT(FILE*, fopen, const char* name, const char* mode) {
  LOAD_ORIGINAL(fopen);
  if (should_fail_open(AT_FDCWD, name)) return NULL;
  bool is_new = before_open(AT_FDCWD, name, mode_to_open_flags(mode));
  return after_fopen(real(name, mode), mode_to_open_flags(mode), is_new);
}
INTERCEPT_ALIAS(fopen64, fopen);

INTERCEPT(FILE*, freopen, const char* name, const char* mode, FILE* file) {
  LOAD_ORIGINAL(freopen);
  char link[32];
  snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor_of(file));
  bool is_new = before_open(AT_FDCWD, name ? name : link, mode_to_open_flags(mode));
  return after_fopen(real(name, mode, file), mode_to_open_flags(mode), is_new);
}
INTERCEPT_ALIAS(freopen64, freopen);

INTERCEPT(FILE*, fdopen, int fd, const char* mode) {
  LOAD_ORIGINAL(fdopen);
  return note_stream_seek(real(fd, mode));
}

INTERCEPT(int, fseeko, FILE* file, off_t offset, int whence) {
  LOAD_ORIGINAL(fseeko);
  return real(note_stream_seek(file), offset, whence);
}
INTERCEPT_ALIAS(fseeko64, fseeko);
INTERCEPT_ALIAS(fseek, fseeko);

INTERCEPT(int, fsetpos, FILE* file, const void* position) {
  LOAD_ORIGINAL(fsetpos);
  return real(note_stream_seek(file), position);
}
INTERCEPT_ALIAS(fsetpos64, fsetpos);

INTERCEPT(void, rewind, FILE* file) {
  LOAD_ORIGINAL(rewind);
  real(note_stream_seek(file));
}

// --- writing

// Records the bytes that a buffered write is about to overwrite. Returns `file`.
static FILE* before_stream_write(FILE* file, size_t length) {
  struct stat seen;
  int fd = descriptor_of(file), saved_errno = errno;
  // The flush would be a sync, but its time is unknown.
  if (is_synchronous(fd) && is_data_file(fd, &seen)) record_file_bypass(&seen, SYNCHRONOUS_STREAM);
  if (!is_stream_seeked(fd)) return file;
  int64_t offset = ftello(file);
  if (offset >= 0 && may_overwrite(fd, offset) && is_data_file(fd, &seen) &&
      !(raw_syscall(SYS_fcntl, fd, F_GETFL) & O_APPEND))
    record_overwrite(fd, &seen, offset, length, false);
  errno = saved_errno;
  return file;
}

// Sets the stream's error flag, and returns 0 as the number of items transferred. glibc and musl
// both keep the flag in this bit of the first word of a FILE.
static size_t set_stream_error(FILE* file) {
  *(int*)file |= 32;
  return 0;
}

// A data file on a full disk, before a call in which the C library may write to it.
struct FullFile {
  int fd;  // -1 for any other file
  struct stat state;
  int64_t offset;  // where the C library's next write begins
};

static struct FullFile inspect_full_file(int fd) {
  struct OpenFile file;
  if (fd < 0 || !disk || !disk->full || !is_data_file(fd, &file.state))
    return (struct FullFile){.fd = -1};
  file.flags = raw_syscall(SYS_fcntl, fd, F_GETFL);
  file.position = lseek(fd, 0, SEEK_CUR);
  return (struct FullFile){fd, file.state, write_offset(&file, AT_POSITION)};
}

// Removes the bytes that the C library has written beyond the file's last block, and returns
// whether there were any. A stream thus fails when it is flushed, as on a real disk. Failing
// earlier would mislead a program that checks only `fflush`.
static bool undo_growth(const struct FullFile* before, FILE* file) {
  struct stat now;
  if (before->fd < 0 || raw_syscall(SYS_fstat, before->fd, &now) != 0 || !disk->full) return false;
  int64_t limit = allocated_size(&before->state);
  if (now.st_size <= limit || lseek(before->fd, 0, SEEK_CUR) == before->offset) return false;
  bool fills_block = before->offset < limit;
  raw_syscall(SYS_ftruncate, before->fd, fills_block ? limit : before->state.st_size);
  lseek(before->fd, fills_block ? limit : before->offset, SEEK_SET);
  if (file) __fpurge(file), set_stream_error(file);  // a failed flush discards the buffer
  return inject_error(&disk->failed_writes, ENOSPC);
}

// Evaluates `call`, which writes to `fd` through the stream `file`, if any. The result is `failure`
// if a full disk has no room for the bytes.
#define UNLESS_FULL(fd, file, call, failure)         \
  ({                                                 \
    struct FullFile before = inspect_full_file(fd);  \
    __auto_type returned = call;                     \
    undo_growth(&before, file) ? failure : returned; \
  })
#define WRITE_STREAM(file, call, failure) \
  UNLESS_FULL(disk && disk->full ? descriptor_of(file) : -1, file, call, failure)

// Returns how many items of a failed `fwrite` have reached the file, given the number of bytes
// that preceded them in the stream's buffer.
static size_t stored_items(const struct FullFile* before, size_t buffered, size_t size) {
  int64_t stored = allocated_size(&before->state) - before->offset - buffered;
  return stored > 0 ? stored / size : 0;
}

#define INTERCEPT_FWRITE(name)                                                                   \
  INTERCEPT(size_t, name, const void* bytes, size_t size, size_t count, FILE* file) {            \
    LOAD_ORIGINAL(name);                                                                         \
    size_t buffered = __fpending(file);                                                          \
    return WRITE_STREAM(file, real(bytes, size, count, before_stream_write(file, size * count)), \
                        stored_items(&before, buffered, size));                                  \
  }
INTERCEPT_FWRITE(fwrite)
INTERCEPT_FWRITE(fwrite_unlocked)

#define INTERCEPT_FPUTS(name)                                                            \
  INTERCEPT(int, name, const char* text, FILE* file) {                                   \
    LOAD_ORIGINAL(name);                                                                 \
    return WRITE_STREAM(file, real(text, before_stream_write(file, strlen(text))), EOF); \
  }
INTERCEPT_FPUTS(fputs)
INTERCEPT_FPUTS(fputs_unlocked)

#define INTERCEPT_FPUTC(name)                                                 \
  INTERCEPT(int, name, int byte, FILE* file) {                                \
    LOAD_ORIGINAL(name);                                                      \
    return WRITE_STREAM(file, real(byte, before_stream_write(file, 1)), EOF); \
  }
INTERCEPT_FPUTC(fputc)
INTERCEPT_ALIAS(putc, fputc);
INTERCEPT_ALIAS(_IO_putc, fputc);
INTERCEPT_FPUTC(fputc_unlocked)
INTERCEPT_ALIAS(putc_unlocked, fputc_unlocked);

// A stream that was repositioned may be overwriting data instead.
static void count_flushed_append(FILE* file) {
  if (disk && file && __fpending(file) && !is_stream_seeked(descriptor_of(file)))
    count_append_to(descriptor_of(file));
}

#define INTERCEPT_FFLUSH(name)                  \
  INTERCEPT(int, name, FILE* file) {            \
    LOAD_ORIGINAL(name);                        \
    count_flushed_append(file);                 \
    return WRITE_STREAM(file, real(file), EOF); \
  }
INTERCEPT_FFLUSH(fflush)
INTERCEPT_FFLUSH(fflush_unlocked)

INTERCEPT(int, fclose, FILE* file) {
  LOAD_ORIGINAL(fclose);
  if (!disk || !disk->full || !__fpending(file) || our_fflush(file) == 0) return real(file);
  int error = errno;
  real(file);
  errno = error;
  return EOF;
}

static size_t formatted_length(const char* format, va_list values) {
  va_list copy;
  va_copy(copy, values);
  int length = vsnprintf(NULL, 0, format, copy);
  va_end(copy);
  return length < 0 ? 0 : length;
}

// Records the bytes that formatted output to a stream is about to overwrite. Returns `file`.
static FILE* before_stream_print(FILE* file, const char* format, va_list values) {
  int fd = descriptor_of(file);
  return is_stream_seeked(fd) || is_synchronous(fd)
             ? before_stream_write(file, formatted_length(format, values))
             : file;
}

// Returns whether formatted output to a descriptor must fail; see `should_fail_write`.
static bool should_fail_print(int fd, const char* format, va_list values) {
  if (!disk || !(may_overwrite(fd, -1) || is_synchronous(fd))) return false;
  return should_fail_write(fd, -1, &(size_t){formatted_length(format, values)});
}

INTERCEPT(int, vfprintf, FILE* file, const char* format, va_list values) {
  LOAD_ORIGINAL(vfprintf);
  return WRITE_STREAM(file, real(before_stream_print(file, format, values), format, values), -1);
}

INTERCEPT(int, __vfprintf_chk, FILE* file, int level, const char* format, va_list values) {
  LOAD_ORIGINAL(__vfprintf_chk);
  return WRITE_STREAM(file, real(before_stream_print(file, format, values), level, format, values),
                      -1);
}

INTERCEPT(int, vdprintf, int fd, const char* format, va_list values) {
  LOAD_ORIGINAL(vdprintf);
  if (should_fail_print(fd, format, values)) return -1;
  return UNLESS_FULL(fd, NULL, real(fd, format, values), -1);
}

INTERCEPT(int, __vdprintf_chk, int fd, int level, const char* format, va_list values) {
  LOAD_ORIGINAL(__vdprintf_chk);
  if (should_fail_print(fd, format, values)) return -1;
  return UNLESS_FULL(fd, NULL, real(fd, level, format, values), -1);
}

// The body of a variadic function that forwards to `call`, with its arguments in `values`.
#define FORWARD_VARARGS(call) \
  va_list values;             \
  va_start(values, format);   \
  int result = call;          \
  va_end(values);             \
  return result

INTERCEPT(int, fprintf, FILE* file, const char* format, ...) {
  FORWARD_VARARGS(our_vfprintf(file, format, values));
}

INTERCEPT(int, __fprintf_chk, FILE* file, int level, const char* format, ...) {
  FORWARD_VARARGS(our___vfprintf_chk(file, level, format, values));
}

INTERCEPT(int, dprintf, int fd, const char* format, ...) {
  FORWARD_VARARGS(our_vdprintf(fd, format, values));
}

INTERCEPT(int, __dprintf_chk, int fd, int level, const char* format, ...) {
  FORWARD_VARARGS(our___vdprintf_chk(fd, level, format, values));
}

// --- reading

static bool should_fail_fread(FILE* file, size_t length) {
  return disk && disk->unreadable && should_fail_read(descriptor_of(file), ftello(file), length);
}

#define INTERCEPT_FREAD(name)                                                      \
  INTERCEPT(size_t, name, void* bytes, size_t size, size_t count, FILE* file) {    \
    LOAD_ORIGINAL(name);                                                           \
    return should_fail_fread(file, size * count) ? set_stream_error(file)          \
                                                 : real(bytes, size, count, file); \
  }
INTERCEPT_FREAD(fread)
INTERCEPT_FREAD(fread_unlocked)

INTERCEPT(size_t, __fread_chk, void* bytes, size_t capacity, size_t size, size_t count,
          FILE* file) {
  LOAD_ORIGINAL(__fread_chk);
  return should_fail_fread(file, size * count) ? set_stream_error(file)
                                               : real(bytes, capacity, size, count, file);
}
