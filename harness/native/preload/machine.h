// The preloaded library: a disk and a clock of its own for one process, without root.
//
// It replaces functions of the C library. What it is to do stands in two pages that all processes
// of a machine map, so the usual call costs a load from memory. The harness changes them by loading
// the library into a shell, with an order in a variable (start.c): a host needs nothing else.
//
// It is linked against no C library, and uses only what glibc and musl lay out alike on 64-bit
// machines, so one file serves both. A file system in user space (lazyfs) was rejected: it needs
// /dev/fuse and a mount, which laptops and containers seldom allow.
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
#define OWN ".harness"  // the library's folder in the data directory

typedef _Atomic int64_t Shared;

struct Disk {
  // What the harness has set. `unreadable`: 0, or 1 more than the millionths of each file that can
  // be read.
  Shared slow_ms, failing_sync, full, unreadable;
  // What has happened. `unrecorded`: lines that the journal lacks.
  Shared syncs, failed_syncs, failed_writes, failed_reads, listens, unrecorded;
  Shared numbered, saved;  // lines of the journal; bytes of the file `before`
  // `bypassed`: a bit for each `Bypass`. `unwatched`: a server runs without the filter of direct.c.
  // `synchronous`: a file was opened with O_DSYNC.
  Shared bypassed, unwatched, synchronous;
};

// Ways to change or sync a data file that the journal can't follow. journal.py has their numbers.
enum Bypass { DIRECT_SYNC, DIRECT_WRITE, ASYNCHRONOUS, MAPPED, SHIFTED, BYPASS_KINDS };

struct Clocks {
  Shared changes;  // odd during one
  // Both clocks were `skew_ns` ahead at `since_ns`, and run `ppm` fast; the wall clock has jumped.
  Shared since_ns, skew_ns, ppm, jumped_ns;
};

extern struct Disk* disk;  // both are NULL until the library has started
extern struct Clocks* clocks;
extern char data[PATH_BYTES];  // the data directory, without links

// Define a function under a name of the C library, whatever its headers say of that name.
#define REPLACES(type, name, ...)                                                     \
  __attribute__((visibility("default"))) type our_##name(__VA_ARGS__) __asm__(#name); \
  type our_##name(__VA_ARGS__)
#define ALSO(other, name)                                                                          \
  __attribute__((visibility("default"), alias(#name))) __typeof__(our_##name) our_##other __asm__( \
      #other)

// Within such a function: have `real` be the one of the C library.
#define REPLACED(name)                         \
  static __typeof__(our_##name)* _Atomic real; \
  if (!real) real = replaced(#name)

// start.c
int64_t number_in(const char* text);
void* replaced(const char* name);  // returns the function of the C library
int open_own(const char* name, int flags);

// clocks.c
void start_clocks(void);
int64_t true_ns(void);
int64_t skew_ns(int64_t at);
void sleep_ns(int64_t ns);

// files.c
void start_files(void);
bool is_data(int fd, struct stat* file);
bool fails(Shared* count, int error);
size_t bytes_of(const struct iovec* parts, int count);
bool write_fails(int fd, int64_t offset, size_t length);
bool read_fails(int fd, int64_t offset, size_t length);
void before_mmap(int fd, int protection, int flags);
int synced(long call, int fd);

// descriptors.c
void start_descriptors(void);
void adopt_descriptors(void);
bool announce(int fd);
bool may_overwrite(int fd, int64_t offset);
void mark_positioned(int fd);
bool is_positioned(int fd);
void record_cut(int folder, const char* name, int64_t size);
bool before_open(int folder, const char* name, int flags);
int after_open(int fd, int flags, bool is_new);
int open_at(int folder, const char* name, int flags, mode_t mode);
int after_dup(int fd, int copy);
int after_fcntl(int fd, int command, long argument, int result);

// direct.c
void watch_direct_calls(void);

// journal.c
const char* within_data(const char* path);
const char* data_name(int fd, char* path);
const char* data_name_at(int folder, const char* name, char* path);
int64_t next_number(void);
void record(char kind, int64_t number, const int64_t* values, int count, const char* name,
            const char* other);
void record_state(char kind, const struct stat* file, const char* name);
void record_synchronous(const struct stat* file);
void record_bypass(enum Bypass kind);
void record_all(void);
void begin_journal(bool anew);
void record_overwrite(int fd, const struct stat* file, int64_t offset, int64_t length, bool cuts);
void keep(int folder, const char* name, int64_t number);
void forget_kept(int64_t before);
