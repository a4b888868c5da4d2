#include "syncs.h"

#include <sys/mman.h>

#include "appends.h"
#include "directories.h"
#include "journal.h"
#include "mappings.h"
#include "paths.h"

static void init_sync(struct Sync* sync, int kind) {
  sync->kind = kind, sync->may_fail = disk->failing_sync, sync->fd = -1, sync->count = 0;
}

static void add_range(int fd, struct Range range, void* context) {
  struct Sync* sync = context;
  record_stores(fd, range, sync->may_fail ? BEFORE_FAILING_SYNC : BEFORE_SYNC);
  struct SyncedRange added = {.number = next_sequence_number(), .range = range};
  if (raw_syscall(SYS_fstat, fd, &added.file) != 0) return;
  forget_appends(&added.file);
  if (sync->count < MAX_SYNCED_RANGES)
    sync->ranges[sync->count++] = added;
  else
    record_file_bypass(&added.file, UNRESOLVED_MAPPING);
}

// For fsync and fdatasync.
bool begin_fsync(int fd, struct Sync* sync) {
  char path[PATH_BYTES];
  if (!data_path_of_fd(fd, path)) return false;
  init_sync(sync, OF_RANGES);
  add_range(fd, WHOLE_FILE, sync);
  return sync->count;
}

// MS_ASYNC does nothing on Linux, and the kernel rejects an address within a page.
bool begin_msync(pid_t thread, uint64_t address, uint64_t length, int flags, struct Sync* sync) {
  if (!disk || (flags & ~MS_INVALIDATE) != MS_SYNC || address % getpagesize()) return false;
  init_sync(sync, OF_RANGES);
  visit_mappings(thread, address, length, add_range, sync);
  return sync->count;
}

// For syncfs, or for sync if `fd` is AT_FDCWD.
bool begin_syncfs(int fd, struct Sync* sync) {
  char path[PATH_BYTES];
  struct stat file = {.st_dev = ALL_DEVICES};
  if (!disk || (fd != AT_FDCWD && raw_syscall(SYS_fstat, fd, &file) != 0)) return false;
  // On overlayfs, a file's device can differ from that of its directory.
  if (data_path_of_fd(fd, path)) exists_at(AT_FDCWD, directory_of(path), &file);
  init_sync(sync, OF_DEVICE);
  forget_all_appends();
  sync->device = file.st_dev;
  return true;
}

// For a write with O_SYNC, O_DSYNC or their RWF_ flags. `fd` must stay open until the sync is
// recorded. The supervisor cannot act after a call, so in both interceptors the delay or failure
// precedes the write.
bool begin_synchronous_write(int fd, struct Range range, bool appends, struct Buffer from,
                             struct Sync* sync) {
  init_sync(sync, appends ? OF_APPEND : OF_WRITE);
  add_range(sync->fd = fd, range, sync);
  sync->from = from;
  return sync->count;
}

// Counts a sync, and returns one to two times `slow_ms`, in nanoseconds. The count seeds the
// jitter.
int64_t sync_delay_ns(void) {
  return disk->slow_ms * (MILLION + ++disk->syncs * 2654435761 % MILLION);
}

// Returns whether a sync must fail, and if so disarms the fault.
bool take_sync_failure(const struct Sync* sync) {
  return sync->may_fail && sync->count && S_ISREG(sync->ranges[0].file.st_mode) &&
         atomic_exchange(&disk->failing_sync, 0);
}

static void append_sync_line(char kind, const struct SyncedRange* synced) {
  int64_t values[] = {file_id(&synced->file), synced->file.st_size, synced->range.first,
                      synced->range.end};
  int count = synced->range.end == INT64_MAX ? 2 : 4;
  if (kind == 'S' && count == 2) values[count++] = modified_ns(&synced->file);
  append_journal_line(kind, synced->number, values, count, NULL, NULL);
}

// Records and counts an injected failure, and sets errno.
void record_failed_sync(const struct Sync* sync) {
  for (int i = 0; i < sync->count; i++) append_sync_line('F', &sync->ranges[i]);
  disk->failed_file = file_id(&sync->ranges[0].file);
  inject_error(&disk->failed_syncs, EIO);
}

// The write follows all changes that were made during its delay.
static void record_synchronous_write(const struct Sync* sync) {
  struct SyncedRange write = sync->ranges[0];
  write.number = next_sequence_number();
  raw_syscall(SYS_fstat, sync->fd, &write.file);
  if (sync->kind == OF_APPEND)
    write.range = (struct Range){write.file.st_size,
                                 write.file.st_size + write.range.end - write.range.first};
  append_sync_line('Y', &write);
  write_to_image(sync->fd, &write.file, sync->from, write.range);
}

void record_sync(const struct Sync* sync) {
  if (sync->kind == OF_DEVICE) return record_all_synced(sync->device);
  if (sync->kind != OF_RANGES) return record_synchronous_write(sync);
  for (const struct SyncedRange* each = sync->ranges; each < sync->ranges + sync->count; each++) {
    append_sync_line(S_ISDIR(each->file.st_mode) ? 'D' : 'S', each);
    if (S_ISDIR(each->file.st_mode)) remove_preserved_files(each->number);
    if (disk->failed_file == file_id(&each->file)) disk->failed_file = 0;
  }
}
