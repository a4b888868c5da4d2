// Files are real. This file hides those that describe the real machine, and gives syncs a duration.
// The library of preload/ is loaded after this one. It keeps the journal, and injects disk faults.
#include <stdarg.h>
#include <stdio.h>

#include "../preload/simulator.h"
#include "../preload/syncs.h"
#include "machine.h"
#include "scheduler.h"

// The server sees its data directory under this name, because INFO and rewritten configuration
// files would otherwise contain the run's folder.
#define DATA_DIRECTORY "/proc/self/cwd"
enum { MIN_SYNC_NS = 100 * MICROSECOND, MAX_SYNC_NS = 2 * MILLISECOND };

static bool starts_with(const char* text, const char* prefix) {
  return strncmp(text, prefix, strlen(prefix)) == 0;
}

// Without /proc, servers report no memory figures of the kernel, and do not use the processor's
// time stamp counter as their clock.
static bool is_hidden(const char* path) {
  if (starts_with(path, DATA_DIRECTORY)) return false;
  return starts_with(path, "/proc/") || starts_with(path, "/sys/");
}

static bool is_random_device(const char* path) {
  return strcmp(path, "/dev/urandom") == 0 || strcmp(path, "/dev/random") == 0;
}

static ssize_t read_random_device(void* cookie, char* destination, size_t size) {
  (void)cookie;
  fill_with_random_bytes(destination, size);
  return size;
}

// A stream's reads cannot be intercepted, so the random device is replaced by a custom stream.
INTERCEPT(FILE*, fopen, const char* path, const char* mode) {
  if (is_random_device(path))
    return fopencookie(NULL, "r", (cookie_io_functions_t){.read = read_random_device});
  if (is_hidden(path)) {
    errno = ENOENT;
    return NULL;
  }
  LOAD_ORIGINAL(fopen);
  return real(path, mode);
}
INTERCEPT_ALIAS(fopen64, fopen);

INTERCEPT(int, open, const char* path, int flags, ...) {
  if (is_random_device(path)) escape("opened %s, which is not simulated", path);
  if (is_hidden(path)) return fail_with(ENOENT);
  va_list arguments;
  va_start(arguments, flags);
  mode_t mode = flags & O_CREAT ? va_arg(arguments, mode_t) : 0;
  va_end(arguments);
  LOAD_ORIGINAL(open);
  return real(path, flags, mode);
}
INTERCEPT_ALIAS(open64, open);

// The C library would choose the name with the real clock.
INTERCEPT(int, mkostemp, char* name, int flags) {
  enum { PLACEHOLDERS = 6 };
  enter_kernel();
  for (char* letter = name + strlen(name) - PLACEHOLDERS; *letter; letter++)
    *letter = random_between('a', 'z');
  return our_open(name, flags | O_RDWR | O_CREAT | O_EXCL, 0600);
}
INTERCEPT_ALIAS(mkostemp64, mkostemp);

INTERCEPT(char*, getcwd, char* destination, size_t size) {
  if (!destination) return strdup(DATA_DIRECTORY);
  if (size >= sizeof DATA_DIRECTORY) return strcpy(destination, DATA_DIRECTORY);
  errno = ERANGE;
  return NULL;
}

void harness_simulate_sync(int64_t delay_ns, const SharedInt* slow_ms) {
  enter_kernel();
  int64_t until_ns = kernel->now_ns + delay_ns;
  sleep_for(random_between(MIN_SYNC_NS, MAX_SYNC_NS));
  while (*slow_ms && kernel->now_ns < until_ns) sleep_for(SLOW_SYNC_POLL_NS);
}

INTERCEPT(int, sync_file_range, int fd, off_t offset, off_t size, unsigned flags) {
  (void)fd, (void)offset, (void)size, (void)flags;
  return 0;
}
