// An LD_PRELOAD library that injects disk and clock faults into a process, without root.
//
// It intercepts functions of the C library. The active faults are stored in two shared memory pages
// that all processes of a machine map, so a call without faults costs one memory load. The harness
// changes those pages by preloading the library into a shell with a command in an environment
// variable, so the host needs no other software.
//
// The library is not linked against any C library, and uses only structures that glibc and musl lay
// out identically on 64-bit machines, so one binary serves both. A FUSE file system such as lazyfs
// would need /dev/fuse and a mount, which laptops and containers seldom allow.
//
// Programs that bypass the C library get their disk faults from a supervisor; see supervisor.c.
//
// This file initializes the library, and executes the harness's control commands.
//
// - HARNESS_DATA is the data directory. Without it, the library changes nothing.
// - HARNESS_CLOCK is the file that holds the machine's clocks, if several processes share them.
// - With HARNESS_ORDER="COMMAND NUMBER", the library executes that command, prints its counters,
//   and exits before the program starts.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "appends.h"
#include "clocks.h"
#include "descriptors.h"
#include "direct.h"
#include "directories.h"
#include "files.h"
#include "intercept.h"
#include "simulator.h"
#include "timers.h"

// Sets the drift and the wall clock's offset, and retains the skew accumulated so far.
static void set_clocks(int64_t ppm, int64_t jumped_ns) {
  clocks->changes |= 1;
  if (ppm != clocks->ppm) {
    int64_t now = true_monotonic_ns();
    if (clocks->ppm == FROZEN_PPM) clocks->ended_freezes++;
    clocks->skew_ns = skew_ns(now);
    clocks->since_ns = now;
    clocks->ppm = ppm;
  }
  clocks->jumped_ns = jumped_ns;
  clocks->changes++;
  announce_clock_change();
}

// Executes a control command of the harness, prints the counters and clock offsets, and exits.
static _Noreturn void run_control_command(const char* command) {
  const char* space = strchr(command, ' ');
  int64_t value = space ? parse_int(space + 1) : 0;
#define IS_COMMAND(word) (strncmp(command, word " ", sizeof word) == 0)
  if (IS_COMMAND("slow")) disk->slow_ms = value;
  if (IS_COMMAND("sync")) disk->failing_sync = value;
  if (IS_COMMAND("write")) disk->full = value;
  if (IS_COMMAND("read")) disk->unreadable = value;
  if (IS_COMMAND("shortage")) disk->shortage = value;
  if (IS_COMMAND("drift")) set_clocks(value, clocks->jumped_ns);
  if (IS_COMMAND("jump")) set_clocks(clocks->ppm, clocks->jumped_ns + value);
  if (IS_COMMAND("flush")) record_all_synced(ALL_DEVICES);
  if (IS_COMMAND("stores")) record_all_stores(), record_waiting_appends();
  if (IS_COMMAND("begin")) begin_journal(true);
  if (IS_COMMAND(
          "calm")) {  // Heal all faults. A monotonic clock cannot be set back, so its skew remains.
    disk->slow_ms = disk->failing_sync = disk->full = disk->unreadable = disk->shortage = 0;
    if (has_clock_faults()) {
      set_clocks(0, clocks->jumped_ns);
      set_clocks(0, -clocks->skew_ns);
    }
  }
  long skew = skew_ns(true_monotonic_ns());
  dprintf(1, "harness %ld %ld %ld %ld %ld %ld %ld %ld %ld %ld\n", (long)disk->syncs,
          (long)disk->failed_syncs, (long)disk->failed_writes, (long)disk->failed_reads,
          (long)disk->failed_in_shortage, (long)disk->listens, (long)disk->unrecorded,
          (long)disk->unwatched, skew + (long)clocks->jumped_ns, skew);
  _exit(0);
}

#pragma weak dlerror  // like dlsym

// Looks up all original functions before the program runs. A lookup at the first call takes the
// loader's lock, so it could deadlock in a signal handler, or while another thread is in `dlopen`.
static void load_originals(void) {
  extern struct Original __start_originals[] __attribute__((visibility("hidden")));
  extern struct Original __stop_originals[] __attribute__((visibility("hidden")));
  for (struct Original* each = __start_originals; each < __stop_originals; each++)
    *each->function = find_original_since(each->name, each->version);
  dlerror();  // the program must not see that the C library lacks some of them
}

// Initializes the library when it is loaded, before the program's `main`.
__attribute__((constructor)) static void init_library(void) {
  int saved_errno = errno;
  init_clocks();
  init_files();
  init_descriptors();
  const char *data_dir = getenv("HARNESS_DATA"), *shared = getenv("HARNESS_CLOCK");
  if (!data_dir) return;
  open_disk(data_dir);
  int flags = O_RDWR | O_CREAT | O_CLOEXEC;
  int fd = shared ? raw_syscall(SYS_openat, AT_FDCWD, shared, flags, 0600)
                  : open_private_file("clocks", flags);
  clocks = map_page(fd, shared ? shared : "clocks");
  const char* command = getenv("HARNESS_ORDER");
  if (command) run_control_command(command);
  // A failed lookup allocates, which a simulated server would show in its statistics.
  if (!harness_simulate_sync) load_originals();
  is_inside_server = true;
  begin_journal(false);
  track_inherited_descriptors();
  errno = saved_errno;
}

// Whichever process calls `listen` is the server, no matter what started it. The count of calls
// also shows the harness that the server uses the C library.
INTERCEPT(int, listen, int fd, int backlog) {
  if (disk) {
    disk->listens++;
    watch_direct_syscalls();
  }
  return raw_syscall(SYS_listen, fd, backlog);
}
