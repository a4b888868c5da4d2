// Writes the journal of file operations. The line format, and the model that decides what a power
// loss undoes, are in harness/environments/preload/journal.py.
#pragma once

#include "state.h"

// Ways to change or sync a data file that this library cannot record in its journal of disk writes.
// The values must match audit.py.
enum Bypass { DIRECT_SYNC, DIRECT_WRITE, ASYNCHRONOUS, UNINSPECTED, BYPASS_KINDS };

// The same for a single file. The values must match audit.py.
enum FileBypass {
  SHIFTED,
  SYNCHRONOUS_STREAM,
  UNRESOLVED_MAPPING,
  UNOBSERVED_REWRITE,
  UNSAVED_WRITE
};

int64_t next_sequence_number(void);
void append_journal_line(char kind, int64_t number, const int64_t* values, int count,
                         const char* name, const char* other);
int64_t modified_ns(const struct stat* file);
void record_file_state(char kind, const struct stat* file, const char* name);
bool record_tracked_file(int fd);
void record_outside_file(int fd, bool is_changed);
void record_outside_name(int dir, const char* name);
void record_bypass(enum Bypass kind);
void record_file_bypass(const struct stat* file, enum FileBypass kind);
