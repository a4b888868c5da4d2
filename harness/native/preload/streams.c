// Intercepts stdio. The C library flushes a FILE through internal calls that a preloaded library
// cannot intercept, so an overwrite is recorded when its bytes enter the buffer.
#define __NO_INLINE__ 1  // otherwise glibc's headers define some of these functions too
#include "machine.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

// Converts a mode of fopen to the flags of open.
static int flags_of(const char* mode) {
  int flags = strchr(mode, '+') ? O_RDWR : *mode == 'r' ? O_RDONLY : O_WRONLY;
  if (*mode != 'r') flags |= O_CREAT | (*mode == 'a' ? O_APPEND : O_TRUNC);
  return flags | (strchr(mode, 'x') ? O_EXCL : 0);
}

static int descriptor_of(FILE* file) {
  int before = errno, fd = disk && file ? fileno(file) : -1;  // a memory stream has none
  errno = before;
  return fd;
}

// Notes that a stream may be positioned before the end of its file. Returns `file`.
static FILE* positioned(FILE* file) {
  mark_positioned(descriptor_of(file));
  return file;
}

// Call with the result of fopen. Tracks the stream's descriptor, and returns `file`.
static FILE* after_fopen(FILE* file, int flags, bool is_new) {
  after_open(descriptor_of(file), flags, is_new);
  return flags & O_TRUNC ? file : positioned(file);
}

REPLACES(FILE*, fopen, const char* name, const char* mode) {
  REPLACED(fopen);
  bool is_new = before_open(AT_FDCWD, name, flags_of(mode));
  return after_fopen(real(name, mode), flags_of(mode), is_new);
}
ALSO(fopen64, fopen);

REPLACES(FILE*, freopen, const char* name, const char* mode, FILE* file) {
  REPLACED(freopen);
  char link[32];
  snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor_of(file));
  bool is_new = before_open(AT_FDCWD, name ? name : link, flags_of(mode));
  return after_fopen(real(name, mode, file), flags_of(mode), is_new);
}
ALSO(freopen64, freopen);

REPLACES(FILE*, fdopen, int fd, const char* mode) {
  REPLACED(fdopen);
  return positioned(real(fd, mode));
}

REPLACES(int, fseeko, FILE* file, off_t offset, int whence) {
  REPLACED(fseeko);
  return real(positioned(file), offset, whence);
}
ALSO(fseeko64, fseeko);
ALSO(fseek, fseeko);

REPLACES(int, fsetpos, FILE* file, const void* position) {
  REPLACED(fsetpos);
  return real(positioned(file), position);
}
ALSO(fsetpos64, fsetpos);

REPLACES(void, rewind, FILE* file) {
  REPLACED(rewind);
  real(positioned(file));
}

// --- writing

// Records the bytes that a buffered write is about to overwrite. Returns `file`.
static FILE* writing(FILE* file, size_t length) {
  struct stat seen;
  int fd = descriptor_of(file), before = errno;
  if (!is_positioned(fd)) return file;
  int64_t offset = ftello(file);
  if (offset >= 0 && may_overwrite(fd, offset) && is_data(fd, &seen) &&
      !(kernel(SYS_fcntl, fd, F_GETFL) & O_APPEND))
    record_overwrite(fd, &seen, offset, length, false);
  errno = before;
  return file;
}

// Sets the stream's error flag, and returns 0 as the number of items transferred. glibc and musl
// both keep the flag in this bit of the first word of a FILE.
static size_t failed(FILE* file) {
  *(int*)file |= 32;
  return 0;
}

#define FWRITE(name)                                                                  \
  REPLACES(size_t, name, const void* bytes, size_t size, size_t count, FILE* file) {  \
    REPLACED(name);                                                                   \
    struct stat seen;                                                                 \
    if (disk && disk->full && size && count && is_data(descriptor_of(file), &seen) && \
        inject_error(&disk->failed_writes, ENOSPC))                                   \
      return failed(file);                                                            \
    return real(bytes, size, count, writing(file, size * count));                     \
  }
