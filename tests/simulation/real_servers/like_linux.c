// Prints the results of calls on sockets, of polls and of signals, which must be the same on Linux
// and in the simulator. Its arguments are its own IP address and a free port. It must be paused and
// resumed after it has printed "waiting".
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/wait.h>
#include <unistd.h>

#define SHOW(call) show(#call, (call))
enum { PATIENCE_MS = 60000 };

static struct sockaddr_in address = {.sin_family = AF_INET};
static volatile sig_atomic_t signals;
static char buffer[16];

static void show(const char* call, long result) {
  printf("%s = %ld%s%s\n", call, result, result < 0 ? ", " : "", result < 0 ? strerror(errno) : "");
}

static int events_of(int fd, int wanted, int timeout_ms) {
  struct pollfd polled = {fd, wanted, 0};
  poll(&polled, 1, timeout_ms);
  return polled.revents & wanted;
}

static int pending_error(int fd) {
  int error = 0;
  socklen_t size = sizeof error;
  getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &size);
  return error;
}

static int start_connecting(void) {
  int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
  SHOW(connect(fd, (struct sockaddr*)&address, sizeof address));
  SHOW(events_of(fd, POLLOUT, PATIENCE_MS));
  SHOW(pending_error(fd));
  return fd;
}

static int accept_one(int listener) {
  SHOW(events_of(listener, POLLIN, PATIENCE_MS));
  int fd = accept(listener, NULL, NULL);
  fcntl(fd, F_SETFL, O_NONBLOCK);
  return fd;
}

static void use_sockets(int epoll_fd) {
  close(start_connecting());  // nothing listens yet
  int listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
  SHOW(bind(listener, (struct sockaddr*)&address, sizeof address));
  SHOW(listen(listener, 8));
  SHOW(accept(listener, NULL, NULL));

  int client = start_connecting(), server = accept_one(listener);
  struct epoll_event event = {.events = EPOLLIN};
  SHOW(epoll_ctl(epoll_fd, EPOLL_CTL_MOD, server, &event));
  SHOW(epoll_ctl(epoll_fd, EPOLL_CTL_ADD, server, &event));
  SHOW(epoll_ctl(epoll_fd, EPOLL_CTL_ADD, server, &event));
  SHOW(epoll_wait(epoll_fd, &event, 1, 10));
  SHOW(read(server, buffer, sizeof buffer));
  SHOW(write(client, "hello", 5));
  SHOW(epoll_wait(epoll_fd, &event, 1, PATIENCE_MS));
  SHOW(read(server, buffer, 2));
  SHOW(epoll_wait(epoll_fd, &event, 1, 0));  // level-triggered
  SHOW(read(server, buffer, sizeof buffer));
  SHOW(close(client));
  SHOW(epoll_wait(epoll_fd, &event, 1, PATIENCE_MS));
  SHOW(read(server, buffer, sizeof buffer));
  SHOW(close(server));
  SHOW(epoll_wait(epoll_fd, &event, 1, 0));

  // Closing a socket with unread data resets the connection.
  client = start_connecting(), server = accept_one(listener);
  SHOW(write(client, "unread", 6));
  SHOW(events_of(server, POLLIN, PATIENCE_MS));
  SHOW(close(server));
  SHOW(events_of(client, POLLIN, PATIENCE_MS));
  SHOW(read(client, buffer, sizeof buffer));
  SHOW(write(client, "late", 4));
}

static void count_signal(int number) { signals += number == SIGUSR1; }

static void use_signals(void) {
  sigaction(SIGUSR1, &(struct sigaction){.sa_handler = count_signal}, NULL);
  SHOW(kill(getpid(), SIGUSR1));
  SHOW(signals);
  int status;
  pid_t child = fork();
  if (child == 0)
    for (;;) sleep(1);
  SHOW(waitpid(child, &status, WNOHANG));
  SHOW(kill(child, SIGTERM));
  SHOW(waitpid(child, &status, 0) == child);
  SHOW(WTERMSIG(status));
  SHOW(waitpid(child, &status, 0));
}

int main(int count, char** arguments) {
  if (count != 3) return 2;
  setvbuf(stdout, NULL, _IONBF, 0);
  sigaction(SIGPIPE, &(struct sigaction){.sa_handler = SIG_IGN}, NULL);
  inet_pton(AF_INET, arguments[1], &address.sin_addr);
  address.sin_port = htons(atoi(arguments[2]));
  int epoll_fd = epoll_create(1);
  use_sockets(epoll_fd);
  use_signals();
  puts("waiting");
  SHOW(epoll_wait(epoll_fd, &(struct epoll_event){0}, 1, PATIENCE_MS));
}
