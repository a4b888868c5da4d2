// How the library starts, and the orders of the harness.
//
// HARNESS_DATA is the data directory; without it the library changes nothing. HARNESS_CLOCK is the
// file of the machine's clocks, if several processes share them. With HARNESS_ORDER="WORD NUMBER"
// the library obeys, prints its counters and ends the process before its program begins.
#include "machine.h"

#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#pragma weak dlsym  // a program may lack it with glibc before 2.34

struct Disk* disk;
struct Clocks* clocks;
char data[PATH_BYTES];

static _Noreturn void give_up(const char* what, const char* name) {
  dprintf(2, "the preloaded library of harness can't %s %s: %s\n", what, name, strerror(errno));
  _exit(97);
}

void* replaced(const char* name) {
  if (!dlsym) give_up("find", "dlsym, preload libdl.so.2 with it");
  return dlsym(RTLD_NEXT, name);
}

int open_own(const char* name, int flags) {
  char path[PATH_BYTES + 64];
  snprintf(path, sizeof path, "%s/" OWN "/%s", data, name);
  return kernel(SYS_openat, AT_FDCWD, path, flags | O_CLOEXEC, 0600);
}

static void* mapped(int fd, const char* name) {
  if (fd < 0 || kernel(SYS_ftruncate, fd, 4096L) != 0) give_up("make", name);
  void* page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (page == MAP_FAILED) give_up("map", name);
  close(fd);
  return page;
}

int64_t number_in(const char* text) {
  bool negative = *text == '-';
  int64_t found = 0;
  for (text += negative; *text >= '0' && *text <= '9'; text++) found = 10 * found + *text - '0';
  return negative ? -found : found;
}

static void set_clocks(int64_t ppm, int64_t jumped_ns) {
  clocks->changes |= 1;
  int64_t now = true_ns();
  clocks->skew_ns = skew_ns(now);
  clocks->since_ns = now;
  clocks->ppm = ppm;
  clocks->jumped_ns = jumped_ns;
  clocks->changes++;
}

static _Noreturn void obey(const char* order) {
  const char* space = strchr(order, ' ');
  int64_t value = space ? number_in(space + 1) : 0;
#define IS(word) (strncmp(order, word " ", sizeof word) == 0)
  if (IS("slow")) disk->slow_ms = value;
  if (IS("sync")) disk->failing_sync = value;
  if (IS("write")) disk->full = value;
  if (IS("read")) disk->unreadable = value;
  if (IS("drift")) set_clocks(value, clocks->jumped_ns);
  if (IS("jump")) set_clocks(clocks->ppm, clocks->jumped_ns + value);
  if (IS("begin")) begin_journal(true);
  if (IS("calm")) {  // a monotonic clock can't be set back
    disk->slow_ms = disk->failing_sync = disk->full = disk->unreadable = 0;
    set_clocks(0, clocks->jumped_ns);
    set_clocks(0, -clocks->skew_ns);
  }
  long skew = skew_ns(true_ns());
  dprintf(1, "harness %ld %ld %ld %ld %ld %ld %ld %ld %ld\n", (long)disk->syncs,
          (long)disk->failed_syncs, (long)disk->failed_writes, (long)disk->failed_reads,
          (long)disk->listens, (long)disk->unrecorded, (long)disk->unwatched,
          skew + (long)clocks->jumped_ns, skew);
  _exit(0);
}

__attribute__((constructor)) static void start(void) {
  int before = errno;
  start_clocks();
  start_files();
  start_descriptors();
  const char *given = getenv("HARNESS_DATA"), *shared = getenv("HARNESS_CLOCK");
  if (!given) return;
  if (!realpath(given, data)) give_up("find", given);
  char own[PATH_BYTES + 64];
  snprintf(own, sizeof own, "%s/" OWN, data);
  mkdir(own, 0700);
  int flags = O_RDWR | O_CREAT | O_CLOEXEC;
  int fd = shared ? kernel(SYS_openat, AT_FDCWD, shared, flags, 0600) : open_own("clocks", flags);
  clocks = mapped(fd, shared ? shared : own);
  disk = mapped(open_own("disk", flags), own);
  const char* order = getenv("HARNESS_ORDER");
  if (order) obey(order);
  begin_journal(false);
  adopt_descriptors();
  errno = before;
}

// The process that listens is the server, whatever has started it, and calls the C library.
REPLACES(int, listen, int fd, int backlog) {
  if (disk) {
    disk->listens++;
    watch_direct_calls();
  }
  return kernel(SYS_listen, fd, backlog);
}
