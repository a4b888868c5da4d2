// probe FILE IP PORT: executes each socket command that is appended to FILE, and prints one line
// with its result. IP and PORT are the address to listen on, or to connect to.
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { MS = 1000, MAX_ATTEMPTS = 64 };

static struct sockaddr_in address = {.sin_family = AF_INET};
static int listener = -1, connection = -1;
static char buffer[1 << 20];

static long now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static int set_option(int fd, int level, int name, int value) {
  return setsockopt(fd, level, name, &value, sizeof value);
}

static int is_ready(short event, int timeout_ms) {
  return poll(&(struct pollfd){connection, event}, 1, timeout_ms) > 0;
}

static void print_outcome(int has_failed, const char* success) {
  puts(has_failed ? strerrorname_np(errno) : success);
}

static void start_listening(int backlog) {
  listener = socket(AF_INET, SOCK_STREAM, 0);
  set_option(listener, SOL_SOCKET, SO_REUSEADDR, 1);
  print_outcome(bind(listener, (void*)&address, sizeof address) || listen(listener, backlog), "ok");
}

static void accept_connection(void) {
  connection = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
  print_outcome(set_option(connection, IPPROTO_TCP, TCP_NODELAY, 1), "ok");
}

static int begin_connecting(void) {
  connection = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
  set_option(connection, IPPROTO_TCP, TCP_NODELAY, 1);
  return connect(connection, (void*)&address, sizeof address) && errno != EINPROGRESS ? errno : 0;
}

static void connect_once(int timeout_ms) {
  int error = begin_connecting();
  if (!error && !is_ready(POLLOUT, timeout_ms)) return (void)puts("hangs");
  if (!error) getsockopt(connection, SOL_SOCKET, SO_ERROR, &error, &(socklen_t){sizeof error});
  puts(error ? strerrorname_np(error) : "connected");
}

static void connect_many(int count) {
  struct pollfd attempts[MAX_ATTEMPTS];
  for (int i = 0; i < count; i++) {
    begin_connecting();
    attempts[i] = (struct pollfd){connection, POLLOUT};
  }
  usleep(500 * MS);
  printf("%d connected\n", poll(attempts, count, 0));
}

static void enable_keepalive(int idle_s) {
  print_outcome(set_option(connection, SOL_SOCKET, SO_KEEPALIVE, 1) ||
                    set_option(connection, IPPROTO_TCP, TCP_KEEPIDLE, idle_s) ||
                    set_option(connection, IPPROTO_TCP, TCP_KEEPINTVL, 1) ||
                    set_option(connection, IPPROTO_TCP, TCP_KEEPCNT, 2),
                "accepted");
}

// Makes `count` writes, each of which leaves as a segment of its own.
static void write_burst(int count, int size) {
  int written = 0;
  for (int i = 0; i < count; i++) {
    written += write(connection, buffer, size) == size;
    usleep(2 * MS);
  }
  printf("%d writes accepted\n", written);
}

static void fill_buffers(void) {
  long total = 0;
  while (is_ready(POLLOUT, 500)) {
    ssize_t written = write(connection, buffer, 10000);
    if (written < 0 && errno != EAGAIN) return print_outcome(1, NULL);
    if (written > 0) total += written;
  }
  printf("%ld kB accepted\n", total / 1000);
}

// Reads until the stream ends, or has been silent for `silence_ms`.
static void read_all(int silence_ms) {
  long total = 0;
  const char* state = "open";
  while (is_ready(POLLIN, silence_ms)) {
    ssize_t got = read(connection, buffer, sizeof buffer);
    if (got <= 0) {
      state = got == 0 ? "EOF" : strerrorname_np(errno);
      break;
    }
    total += got;
  }
  if (total) printf("%ld bytes and ", total);
  puts(state);
}

static void wait_until_readable(int timeout_ms) {
  long began_ms = now_ms();
  if (!is_ready(POLLIN, timeout_ms)) return (void)puts("silent");
  printf("silent for %ld ms\n", now_ms() - began_ms);
}

static void look_up_name(void) {
  struct addrinfo* found;
  puts(getaddrinfo("localhost", "1", NULL, &found) ? "not found" : "found");
}

static void execute(const char* line) {
  char name[32];
  int first = 0, second = 0;
  sscanf(line, "%31s %d %d", name, &first, &second);
#define COMMAND(text, call) \
  if (!strcmp(name, text)) return call
  COMMAND("listen", start_listening(first));
  COMMAND("accept", accept_connection());
  COMMAND("connect", connect_once(first));
  COMMAND("connect-many", connect_many(first));
  COMMAND("keepalive", enable_keepalive(first));
  COMMAND("write", print_outcome(write(connection, buffer, first) < 0, "write accepted"));
  COMMAND("burst", write_burst(first, second));
  COMMAND("fill", fill_buffers());
  COMMAND("read", read_all(first));
  COMMAND("poll", wait_until_readable(first));
  COMMAND("close", print_outcome(close(connection), "ok"));
  COMMAND("look-up", look_up_name());
  printf("unknown command %s\n", name);
}

int main(int count, char** arguments) {
  signal(SIGPIPE, SIG_IGN);
  setvbuf(stdout, NULL, _IOLBF, 0);
  inet_pton(AF_INET, arguments[2], &address.sin_addr);
  address.sin_port = htons(atoi(arguments[3]));
  int commands = open(arguments[1], O_RDONLY);
  for (;;) {
    // The test appends the next command only after this one has printed its result.
    char line[128] = {0};
    if (read(commands, line, sizeof line - 1) > 0)
      execute(line);
    else
      usleep(5 * MS);
  }
}
