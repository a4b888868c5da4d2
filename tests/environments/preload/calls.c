// Modifies the data directory with the calls that the arguments name, in order. See test_calls.py.
// The directory starts with the files "a" and "b". Each step must succeed.
#define _GNU_SOURCE
#include <aio.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

// Make a system call with the machine instruction, which bypasses the wrappers of libc.
static long instruction(long call, long a, long b, long c, long d) {
#ifdef __x86_64__
  register long r10 __asm__("r10") = d;
  __asm__ volatile("syscall"
                   : "+a"(call)
                   : "D"(a), "S"(b), "d"(c), "r"(r10)
                   : "rcx", "r11", "memory");
  return call;
#else
  register long x8 __asm__("x8") = call, x0 __asm__("x0") = a, x1 __asm__("x1") = b;
  register long x2 __asm__("x2") = c, x3 __asm__("x3") = d;
  __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3) : "memory");
  return x0;
#endif
}

// Return the read end of a pipe that holds "XY", or -1.
static int piped(void) {
  int ends[2];
  return pipe(ends) || write(ends[1], "XY", 2) != 2 ? -1 : ends[0];
}

// Make a raw system call on `fd` in a child process. Returns 0 on success, or -1.
static int in_child(long call, int fd) {
  int status;
  if (!fork()) _exit(instruction(call, fd, 0, 0, 0) < 0);
  return wait(&status) < 0 || status ? -1 : 0;
}

// Wait for an asynchronous I/O request, and return its result.
static int finished(struct aiocb* request) {
  while (aio_error(request)) usleep(1000);
  return aio_return(request);
}

// Put a request into a new io_uring and enter the ring. If the kernel refuses to create a ring,
// print that and succeed.
static int enter_ring(int opcode) {
  int parameters[30] = {0}, ring = syscall(425, 1, parameters);
  if (ring < 0) return puts("no io_uring");
  *(char*)mmap(NULL, 64, PROT_WRITE, MAP_SHARED, ring, 0x10000000) = opcode;
  return syscall(426, ring, 0, 0, 0, 0, 0);
}

// Make seccomp(2) fail with ENOSYS in this process, as on a kernel without it.
static int forbid_seccomp(void) {
  struct {
    unsigned short code, jumps;
    unsigned value;
  } code[] = {{0x20, 0, 0}, {0x15, 0x100, SYS_seccomp}, {6, 0, 0x50000 | 38}, {6, 0, 0x7fff0000}};
  long program[] = {4, (long)code};
  return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) | prctl(PR_SET_SECCOMP, 2, program);
}

static int overwrite(char* mapped) { return mapped == MAP_FAILED ? -1 : (*mapped = 'X'); }

#define STEP(name, call)   \
  if (!strcmp(step, name)) \
    result = (call);       \
  else
#define OPENS(name, call) STEP(name, fd = (call))
#define STREAM(name, call) OPENS(name, (file = (call)) ? fileno(file) : -1)
#define PRINTS(name, call) STEP(name, (long)(call) < 0 ? -1 : fflush(file))
#define CWD AT_FDCWD