FWRITE(fwrite)
FWRITE(fwrite_unlocked)

#define FPUTS(name)                                   \
  REPLACES(int, name, const char* text, FILE* file) { \
    REPLACED(name);                                   \
    return real(text, writing(file, strlen(text)));   \
  }
FPUTS(fputs)
FPUTS(fputs_unlocked)

#define FPUTC(name)                           \
  REPLACES(int, name, int byte, FILE* file) { \
    REPLACED(name);                           \
    return real(byte, writing(file, 1));      \
  }
FPUTC(fputc)
ALSO(putc, fputc);
ALSO(_IO_putc, fputc);
FPUTC(fputc_unlocked)
ALSO(putc_unlocked, fputc_unlocked);

static size_t formatted_length(const char* format, va_list values) {
  va_list copy;
  va_copy(copy, values);
  int length = vsnprintf(NULL, 0, format, copy);
  va_end(copy);
  return length < 0 ? 0 : length;
}

// Records the bytes that formatted output to a stream is about to overwrite. Returns `file`.
static FILE* printing(FILE* file, const char* format, va_list values) {
  return is_positioned(descriptor_of(file)) ? writing(file, formatted_length(format, values))
                                            : file;
}

// Returns whether formatted output to a descriptor must fail; see `write_fails`.
static bool print_fails(int fd, const char* format, va_list values) {
  return disk && (disk->full || may_overwrite(fd, -1)) &&
         write_fails(fd, -1, formatted_length(format, values));
}

REPLACES(int, vfprintf, FILE* file, const char* format, va_list values) {
  REPLACED(vfprintf);
  return real(printing(file, format, values), format, values);
}

REPLACES(int, __vfprintf_chk, FILE* file, int level, const char* format, va_list values) {
  REPLACED(__vfprintf_chk);
  return real(printing(file, format, values), level, format, values);
}

REPLACES(int, vdprintf, int fd, const char* format, va_list values) {
  REPLACED(vdprintf);
  return print_fails(fd, format, values) ? -1 : real(fd, format, values);
}

REPLACES(int, __vdprintf_chk, int fd, int level, const char* format, va_list values) {
  REPLACED(__vdprintf_chk);
  return print_fails(fd, format, values) ? -1 : real(fd, level, format, values);
}

// The body of a variadic function that forwards to `call`, with its arguments in `values`.
#define WITH_VALUES(call)   \
  va_list values;           \
  va_start(values, format); \
  int result = call;        \
  va_end(values);           \
  return result

REPLACES(int, fprintf, FILE* file, const char* format, ...) {
  WITH_VALUES(our_vfprintf(file, format, values));
}

REPLACES(int, __fprintf_chk, FILE* file, int level, const char* format, ...) {
  WITH_VALUES(our___vfprintf_chk(file, level, format, values));
}

REPLACES(int, dprintf, int fd, const char* format, ...) {
  WITH_VALUES(our_vdprintf(fd, format, values));
}

REPLACES(int, __dprintf_chk, int fd, int level, const char* format, ...) {
  WITH_VALUES(our___vdprintf_chk(fd, level, format, values));
}

// --- reading

static bool fread_fails(FILE* file, size_t length) {
  return disk && disk->unreadable && read_fails(descriptor_of(file), ftello(file), length);
}

#define FREAD(name)                                                                         \
  REPLACES(size_t, name, void* bytes, size_t size, size_t count, FILE* file) {              \
    REPLACED(name);                                                                         \
    return fread_fails(file, size * count) ? failed(file) : real(bytes, size, count, file); \
  }
FREAD(fread)
FREAD(fread_unlocked)

REPLACES(size_t, __fread_chk, void* bytes, size_t room, size_t size, size_t count, FILE* file) {
  REPLACED(__fread_chk);
  return fread_fails(file, size * count) ? failed(file) : real(bytes, room, size, count, file);
}
