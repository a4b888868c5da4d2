#include "descriptors.h"

#include <limits.h>
#include <poll.h>
#include <stdarg.h>
#include <sys/socket.h>

#include "../preload/simulator.h"
#include "scheduler.h"
#include "sockets.h"

struct Descriptor descriptors[MAX_DESCRIPTORS];
int descriptor_count;

struct Descriptor* track_descriptor(int fd) {
  if (fd < 0) escape("cannot open a descriptor (error %d); raise `ulimit -n`", errno);
  if (fd >= MAX_DESCRIPTORS) escape("has more than %d descriptors", MAX_DESCRIPTORS);
  if (fd >= descriptor_count) descriptor_count = fd + 1;
  return &descriptors[fd];
}

static bool is_tracked(int fd) { return fd >= 0 && fd < descriptor_count; }
static bool is_pipe(int fd) { return is_tracked(fd) && descriptors[fd].is_pipe; }
struct Socket* socket_at(int fd) { return is_tracked(fd) ? descriptors[fd].socket : NULL; }

// A real eventfd reserves the number, and stores the flags that `fcntl` sets.
int open_descriptor(struct Socket* socket, int flags) {
  int fd = raw_syscall(SYS_eventfd2, 0, flags & (SOCK_NONBLOCK | SOCK_CLOEXEC));
  track_descriptor(fd)->socket = socket;
  socket->references++;
  return fd;
}

int ready_events(int fd, int wanted) {
  if (socket_at(fd)) return socket_events(socket_at(fd), wanted);
  struct pollfd real = {.fd = fd, .events = wanted};
  raw_syscall(SYS_poll, &real, 1, 0);
  return real.revents;
}

bool await_ready(int fd, int event) {
  enter_kernel();
  if (ready_events(fd, event)) return true;
  if (raw_syscall(SYS_fcntl, fd, F_GETFL) & O_NONBLOCK) return false;
  int64_t timeout_ns = 0;
  struct Socket* socket = socket_at(fd);
  if (socket) timeout_ns = event == POLLIN ? socket->receive_timeout_ns : socket->send_timeout_ns;
  struct Wait wait = begin_wait(timeout_ns ? timeout_ns : -1);
  while (!ready_events(fd, event)) {
    if (!keep_waiting(&wait)) return false;
  }
  return true;
}

void share_sockets_with_child(void) {
  for (int fd = 0; fd < descriptor_count; fd++) {
    if (descriptors[fd].socket) descriptors[fd].socket->references++;
  }
}

INTERCEPT(int, close, int fd) {
  if (fd == DRIVER_FD) escape("closed its standard input, as a daemon does");
  if (socket_at(fd)) release_socket(socket_at(fd));
  if (is_tracked(fd)) descriptors[fd] = (struct Descriptor){0};
  LOAD_ORIGINAL(close);
  return real(fd);
}

void close_all_sockets(void) {
  for (int fd = 0; fd < descriptor_count; fd++) {
    if (descriptors[fd].socket) our_close(fd);
  }
}

// The copy of a simulated socket would be only the eventfd that reserves its number.
static void refuse_to_duplicate(int fd) {
  if (socket_at(fd) || is_pipe(fd)) escape("duplicated a socket or a pipe, which is not simulated");
}

INTERCEPT(int, dup, int fd) {
  refuse_to_duplicate(fd);
  LOAD_ORIGINAL(dup);
  return real(fd);
}

INTERCEPT(int, dup2, int fd, int copy) {
  refuse_to_duplicate(fd);
  LOAD_ORIGINAL(dup2);
  return real(fd, copy);
}

INTERCEPT(int, dup3, int fd, int copy, int flags) {
  refuse_to_duplicate(fd);
  LOAD_ORIGINAL(dup3);
  return real(fd, copy, flags);
}

INTERCEPT(int, fcntl, int fd, int command, ...) {
  if (command == F_DUPFD || command == F_DUPFD_CLOEXEC) refuse_to_duplicate(fd);
  va_list arguments;
  va_start(arguments, command);
  void* argument = va_arg(arguments, void*);
  va_end(arguments);
  LOAD_ORIGINAL(fcntl);
  return real(fd, command, argument);
}
INTERCEPT_ALIAS(fcntl64, fcntl);

INTERCEPT(int, pipe2, int ends[2], int flags) {
  if (harness_should_fail && harness_should_fail(PIPES)) return -1;
  if (raw_syscall(SYS_pipe2, ends, flags) == -1) ends[0] = -1;
  track_descriptor(ends[0])->is_pipe = true;
  track_descriptor(ends[1])->is_pipe = true;
  return 0;
}

INTERCEPT(int, pipe, int ends[2]) { return our_pipe2(ends, 0); }

INTERCEPT(int, eventfd, unsigned initial_count, int flags) {
  int fd = raw_syscall(SYS_eventfd2, initial_count, flags);
  track_descriptor(fd)->is_pipe = true;
  return fd;
}

INTERCEPT(ssize_t, read, int fd, void* destination, size_t size) {
  if (fd == DRIVER_FD) return 0;
  if ((socket_at(fd) || is_pipe(fd)) && !await_ready(fd, POLLIN)) return fail_with(EAGAIN);
  if (socket_at(fd)) return read_socket(socket_at(fd), destination, size);
  LOAD_ORIGINAL(read);
  return real(fd, destination, size);
}

INTERCEPT(ssize_t, __read_chk, int fd, void* destination, size_t size, size_t capacity) {
  return our_read(fd, destination, smaller(size, capacity));
}

INTERCEPT(ssize_t, writev, int fd, const struct iovec* parts, int count) {
  if (is_pipe(fd)) escape("called writev on a pipe, which is not simulated");
  if (!socket_at(fd)) {
    LOAD_ORIGINAL(writev);
    return real(fd, parts, count);
  }
  if (!await_ready(fd, POLLOUT)) return fail_with(EAGAIN);
  return write_socket(socket_at(fd), parts, count);
}

// Writes in pieces that fit whenever the pipe is writable. A larger write could block in the real
// kernel, while the reader waits for the baton.
static ssize_t write_pipe(int fd, const char* bytes, size_t size) {
  size_t done = 0;
  while (done < size) {
    if (!await_ready(fd, POLLOUT)) return done ? (ssize_t)done : fail_with(EAGAIN);
    ssize_t count = raw_syscall(SYS_write, fd, bytes + done, smaller(size - done, PIPE_BUF));
    if (count == -1) return done ? (ssize_t)done : -1;
    done += count;
  }
  return done;
}

INTERCEPT(ssize_t, write, int fd, const void* bytes, size_t size) {
  if (socket_at(fd)) return our_writev(fd, &(struct iovec){(void*)bytes, size}, 1);
  if (is_pipe(fd)) return write_pipe(fd, bytes, size);
  LOAD_ORIGINAL(write);
  return real(fd, bytes, size);
}

INTERCEPT(ssize_t, recv, int fd, void* destination, size_t size, int flags) {
  if (flags) escape("called recv with the flags %#x, which are not simulated", flags);
  return our_read(fd, destination, size);
}

INTERCEPT(ssize_t, send, int fd, const void* bytes, size_t size, int flags) {
  if (flags & ~MSG_NOSIGNAL)
    escape("called send with the flags %#x, which are not simulated", flags);
  return our_write(fd, bytes, size);
}
