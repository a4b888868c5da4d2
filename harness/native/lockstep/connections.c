// The calls that create, connect and configure sockets. Only TCP over IPv4 exists.
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/time.h>

#include "descriptors.h"
#include "driver.h"
#include "sockets.h"

// Declares the socket of a descriptor, or returns an error.
#define REQUIRE_SOCKET(name, fd)       \
  enter_kernel();                      \
  struct Socket* name = socket_at(fd); \
  if (!name) return fail_with(ENOTSOCK)

static PackedAddress pack_address(int64_t ip, const struct sockaddr_in* with_port) {
  return ip << PORT_BITS | ntohs(with_port->sin_port);
}

static void unpack_address(PackedAddress packed, void* destination, socklen_t* size) {
  if (!destination) return;
  struct sockaddr_in address = {.sin_family = AF_INET,
                                .sin_port = htons(packed & PORT_MASK),
                                .sin_addr = {htonl(packed >> PORT_BITS)}};
  memcpy(destination, &address, smaller(*size, sizeof address));
  *size = sizeof address;
}

// Simulated machines have no names, and a lookup must not query the real resolver.
INTERCEPT(int, getaddrinfo, const char* host, const char* port, const struct addrinfo* hints,
          struct addrinfo** results) {
  LOAD_ORIGINAL(getaddrinfo);
  struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
  numeric.ai_flags = (numeric.ai_flags & AI_PASSIVE) | AI_NUMERICHOST | AI_NUMERICSERV;
  numeric.ai_socktype = SOCK_STREAM;  // sorting several results would open a real socket
  return real(host, port, &numeric, results);
}

INTERCEPT(int, socket, int domain, int type, int protocol) {
  enter_kernel();
  int flags = type & (SOCK_NONBLOCK | SOCK_CLOEXEC);
  if (domain == AF_INET6) return fail_with(EAFNOSUPPORT);  // as on a machine without IPv6
  if (domain != AF_INET || type - flags != SOCK_STREAM || (protocol && protocol != IPPROTO_TCP))
    escape("opened a socket other than TCP (domain %d, type %d)", domain, type - flags);
  return open_descriptor(create_socket(++kernel->last_socket_id), flags);
}

INTERCEPT(int, bind, int fd, const struct sockaddr_in* address, socklen_t size) {
  (void)size;
  REQUIRE_SOCKET(socket, fd);
  socket->local = pack_address(kernel->ip, address);
  return 0;
}

INTERCEPT(int, listen, int fd, int backlog) {
  (void)backlog;
  REQUIRE_SOCKET(socket, fd);
  socket->state = SOCKET_LISTENING;
  send_message((struct Message){LISTEN, socket->id, .addresses.local = socket->local});
  return 0;
}

INTERCEPT(int, accept4, int fd, void* peer, socklen_t* size, int flags) {
  REQUIRE_SOCKET(listener, fd);
  if (listener->state != SOCKET_LISTENING) return fail_with(EINVAL);
  if (!await_ready(fd, POLLIN)) return fail_with(EAGAIN);
  struct Socket* socket = oldest_unaccepted(listener);
  socket->awaits_accept = false;
  unpack_address(socket->peer, peer, size);
  return open_descriptor(socket, flags);
}

INTERCEPT(int, accept, int fd, void* peer, socklen_t* size) {
  return our_accept4(fd, peer, size, 0);
}

INTERCEPT(int, connect, int fd, const struct sockaddr_in* address, socklen_t size) {
  (void)size;
  REQUIRE_SOCKET(socket, fd);
  // hiredis calls `connect` again to find out whether the first call has completed.
  if (socket->state == SOCKET_CONNECTED) return fail_with(EISCONN);
  if (socket->state == SOCKET_CONNECTING) return fail_with(EALREADY);
  if (socket->error) return fail_with(take_socket_error(socket));
  if (socket->has_ended) return fail_with(ECONNABORTED);
  socket->state = SOCKET_CONNECTING;
  socket->local = kernel->ip << PORT_BITS;
  PackedAddress peer = pack_address(ntohl(address->sin_addr.s_addr), address);
  send_message((struct Message){CONNECT, socket->id, .addresses.peer = peer});
  if (!await_ready(fd, POLLOUT)) return fail_with(EINPROGRESS);
  return socket->error ? fail_with(take_socket_error(socket)) : 0;
}

// Servers use this to end a connection whose descriptor a child has inherited.
INTERCEPT(int, shutdown, int fd, int how) {
  REQUIRE_SOCKET(socket, fd);
  if (how != SHUT_RDWR) escape("shut down one direction of a socket, which is not simulated");
  if (socket->state == SOCKET_UNCONNECTED) return fail_with(ENOTCONN);
  disconnect_socket(socket);
  return 0;
}

INTERCEPT(int, getsockname, int fd, void* address, socklen_t* size) {
  REQUIRE_SOCKET(socket, fd);
  unpack_address(socket->local, address, size);
  return 0;
}

INTERCEPT(int, getpeername, int fd, void* address, socklen_t* size) {
  REQUIRE_SOCKET(socket, fd);
  if (socket->state != SOCKET_CONNECTED) return fail_with(ENOTCONN);
  unpack_address(socket->peer, address, size);
  return 0;
}

INTERCEPT(int, getsockopt, int fd, int level, int name, int* value, socklen_t* size) {
  REQUIRE_SOCKET(socket, fd);
  if (level != SOL_SOCKET || name != SO_ERROR) return fail_with(ENOPROTOOPT);
  *value = take_socket_error(socket);
  *size = sizeof *value;
  return 0;
}

static bool is_keepalive_option(int level, int name) {
  if (level == SOL_SOCKET) return name == SO_KEEPALIVE;
  return level == IPPROTO_TCP &&
         (name == TCP_KEEPIDLE || name == TCP_KEEPINTVL || name == TCP_KEEPCNT);
}

static int64_t to_ns(const struct timeval* time) {
  return time->tv_sec * NANOS + time->tv_usec * MICROSECOND;
}

// Other options, such as TCP_NODELAY and SO_REUSEADDR, make no difference in the network model.
INTERCEPT(int, setsockopt, int fd, int level, int name, const void* value, socklen_t size) {
  (void)size;
  REQUIRE_SOCKET(socket, fd);
  if (level == SOL_SOCKET && name == SO_RCVTIMEO) socket->receive_timeout_ns = to_ns(value);
  if (level == SOL_SOCKET && name == SO_SNDTIMEO) socket->send_timeout_ns = to_ns(value);
  if (is_keepalive_option(level, name))
    send_message((struct Message){KEEPALIVE, socket->id, .option = {level, name, *(int*)value}});
  return 0;
}
