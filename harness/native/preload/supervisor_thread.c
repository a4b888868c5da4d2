// Inspects and resumes a thread whose system call is suspended.
//
// Everything is read from /proc, because Docker's default profile forbids pidfd_getfd. A failure is
// recorded as a bypass, unless the call's arguments are invalid and the kernel will reject it too.
#include "supervisor_thread.h"

#include <stdio.h>
#include <string.h>

#include "journal.h"
#include "paths.h"

// SECCOMP_IOCTL_NOTIF_ID_VALID, in the original encoding that all kernels accept.
#define IS_SUSPENDED 0x80082102
enum { LINK_BYTES = 64 };

int listener;
bool has_lost_response;

// The descriptors that were opened for the current call, which has at most two files.
static int borrowed[2], borrowed_count;

static bool send_response(struct SeccompResponse response) {
  while (raw_syscall(SYS_ioctl, listener, SEND, &response) != 0) {
    if (errno == EINTR) continue;
    has_lost_response = true;
    return false;
  }
  return true;
}

// Lets a call proceed, or makes it fail with `error`. Returns false if it was interrupted.
bool respond(const Call* call, int error) {
  return send_response(
      (struct SeccompResponse){.id = call->id, .error = -error, .flags = error ? 0 : CONTINUE});
}

// Makes a call return `result` without executing it. Returns false if it was interrupted.
bool respond_with_result(const Call* call, uint64_t result) {
  return send_response((struct SeccompResponse){.id = call->id, .result = result});
}

static bool is_suspended(const Call* call) {
  while (raw_syscall(SYS_ioctl, listener, IS_SUSPENDED, &call->id) != 0)
    if (errno != EINTR) return false;
  return true;
}

// Call when an entry in /proc is inaccessible. ENOENT means an invalid descriptor, unless the whole
// thread is hidden.
static void report_inaccessible(const Call* call) {
  char link[LINK_BYTES];
  bool is_missing = errno == ENOENT;
  snprintf(link, sizeof link, "/proc/%u/fd", call->thread);
  if (!(is_missing && access(link, R_OK) == 0) && is_suspended(call)) record_bypass(UNINSPECTED);
}

// Opens /proc/THREAD/ENTRY, or /proc/THREAD/ENTRY/FD if `fd` is not negative.
static int open_entry(const Call* call, const char* entry, int fd, int flags) {
  char link[LINK_BYTES];
  snprintf(link, sizeof link, fd < 0 ? "/proc/%u/%s" : "/proc/%u/%s/%d", call->thread, entry, fd);
  int opened = open(link, flags);
  if (opened < 0) report_inaccessible(call);
  return opened;
}

// Reads the beginning of an entry in /proc as a string, which is empty after a failure.
static void read_entry(const Call* call, const char* entry, int fd, char* text, size_t capacity) {
  int opened = open_entry(call, entry, fd, O_RDONLY);
  ssize_t length = opened < 0 ? 0 : read(opened, text, capacity - 1);
  text[length < 0 ? 0 : length] = 0;
  if (opened >= 0) close(opened);
}

static int borrow_entry(const Call* call, const char* entry, int fd) {
  int opened = open_entry(call, entry, fd, O_PATH);
  if (opened >= 0) borrowed[borrowed_count++] = opened;
  return opened;
}

void close_borrowed(void) {
  while (borrowed_count) close(borrowed[--borrowed_count]);
}

// Returns an O_PATH descriptor for the thread's `fd`, or -1. It is valid until `close_borrowed`.
int borrow_descriptor(const Call* call, int fd) {
  return fd < 0 ? -1 : borrow_entry(call, "fd", fd);
}

// Like `borrow_descriptor`, but returns -1 for sockets and files outside the data directory.
int borrow_data_descriptor(const Call* call, int fd) {
  char link[LINK_BYTES], path[PATH_BYTES];
  snprintf(link, sizeof link, "/proc/%u/fd/%d", call->thread, fd);
  ssize_t length = readlink(link, path, sizeof path - 1);
  if (length < 0) {
    report_inaccessible(call);
    return -1;
  }
  path[length] = 0;
  return data_name(path) ? borrow_descriptor(call, fd) : -1;
}

// Returns a new descriptor through which the supervisor can write to the thread's `fd`, or -1. With
// `shares_position`, both have one position, which needs pidfd_getfd.
int open_for_writing(const Call* call, int fd, bool shares_position) {
  if (!shares_position) return open_entry(call, "fd", fd, O_WRONLY);
  int process = raw_syscall(PIDFD_OPEN, process_of(call), 0);
  if (process < 0) return -1;
  int copy = raw_syscall(PIDFD_GETFD, process, fd, 0);
  close(process);
  return copy;
}

// Reads the position and the open flags of the thread's `fd`.
bool read_position(const Call* call, int fd, int64_t* position, int* flags) {
  char text[128];
  read_entry(call, "fdinfo", fd, text, sizeof text);
  return sscanf(text, "pos: %ld flags: %o", position, (unsigned*)flags) == 2;
}

// Returns the number of bytes read, which is less than `length` at the end of a mapping.
static size_t read_mapped(const Call* call, uint64_t address, void* to, size_t length) {
  int memory = open_entry(call, "mem", -1, O_RDONLY);
  if (memory < 0) return 0;
  ssize_t count = pread(memory, to, length, address);
  close(memory);
  // A thread that was interrupted may have reused the memory.
  return count > 0 && is_suspended(call) ? count : 0;
}

bool read_memory(const Call* call, uint64_t address, void* to, size_t length) {
  return read_mapped(call, address, to, length) == length;
}

// Reads the path at `address`, which is relative to the thread's descriptor `dir`.
bool read_path(const Call* call, int dir, uint64_t address, struct Path* path) {
  // Absolute paths, and the entry of /proc/THREAD from which the thread resolves them.
  static const struct {
    const char *prefix, *entry;
  } ROOTS[] = {
      {"/proc/self/", "."}, {"/proc/thread-self/", "."}, {"/dev/fd/", "fd"}, {"/", "root"}};
  char* name = path->name;
  if (!memchr(name, 0, read_mapped(call, address, name, PATH_BYTES))) return false;
  if (name[0] == '/') {
    int i = 0;
    while (strncmp(name, ROOTS[i].prefix, strlen(ROOTS[i].prefix))) i++;
    const char* rest = name + strlen(ROOTS[i].prefix);
    rest += strspn(rest, "/");
    memmove(name, rest, strlen(rest) + 1);
    path->dir = borrow_entry(call, ROOTS[i].entry, -1);
  } else {
    path->dir = dir == AT_FDCWD ? borrow_entry(call, "cwd", -1) : borrow_descriptor(call, dir);
  }
  return path->dir >= 0;
}

// Returns the process to which the thread belongs, or 0.
pid_t process_of(const Call* call) {
  static const char FIELD[] = "\nTgid:\t";
  char text[256];
  read_entry(call, "status", -1, text, sizeof text);
  const char* field = strstr(text, FIELD);
  return field ? parse_int(field + strlen(FIELD)) : 0;
}
