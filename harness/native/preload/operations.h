// Decides what each file operation adds to the journal, and whether a fault makes it fail. The
// library and the supervisor share this file, so nothing here performs the operation itself.
#pragma once

#include "syncs.h"

// What an interceptor does with a call. Any other value is an error that the call must return.
enum { PROCEED = 0, SYNC_FIRST = -1 };
enum { AT_POSITION = -1 };  // as an offset: the descriptor's current position

// A data file that the server has open. `fd` is the interceptor's descriptor for it.
struct OpenFile {
  int fd, flags;
  int64_t position;
  struct stat state;
};

// The absolute paths of a rename.
struct RenamedPaths {
  char from[PATH_BYTES], to[PATH_BYTES];
};

size_t total_iovec_bytes(const struct iovec* parts, int count);
int to_open_flags(int write_flags);
int64_t allocated_size(const struct stat* file);
int64_t write_offset(const struct OpenFile* file, int64_t offset);
int before_write(const struct OpenFile* file, int64_t offset, size_t* length, struct Buffer from,
                 struct Sync* sync);
bool should_fail_read(int fd, int64_t offset, size_t length);
void before_ftruncate(int fd, int64_t size);
void record_truncation(int dir, const char* name, int64_t size);
bool before_open(int dir, const char* name, int flags);
bool should_fail_fallocate(int fd, int mode, int64_t offset, int64_t length);
void before_mmap(int fd, int protection, int flags);
void before_mprotect(pid_t thread, uint64_t address, uint64_t length, int protection);
void record_removal(int dir, const char* name);
bool before_rename(int from_dir, const char* from, int to_dir, const char* to, unsigned flags,
                   struct RenamedPaths* names);
void record_directory_rename(const struct RenamedPaths* names);
void before_link(int from_dir, const char* from, int to_dir, const char* to, int flags);