int main(int argc, char** argv) {
  // Volatile flags are not compile-time constants, so a fortified build calls __open_2.
  volatile int rdwr = O_RDWR, synchronous = O_RDWR | O_DSYNC;
  const char* volatile text = "XY";
  struct iovec part = {"XY", 2};
  struct aiocb request = {0};
  char name[] = "tXXXXXX", suffixed[] = "tXXXXXX.s", link_name[40];
  FILE* file = NULL;
  char* mapped = NULL;
  fpos_t start;
  int fd = 9;  // This descriptor stays open when the argument "exec" re-executes the program.
  for (int i = 1; i < argc; i++) {
    const char* step = argv[i];
    long result;
    request.aio_fildes = fd;
    snprintf(link_name, sizeof link_name, "/proc/self/fd/%d", fd);
    OPENS("open", open("a", O_RDWR))
    OPENS("open-fortified", open("a", rdwr))
    OPENS("openat-fortified", openat(CWD, "a", rdwr))
    OPENS("open-append", open("a", O_WRONLY | O_APPEND))
    OPENS("open-dsync", open("a", synchronous))
    OPENS("creat", creat("a", 0600))
    OPENS("syscall-openat", syscall(SYS_openat, CWD, "a", O_RDWR))
    OPENS("syscall-openat2", syscall(437, CWD, "a", (long[3]){O_RDWR}, 24))
    OPENS("mkstemp", mkstemp(name))
    OPENS("mkostemp", mkostemp(name, O_CLOEXEC))
    OPENS("mkstemps", mkstemps(suffixed, 2))
    OPENS("mkostemps", mkostemps(suffixed, 2, O_CLOEXEC))
    OPENS("tmpfile", open(".", O_TMPFILE | O_RDWR, 0600))
    OPENS("dup", dup(fd))
    OPENS("dup2", dup2(fd, 40))
    OPENS("dup3", dup3(fd, fd == 41 ? 42 : 41, O_CLOEXEC))
    OPENS("dupfd", fcntl(fd, F_DUPFD, 50))
    OPENS("dupfd-cloexec", fcntl(fd, F_DUPFD_CLOEXEC, 60))
    OPENS("syscall-dup", syscall(SYS_dup, fd))
    STEP("exec", (dup2(fd, 9), argv[i] = argv[0], execv(argv[0], argv + i)))
    STEP("clear-append", fcntl(fd, F_SETFL, 0))
    STEP("write", write(fd, "XY", 2))
    STEP("writev", writev(fd, &part, 1))
    STEP("pwrite", pwrite(fd, "XY", 2, 0))
    STEP("pwritev", pwritev(fd, &part, 1, 0))
    STEP("dprintf", dprintf(fd, "%.2s", text))
    STEP("sendfile", sendfile(fd, open("b", O_RDONLY), NULL, 1 << 30))
    STEP("copy_file_range", copy_file_range(open("b", O_RDONLY), NULL, fd, NULL, 2, 0))
    STEP("splice", splice(piped(), NULL, fd, NULL, 2, 0))
    STEP("ftruncate", ftruncate(fd, 1))
    STEP("fallocate", fallocate(fd, 0, 0, 100))
    STEP("posix_fallocate", -posix_fallocate(fd, 0, 100))
    STEP("punch", fallocate(fd, 3, 0, 2))
    STEP("syscall-write", syscall(SYS_write, fd, "XY", 2))
    STEP("syscall-pwrite", syscall(SYS_pwrite64, fd, "XY", 2, 0))
    STEP("syscall-pwritev2", syscall(SYS_pwritev2, fd, &part, 1, 0, 0, 0))
    STEP("syscall-ftruncate", syscall(SYS_ftruncate, fd, 1))
    STREAM("fopen", fopen("a", "r+"))
    STREAM("fopen-anew", fopen("a", "w"))
    STREAM("freopen", freopen("a", "r+", stdin))
    STREAM("fdopen", fdopen(fd, "r+"))
    STEP("fgetpos", fgetpos(file, &start))
    STEP("fsetpos", fsetpos(file, &start))
    STEP("fseek", fseek(file, 0, SEEK_SET))
    STEP("rewind", (rewind(file), 0))
    PRINTS("fwrite", fwrite("XY", 1, 2, file))
    PRINTS("fputs", fputs(text, file))
    PRINTS("fputc", fputc('X', file))
    PRINTS("fprintf", fprintf(file, "%d", argc))
    STEP("rename-temporary", rename(name[1] == 'X' && name[2] == 'X' ? suffixed : name, "a"))
    STEP("link-temporary", linkat(CWD, link_name, CWD, "c", AT_SYMLINK_FOLLOW))
    STEP("link", link("a", "c"))
    STEP("remove", remove("a"))
    STEP("move-out", rename("a", "../moved"))
    STEP("syscall-unlink", syscall(SYS_unlinkat, CWD, "a", 0))
    STEP("syscall-rename", syscall(SYS_renameat2, CWD, "b", CWD, "a", 0))
    STEP("syscall-exchange", syscall(SYS_renameat2, CWD, "b", CWD, "a", 2))
    STEP("refused-rename", -1 - syscall(SYS_renameat2, CWD, "b", CWD, "a", 1))
    STEP("fsync", fsync(fd))
    STEP("syscall-fdatasync", syscall(SYS_fdatasync, fd))
    STEP("syscall-syncfs", syscall(SYS_syncfs, fd))
    STEP("sync-folder", fsync(open(".", O_RDONLY)))
    STEP("forbid-seccomp", forbid_seccomp())
    STEP("listen", listen(socket(AF_UNIX, SOCK_STREAM, 0), 1) * 0)
    STEP("raw-fsync", instruction(SYS_fsync, fd, 0, 0, 0))
    STEP("raw-fdatasync", instruction(SYS_fdatasync, fd, 0, 0, 0))
    STEP("raw-fsync-in-child", in_child(SYS_fsync, fd))
    STEP("raw-fsync-elsewhere", instruction(SYS_fsync, open("..", O_RDONLY), 0, 0, 0))
    OPENS("raw-open", instruction(SYS_openat, CWD, (long)"a", O_WRONLY | O_APPEND, 0))
    OPENS("raw-open-dsync", instruction(SYS_openat, CWD, (long)"a", synchronous | O_APPEND, 0))
    OPENS("raw-create", instruction(SYS_openat, CWD, (long)"c", O_WRONLY | O_CREAT, 0600))
    STEP("raw-write", instruction(SYS_write, fd, (long)"XY", 2, 0))
    STEP("raw-pwrite", instruction(SYS_pwrite64, fd, (long)"XY", 2, 0))
    STEP("raw-ftruncate", instruction(SYS_ftruncate, fd, 1, 0, 0))
    STEP("raw-unlink", instruction(SYS_unlinkat, CWD, (long)"a", 0, 0))
    STEP("raw-rename", instruction(SYS_renameat, CWD, (long)"b", CWD, (long)"a"))
    STEP("mmap", overwrite(mmap(NULL, 2, PROT_WRITE, MAP_SHARED, fd, 0)))
    STEP("mmap-read-only", (long)(mapped = mmap(NULL, 2, PROT_READ, MAP_SHARED, fd, 0)))
    STEP("mprotect", mprotect(mapped, 2, PROT_WRITE) ? -1 : overwrite(mapped))
    STEP("ring-epoll_ctl", enter_ring(29))
    STEP("ring-fsync", enter_ring(3))
    STEP("raw-ring", instruction(425, 1, (long)(int[30]){0}, 0, 0))
    STEP("aio_fsync", aio_fsync(O_SYNC, &request) ? -1 : finished(&request))
    result = -1;
    if (result < 0) return perror(step), 1;
  }
  return 0;
}
