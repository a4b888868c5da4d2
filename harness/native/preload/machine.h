// An LD_PRELOAD library that injects disk and clock faults into a process, without root.
//
// It intercepts functions of the C library. The active faults are stored in two shared memory pages
// that all processes of a machine map, so a call without faults costs one memory load. The harness
// changes those pages by preloading the library into a shell with a command in an environment
// variable (see start.c), so the host needs no other software.
//
// The library is not linked against any C library, and uses only structures that glibc and musl lay
// out identically on 64-bit machines, so one binary serves both. A FUSE file system such as lazyfs
// would need /dev/fuse and a mount, which laptops and containers seldom allow.
//
// Programs that bypass the C library get their disk faults from a supervisor; see supervisor.h.
#pragma once

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "kernel.h"

enum { PATH_BYTES = 4096, MILLION = 1000000, NANOS = 1000000000 };
enum { SLOW_SYNC_POLL_NS = 2 * MILLION };  // how often a slow sync checks if the fault has ended
enum { SYNCS = 2 | 4, APPENDS = 16 };      // flags of pwritev2: RWF_DSYNC, RWF_SYNC; RWF_APPEND
#define PRIVATE_DIR ".harness"             // the library's subdirectory of the data directory

// A value in a page that several processes map.
typedef _Atomic int64_t SharedInt;

// The disk faults and counters of a machine, in a shared memory page.
struct DiskState {
  // Faults set by the harness:
  // - `slow_ms`: the minimum delay of each sync.
  // - `failing_sync`: the next sync of a file fails with EIO.
  // - `full`: writes that extend a file fail with ENOSPC.
  // - `unreadable`: 0 for no fault, or 1 + the readable fraction of each file in millionths.
  SharedInt slow_ms, failing_sync, full, unreadable;
  // Counters. `unrecorded` counts the lines that are missing from the journal of disk writes.
  SharedInt syncs, failed_syncs, failed_writes, failed_reads, listens, unrecorded;
  // The last sequence number in the journal of disk writes, and the size of the file `before`,
  // which holds copies of overwritten bytes.
  SharedInt last_sequence_number, saved_bytes;
  // - `bypassed`: a bit for each kind of untracked I/O (`Bypass`) that occurred.
  // - `unwatched`: a server is running without the seccomp filter that detects direct system calls.
  // - `synchronous`: a file was opened with O_DSYNC.
  SharedInt bypassed, unwatched, synchronous;
};

// Ways to change or sync a data file that this library cannot record in its journal of disk writes.
// The values must match audit.py.
enum Bypass { DIRECT_SYNC, DIRECT_WRITE, ASYNCHRONOUS, MAPPED, SHIFTED, UNINSPECTED, BYPASS_KINDS };

// The state of a file or directory when a sync began. The sync covers only earlier changes.
struct Sync {
  int64_t number;
  struct stat file;
};

// The absolute paths of a rename.
struct RenamedPaths {
  char from[PATH_BYTES], to[PATH_BYTES];
};

// The clock faults of a machine, in a shared memory page.
struct ClockState {
  SharedInt changes;  // a sequence lock: odd during an update
  // The monotonic and the wall clock were `skew_ns` ahead at true time `since_ns`, and run `ppm`
  // parts per million fast. The wall clock is a further `jumped_ns` ahead.
  SharedInt since_ns, skew_ns, ppm, jumped_ns;
};

extern struct DiskState* disk;  // `disk` and `clocks` are NULL until the library is initialized
extern struct ClockState* clocks;
extern char data_directory[PATH_BYTES];  // the data directory, with symlinks resolved

// Defines `our_<name>` and exports it as the C library function `name`. The separate C identifier
// avoids conflicts with how the headers declare that name.
#define INTERCEPT(type, name, ...)                                                    \
  __attribute__((visibility("default"))) type our_##name(__VA_ARGS__) __asm__(#name); \
  type our_##name(__VA_ARGS__)
// Exports this library's replacement for the C library function `name` under the symbol `other` as
// well.
#define INTERCEPT_ALIAS(other, name)                                                               \
  __attribute__((visibility("default"), alias(#name))) __typeof__(our_##name) our_##other __asm__( \
      #other)

// Inside a function defined with INTERCEPT, declares `real` as the C library's original function.
#define LOAD_ORIGINAL(name)                    \
  static __typeof__(our_##name)* _Atomic real; \
  if (!real) real = find_original(#name)

// start.c
void* find_original(const char* name);  // returns the C library's original function

// state.c
_Noreturn void exit_with_error(const char* what, const char* name);
int open_private_file(const char* name, int flags);
void* map_page(int fd, const char* name);
int64_t parse_int(const char* text);
void open_disk(const char* data_dir);

// clocks.c
void init_clocks(void);
int64_t true_monotonic_ns(void);
int64_t skew_ns(int64_t at);
void sleep_ns(int64_t ns);

// operations.c
bool is_data_file(int fd, struct stat* file);
bool inject_error(SharedInt* count, int error);
size_t total_iovec_bytes(const struct iovec* parts, int count);
bool record_tracked_file(int fd);
bool should_fail_write_at(int fd, const struct stat* file, int64_t offset, size_t length);
bool should_fail_read(int fd, int64_t offset, size_t length);
void before_ftruncate(int fd, int64_t size);
void record_truncation(int dir, const char* name, int64_t size);
bool before_open(int dir, const char* name, int flags);
bool should_fail_fallocate(int fd, int mode, int64_t offset, int64_t length);
void before_mmap(int fd, int protection, int flags);
bool begin_sync(int fd, struct Sync* sync);
int64_t sync_delay_ns(const struct Sync* sync);
bool take_sync_failure(const struct Sync* sync);
void record_failed_sync(const struct Sync* sync);
void record_sync(const struct Sync* sync);
bool exists_at(int dir, const char* name, struct stat* file);
void record_removal(int dir, const char* name);
bool before_rename(int from_dir, const char* from, int to_dir, const char* to, unsigned flags,
                   struct RenamedPaths* names);
void record_directory_rename(const struct RenamedPaths* names);
void before_link(int from_dir, const char* from, int to_dir, const char* to, int flags);

// files.c
void init_files(void);
bool should_fail_write(int fd, int64_t offset, size_t length);
int sync_file(long call, int fd);

// descriptors.c
void init_descriptors(void);
void track_inherited_descriptors(void);
bool may_overwrite(int fd, int64_t offset);
void mark_stream_seeked(int fd);
bool is_stream_seeked(int fd);
int after_open(int fd, int flags, bool is_new);
int open_at(int dir, const char* name, int flags, mode_t mode);
int after_dup(int fd, int copy);
int after_fcntl(int fd, int command, long argument, int result);

// direct.c
void watch_direct_syscalls(void);

// journal.c
const char* relative_data_path(const char* path);
const char* data_path_of_fd(int fd, char* path);
const char* data_path_at(int dir, const char* name, char* path);
int64_t next_sequence_number(void);
void append_journal_line(char kind, int64_t number, const int64_t* values, int count,
                         const char* name, const char* other);
void record_file_state(char kind, const struct stat* file, const char* name);
void record_outside_file(int fd);
void record_synchronous(const struct stat* file);
void record_bypass(enum Bypass kind);
void record_all_synced(void);
void begin_journal(bool restart);
void record_overwrite(int fd, const struct stat* file, int64_t offset, int64_t length,
                      bool truncates);
void preserve_file(int dir, const char* name, int64_t number);
void remove_preserved_files(int64_t before);
