// Opens the state of a data directory. The library and the supervisor share this file.
#include "machine.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

struct DiskState* disk;
char data_directory[PATH_BYTES];

// Prints an error, and exits the process with status 97.
_Noreturn void exit_with_error(const char* what, const char* name) {
  dprintf(2, "the fault injector of harness can't %s %s: %s\n", what, name, strerror(errno));
  _exit(97);
}

// Opens a file in the library's own subdirectory of the data directory.
int open_private_file(const char* name, int flags) {
  char path[PATH_BYTES + 64];
  snprintf(path, sizeof path, "%s/" PRIVATE_DIR "/%s", data_directory, name);
  return raw_syscall(SYS_openat, AT_FDCWD, path, flags | O_CLOEXEC, 0600);
}

// Maps the file `fd` as one shared page, and closes `fd`. `name` is for error messages.
void* map_page(int fd, const char* name) {
  if (fd < 0 || raw_syscall(SYS_ftruncate, fd, 4096L) != 0) exit_with_error("make", name);
  void* page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (page == MAP_FAILED) exit_with_error("map", name);
  close(fd);
  return page;
}

int64_t parse_int(const char* text) {
  bool negative = *text == '-';
  int64_t found = 0;
  for (text += negative; *text >= '0' && *text <= '9'; text++) found = 10 * found + *text - '0';
  return negative ? -found : found;
}

// Sets `data_directory` and `disk`, or exits.
void open_disk(const char* data_dir) {
  if (!realpath(data_dir, data_directory)) exit_with_error("find", data_dir);
  char private_dir[PATH_BYTES + 64];
  snprintf(private_dir, sizeof private_dir, "%s/" PRIVATE_DIR, data_directory);
  mkdir(private_dir, 0700);
  disk = map_page(open_private_file("disk", O_RDWR | O_CREAT), private_dir);
}
