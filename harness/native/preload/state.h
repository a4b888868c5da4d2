// The state that all processes of a machine share. The library and the supervisor both use it.
#pragma once

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "kernel.h"

enum { PATH_BYTES = 4096, MILLION = 1000000, NANOS = 1000000000 };
enum { FILE_PAGE_BYTES = 4096 };  // the unit of write-back in the model, on every architecture
#define PRIVATE_DIR ".harness"    // the library's subdirectory of the data directory

// A value in a page that several processes map.
typedef _Atomic int64_t SharedInt;

// The appends to one file that no sync, finished or not, covers. `file` is 0 in an unused entry,
// `first` is the file's size before these appends, and `number` orders the first of them.
struct WaitingAppends {
  SharedInt file, first, count, number;
};
enum { MAX_WAITING_FILES = 120 };

// The disk faults and counters of a machine, in a shared memory page.
struct DiskState {
  // Faults set by the harness:
  // - `slow_ms`: the minimum delay of each sync.
  // - `failing_sync`: the next sync of a file fails with EIO.
  // - `full`: a file can only fill its last block; then writes fail with ENOSPC.
  // - `unreadable`: 0 for no fault, or 1 + the readable fraction of each file in millionths.
  SharedInt slow_ms, failing_sync, full, unreadable;
  // Counters. `unrecorded` counts the lines that are missing from the journal of disk writes.
  SharedInt syncs, failed_syncs, failed_writes, failed_reads, listens, unrecorded;
  // The last sequence number in the journal of disk writes, and the size of the file `before`,
  // which holds copies of overwritten bytes.
  SharedInt last_sequence_number, saved_bytes;
  // - `bypassed`: a bit for each kind of untracked I/O (`Bypass`) that occurred.
  // - `unwatched`: a server is running without the seccomp filter that detects direct system calls.
  // - `mapped`: a data file has been mapped for writing.
  // - `failed_file`: the id of a file whose last sync failed, or 0.
  SharedInt bypassed, unwatched, mapped, failed_file;
  // `shortage` is set by the harness: a `Shortage`, plus a seed times SHORTAGE_KINDS. The counters
  // are of the calls that shortages have concerned, and of those that failed.
  SharedInt shortage, calls_in_shortage, failed_in_shortage;
  struct WaitingAppends waiting[MAX_WAITING_FILES];
};
_Static_assert(sizeof(struct DiskState) <= 4096, "the state must fit into the shared page");

extern struct DiskState* disk;  // NULL until `open_disk` is called
// The tracked directories, with symlinks resolved. A zero byte ends each path, and an empty path
// ends the list. The first is the data directory.
extern char tracked_directories[4 * PATH_BYTES];
#define FOR_EACH_DIRECTORY(each) \
  for (const char* each = tracked_directories; *each; each += strlen(each) + 1)
extern bool is_inside_server;  // true in the library, and false in the supervisor

_Noreturn void exit_with_error(const char* what, const char* name);
int open_private_file(const char* name, int flags);
void* map_page(int fd, const char* name);
int64_t parse_int(const char* text);
void open_disk(const char* data_dir);
bool inject_error(SharedInt* count, int error);
