#include "shortages.h"

#include "paths.h"

static bool is_short_of(enum Shortage kind) {
  return disk && disk->shortage % SHORTAGE_KINDS == kind;
}

// The choice depends only on the seed and on the number of earlier calls, so a simulation repeats.
bool should_fail_for(enum Shortage kind) {
  if (!is_short_of(kind)) return false;
  uint64_t bits = disk->shortage + ++disk->calls_in_shortage * 0x9e3779b97f4a7c15;  // SplitMix64
  bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
  bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
  int error = kind == FORKS ? ENOMEM : kind == DIRECTORY_SYNCS ? EIO : EMFILE;
  return bits >> 63 && inject_error(&disk->failed_in_shortage, error);
}

bool should_fail_open(int dir, const char* name) {
  char path[PATH_BYTES];
  return is_short_of(OPENS) && name && data_path_at(dir, name, path) && should_fail_for(OPENS);
}

// The failed sync makes nothing durable, and a later one can succeed.
bool should_fail_directory_sync(int fd) {
  char path[PATH_BYTES];
  struct stat file;
  return is_short_of(DIRECTORY_SYNCS) && raw_syscall(SYS_fstat, fd, &file) == 0 &&
         S_ISDIR(file.st_mode) && data_path_of_fd(fd, path) && should_fail_for(DIRECTORY_SYNCS);
}
