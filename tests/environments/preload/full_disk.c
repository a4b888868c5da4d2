// Writes to files on a full disk in every way, and prints what each call did.
//
// `full_disk prepare` creates the files while there is space, and `full_disk` writes to them. Each
// line has the way, the results of two calls, and the file's size, position and checksum.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { BLOCK = 4096, SIZE = BLOCK + 4000, LENGTH = 150 };  // 96 bytes fit into the last block

// clang-format off
static const char* const WAYS[] = {
    "write", "append", "dsync", "fits", "overwrite", "overlap", "empty", "beyond", "pwrite",
    "writev", "pwritev", "pwritev2", "syscall-write", "syscall-writev", "sendfile",
    "copy_file_range", "splice", "fallocate", "fallocate-fits", "dprintf", "fwrite", "fwrite-fits",
    "fwrite-append", "fwrite-unbuffered", "fwrite-large", "fputs", "fputc", "fprintf", "fclose",
    "hole", "freed"};
// clang-format on

static char text[5 * BLOCK];
static const char* way;
#define IS(name) (strcmp(way, name) == 0)

static long write_stream(FILE* file) {
  if (IS("fwrite-large")) return fwrite(text, 1, sizeof text, file) < sizeof text ? -1 : 0;
  if (IS("fwrite-unbuffered")) return fwrite(text, 1, LENGTH, file);
  if (IS("fputs"))
    fputs(text + sizeof text - LENGTH, file);
  else if (IS("fputc"))
    for (int i = 0; i < LENGTH; i++) fputc(text[i], file);
  else if (IS("fprintf"))
    fprintf(file, "%.*s", LENGTH, text);
  else
    fwrite(text, 1, IS("fwrite-fits") ? 48 : LENGTH, file);
  if (ferror(file)) return -2;  // the buffer has room, so only the flush may fail
  return IS("fclose") ? fclose(file) : fflush(file);
}

static long write_descriptor(int fd, off_t end) {
  struct iovec parts[] = {{text, 50}, {text, 0}, {text + 60, 70}, {text + 7, 30}};
  int source = open("source", O_RDONLY), ends[2];
  if (IS("fits")) return write(fd, text, 48);
  if (IS("overwrite") || IS("hole")) return pwrite(fd, text, LENGTH, 10);
  if (IS("overlap")) return pwrite(fd, text, sizeof text, 10);
  if (IS("beyond")) return pwrite(fd, text, LENGTH, 3 * BLOCK);
  if (IS("pwrite")) return pwrite(fd, text, LENGTH, end);
  if (IS("writev")) return writev(fd, parts, 4);
  if (IS("pwritev")) return pwritev(fd, parts, 4, end);
  if (IS("pwritev2")) return syscall(SYS_pwritev2, fd, parts, 4L, -1L, 0L, 0L);
  if (IS("syscall-write")) return syscall(SYS_write, fd, text, (long)LENGTH);
  if (IS("syscall-writev")) return syscall(SYS_writev, fd, parts, 4L);
  if (IS("sendfile")) return sendfile(fd, source, NULL, LENGTH);
  if (IS("copy_file_range")) return copy_file_range(source, NULL, fd, NULL, LENGTH, 0);
  if (IS("splice") && pipe(ends) == 0 && write(ends[1], text, LENGTH) == LENGTH)
    return splice(ends[0], NULL, fd, NULL, LENGTH, 0);
  if (IS("fallocate")) return fallocate(fd, 0, end, LENGTH);
  if (IS("fallocate-fits")) return fallocate(fd, 0, end, 48);
  if (IS("dprintf")) return dprintf(fd, "%.*s", LENGTH, text);
  if (IS("freed")) unlink("spare");
  return write(fd, text, LENGTH);
}

static void try_way(void) {
  int fd = open(way, O_RDWR | (strstr(way, "append") ? O_APPEND : IS("dsync") ? O_DSYNC : 0));
  lseek(fd, 0, SEEK_END);
  printf("%s", way);
  for (int i = 0; i < 2; i++) {
    struct stat now;
    fstat(fd, &now);
    FILE* file = NULL;
    if (strstr(way, "fwrite") || strstr(way, "fput") || IS("fprintf") || IS("fclose"))
      file = fdopen(dup(fd), "w");
    if (IS("fwrite-unbuffered")) setvbuf(file, NULL, _IONBF, 0);
    errno = 0;
    long result = file ? write_stream(file) : write_descriptor(fd, now.st_size);
    printf(" %ld%s", result, result < 0 && errno == ENOSPC ? ":ENOSPC" : "");
  }
  static char contents[sizeof text];
  long size = pread(fd, contents, sizeof contents, 0);
  unsigned sum = 0;
  for (long i = 0; i < size; i++) sum = 31 * sum + contents[i];
  printf(" size=%ld position=%ld sum=%x\n", size, (long)lseek(fd, 0, SEEK_CUR), sum);
}

static int create(const char* name) {
  int fd = open(name, O_WRONLY | O_CREAT, 0600);
  if (strcmp(name, "hole") == 0) return ftruncate(fd, SIZE);
  return strcmp(name, "empty") != 0 && write(fd, text + 3, SIZE) != SIZE;
}

int main(int argc, char** argv) {
  for (size_t i = 0; i < sizeof text - 1; i++) text[i] = 'a' + i % 23;
  if (argc > 1 && (create("source") || create("spare"))) return 1;
  for (size_t i = 0; i < sizeof WAYS / sizeof *WAYS; i++) {
    way = WAYS[i];
    if (argc == 1)
      try_way();
    else if (create(way))
      return 1;
  }
  return 0;
}
