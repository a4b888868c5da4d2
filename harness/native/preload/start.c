// Initializes the library, and executes the harness's control commands.
//
// - HARNESS_DATA is the data directory. Without it, the library changes nothing.
// - HARNESS_CLOCK is the file that holds the machine's clocks, if several processes share them.
// - With HARNESS_ORDER="COMMAND NUMBER", the library executes that command, prints its counters,
//   and exits before the program starts.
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

// Prints an error, and exits the process with status 97.
static _Noreturn void give_up(const char* what, const char* name) {
  dprintf(2, "the preloaded library of harness can't %s %s: %s\n", what, name, strerror(errno));
  _exit(97);
}

void* find_original(const char* name) {
  if (!dlsym) give_up("find", "dlsym, preload libdl.so.2 with it");
  return dlsym(RTLD_NEXT, name);
}

// Opens a file in the library's own subdirectory of the data directory.
int open_own(const char* name, int flags) {
  char path[PATH_BYTES + 64];
  snprintf(path, sizeof path, "%s/" OWN "/%s", data, name);
  return kernel(SYS_openat, AT_FDCWD, path, flags | O_CLOEXEC, 0600);
}

// Maps the file `fd` as one shared page, and closes `fd`. `name` is for error messages.
static void* map_page(int fd, const char* name) {
  if (fd < 0 || kernel(SYS_ftruncate, fd, 4096L) != 0) give_up("make", name);
  void* page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (page == MAP_FAILED) give_up("map", name);
  close(fd);
  return page;
}

int64_t parse_int(const char* text) {
  bool negative = *text == '-';
  int64_t found = 0;
  for (text += negative; *text >= '0' && *text <= '9'; text++) found = 10 * found + *text - '0';
  return negative ? -found : found;
}

// Sets the drift and the wall clock's offset, and retains the skew accumulated so far.
static void set_clocks(int64_t ppm, int64_t jumped_ns) {
  clocks->changes |= 1;
  int64_t now = true_ns();
  clocks->skew_ns = skew_ns(now);
  clocks->since_ns = now;
  clocks->ppm = ppm;
  clocks->jumped_ns = jumped_ns;
  clocks->changes++;
}

// Executes a control command of the harness, prints the counters and clock offsets, and exits.
static _Noreturn void run_command(const char* command) {
  const char* space = strchr(command, ' ');
  int64_t value = space ? parse_int(space + 1) : 0;
#define IS(word) (strncmp(command, word " ", sizeof word) == 0)
  if (IS("slow")) disk->slow_ms = value;
  if (IS("sync")) disk->failing_sync = value;
  if (IS("write")) disk->full = value;
  if (IS("read")) disk->unreadable = value;
  if (IS("drift")) set_clocks(value, clocks->jumped_ns);
  if (IS("jump")) set_clocks(clocks->ppm, clocks->jumped_ns + value);
  if (IS("begin")) begin_journal(true);
  if (IS("calm")) {  // Heal all faults. A monotonic clock cannot be set back, so its skew remains.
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

// Initializes the library when it is loaded, before the program's `main`.
__attribute__((constructor)) static void start(void) {
  int before = errno;
  start_clocks();
  start_files();
  start_descriptors();
  const char *data_dir = getenv("HARNESS_DATA"), *shared = getenv("HARNESS_CLOCK");
  if (!data_dir) return;
  if (!realpath(data_dir, data)) give_up("find", data_dir);
  char own[PATH_BYTES + 64];
  snprintf(own, sizeof own, "%s/" OWN, data);
  mkdir(own, 0700);
  int flags = O_RDWR | O_CREAT | O_CLOEXEC;
  int fd = shared ? kernel(SYS_openat, AT_FDCWD, shared, flags, 0600) : open_own("clocks", flags);
  clocks = map_page(fd, shared ? shared : own);
  disk = map_page(open_own("disk", flags), own);
  const char* command = getenv("HARNESS_ORDER");
  if (command) run_command(command);
  begin_journal(false);
  adopt_descriptors();
  errno = before;
}

// Whichever process calls `listen` is the server, no matter what started it. The count of calls
// also shows the harness that the server uses the C library.
REPLACES(int, listen, int fd, int backlog) {
  if (disk) {
    disk->listens++;
    watch_direct_calls();
  }
  return kernel(SYS_listen, fd, backlog);
}
