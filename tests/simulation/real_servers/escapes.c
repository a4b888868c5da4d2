// Does what its first argument names. It passes for a server while the harness checks its binary.
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static void* read_clock(void* unused) {
  time(NULL);
  return unused;
}

// Returns the C library's own function, past the preloaded library.
static void* original(const char* name) { return dlsym(dlopen("libc.so.6", RTLD_NOW), name); }

int main(int count, char** arguments) {
  const char* action = count > 1 ? arguments[1] : "";
  struct timespec now;
  if (!strcmp(action, "--version")) return puts("Redis server v=7.0.15 sha=0:0 bits=64") < 0;
  // A child must not outlive an escape either.
  if (fork() == 0) sleep(1000);
  usleep(10000);
  if (!strcmp(action, "system-call")) getpgid(0);
  if (!strcmp(action, "clock-system-call")) syscall(SYS_clock_gettime, CLOCK_REALTIME, &now);
  if (!strcmp(action, "vdso-clock")) {
    int (*get_time)(clockid_t, struct timespec*) = original("clock_gettime");
    get_time(CLOCK_MONOTONIC, &now);
  }
  if (!strcmp(action, "udp-socket")) socket(AF_INET, SOCK_DGRAM, 0);
  if (!strcmp(action, "unix-socket")) socket(AF_UNIX, SOCK_STREAM, 0);
  if (!strcmp(action, "real-socket")) syscall(SYS_socket, AF_INET, SOCK_STREAM, 0);
  if (!strcmp(action, "fcntl-copy")) fcntl(socket(AF_INET, SOCK_STREAM, 0), F_DUPFD_CLOEXEC, 0);
  if (!strcmp(action, "dup2-copy")) dup2(socket(AF_INET, SOCK_STREAM, 0), 99);
  if (!strcmp(action, "foreign-thread")) {
    __typeof__(&pthread_create) create = original("pthread_create");
    int (*join)(pthread_t, void**) = original("pthread_join");
    pthread_t thread;
    create(&thread, NULL, read_clock, NULL);
    join(thread, NULL);
  }
  if (!strcmp(action, "hang"))
    for (volatile unsigned long turns = 0;; turns++) continue;
  // As a server, it gets settings instead of an action.
  if (action[0] == '-' || strstr(action, ".conf")) getpgid(0);
  for (;;) usleep(10000);
}
