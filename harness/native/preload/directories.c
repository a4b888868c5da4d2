#include "directories.h"

#include <dirent.h>
#include <stdio.h>

#include "appends.h"
#include "contents.h"
#include "journal.h"
#include "paths.h"

#define KEPT_DIR PRIVATE_DIR "/kept"

// Why the directories are listed: all files were synced; a journal begins, either before the server
// starts or while it is running; or the power has failed.
enum ListingReason { SYNCED, AT_BOOT, WHILE_RUNNING, POWERED_OFF };

// Records that one file is durable, unless the power has failed. At the start of a journal, also
// records that it exists.
static void record_listed_file(const char* path, enum ListingReason listing) {
  struct stat file;
  record_stores_at(AT_FDCWD, path, listing == SYNCED ? BEFORE_SYNC : BEFORE_CHANGE);
  int64_t number = next_sequence_number();  // before the size is read, as for any sync
  if (listing == POWERED_OFF || !exists_at(AT_FDCWD, path, &file)) return;
  if (listing != SYNCED) record_file_state('N', &file, data_name(path));
  int64_t values[] = {file_id(&file), file.st_size, modified_ns(&file)};
  append_journal_line('S', number, values, 3, NULL, NULL);
  // The server may have the file open, but the line that marks it as tracked was in the previous
  // journal.
  if (listing == WHILE_RUNNING) record_file_state('O', &file, data_name(path));
}

// Calls `record_listed_file` for all files below a directory. Each entry's name is appended to
// `path` in turn.
static void record_directory(char* path, enum ListingReason listing) {
  int length = strlen(path);
  DIR* dir = opendir(path);
  if (!dir && errno != ENOENT) disk->unrecorded++;
  for (struct dirent* entry; dir && (entry = readdir(dir));) {
    const char* name = entry->d_name;
    struct stat file;
    if (!strcmp(name, ".") || !strcmp(name, "..") || !strcmp(name, PRIVATE_DIR) ||
        !exists_at(dirfd(dir), name, &file))
      continue;
    if (length + snprintf(path + length, PATH_BYTES - length, "/%s", name) >= PATH_BYTES)
      disk->unrecorded++;
    else if (S_ISREG(file.st_mode))
      record_listed_file(path, listing);
    else if (S_ISDIR(file.st_mode) && strcmp(name, "lost+found"))
      record_directory(path, listing);
  }
  if (dir) closedir(dir);
}

// Lists the tracked directories on a device. Unless the power has failed, all names become durable.
static void record_listing(enum ListingReason listing, dev_t device) {
  char path[PATH_BYTES];
  struct stat directory;
  int saved_errno = errno;
  int64_t number = next_sequence_number();
  bool is_listed = false;
  FOR_EACH_DIRECTORY(each) {
    if (device != ALL_DEVICES && exists_at(AT_FDCWD, each, &directory) &&
        directory.st_dev != device)
      continue;
    record_directory(strcpy(path, each), listing);
    is_listed = true;
  }
  if (is_listed && listing != POWERED_OFF) {
    forget_all_appends();
    append_journal_line('B', number, NULL, 0, NULL, NULL);
    remove_preserved_files(number);
  }
  errno = saved_errno;
}

// Records that all files and directory entries on a device are durable in their current state.
void record_all_synced(dev_t device) { record_listing(SYNCED, device); }

// Records the stores to all mapped files, including unlinked files that a power loss may restore.
void record_all_stores(void) {
  char path[PATH_BYTES + 64];
  if (!disk->mapped) return;
  record_listing(POWERED_OFF, ALL_DEVICES);
  FOR_EACH_DIRECTORY(each) {
    snprintf(path, sizeof path, "%.*s/" KEPT_DIR, PATH_BYTES, each);
    record_directory(path, POWERED_OFF);
  }
}

// Starts a journal, treating all existing files as durable. If a journal already exists, it is
// replaced only with `restart`.
void begin_journal(bool restart) {
  int fd = open_private_file("journal", O_WRONLY | O_CREAT | (restart ? O_TRUNC : O_EXCL));
  if (fd < 0) return;
  close(fd);
  disk->unrecorded = 0;
  remove_preserved_files(INT64_MAX);  // an earlier run may have used a declared directory
  if (!restart) disk->saved_bytes = 0;
  // A program whose I/O bypassed this library may do so again before it calls `listen`, where the
  // detection starts. So earlier bypasses carry over to the new journal.
  int64_t bypassed = atomic_exchange(&disk->bypassed, 0);
  for (int kind = 0; kind < BYPASS_KINDS; kind++)
    if (bypassed & 1 << kind) record_bypass(kind);
  record_listing(restart ? WHILE_RUNNING : AT_BOOT, ALL_DEVICES);
}

// Hard-links a data file that is about to be unlinked or replaced, so that it can be restored. Each
// tracked directory has its own links, because a link cannot cross file systems.
void preserve_file(const char* path, int64_t number) {
  char name[64];
  int dir = raw_syscall(SYS_openat, AT_FDCWD, directory_of(path), O_PATH | O_CLOEXEC);
  raw_syscall(SYS_mkdirat, dir, PRIVATE_DIR, 0700);
  raw_syscall(SYS_mkdirat, dir, KEPT_DIR, 0700);
  snprintf(name, sizeof name, KEPT_DIR "/%ld", (long)number);
  if (raw_syscall(SYS_linkat, AT_FDCWD, path, dir, name, 0) != 0 && errno != ENOENT)
    disk->unrecorded++;
  close(dir);
}

// Removes the backup hard links that `preserve_file` made for sequence numbers below `before`, once
// the unlinking or replacement of those files is durable.
void remove_preserved_files(int64_t before) {
  char path[PATH_BYTES + 64];
  FOR_EACH_DIRECTORY(each) {
    snprintf(path, sizeof path, "%.*s/" KEPT_DIR, PATH_BYTES, each);
    DIR* dir = opendir(path);
    for (struct dirent* entry; dir && (entry = readdir(dir));)
      if (parse_int(entry->d_name) < before)
        raw_syscall(SYS_unlinkat, dirfd(dir), entry->d_name, 0);
    if (dir) closedir(dir);
  }
}
