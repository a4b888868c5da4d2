#include "sockets.h"

#include <poll.h>

#include "driver.h"
#include "scheduler.h"

// The modelled cost of a system call on a socket. Each byte costs another nanosecond.
enum { READ_NS = 3 * MICROSECOND, WRITE_NS = 5 * MICROSECOND };

struct Socket* create_socket(int id) {
  struct Socket* socket = kernel->sockets;
  while (socket < kernel->sockets + kernel->socket_count && socket->id) socket++;
  if (socket == kernel->sockets + MAX_SOCKETS) escape("has more than %d sockets", MAX_SOCKETS);
  if (socket == kernel->sockets + kernel->socket_count) kernel->socket_count++;
  *socket = (struct Socket){.id = id};
  return socket;
}

static struct Socket* find_socket(int id) {
  FOR_EACH_SOCKET(each) {
    if (each->id == id) return each;
  }
  return NULL;
}

static char* receive_buffer(const struct Socket* socket) {
  return kernel->receive_buffers[socket - kernel->sockets];
}

static int64_t unread_bytes(const struct Socket* socket) {
  return socket->unread_end - socket->unread_begin;
}

void disconnect_socket(struct Socket* socket) {
  send_message((struct Message){CLOSE, socket->id, .flag = unread_bytes(socket) > 0});
  socket->state = SOCKET_UNCONNECTED;
  socket->has_ended = true;
}

void report_unread_data(void) {
  FOR_EACH_SOCKET(each) {
    bool has_unread = unread_bytes(each) > 0;
    if (each->state != SOCKET_CONNECTED || has_unread == each->has_reported_unread) continue;
    send_message((struct Message){UNREAD, each->id, .flag = has_unread});
    each->has_reported_unread = has_unread;
  }
}

void release_socket(struct Socket* socket) {
  enter_kernel();
  if (--socket->references > 0) return;
  for (struct Socket* each;
       socket->state == SOCKET_LISTENING && (each = oldest_unaccepted(socket));) {
    disconnect_socket(each);
    each->id = 0;
  }
  disconnect_socket(socket);
  socket->id = 0;
}

static void receive_data(struct Socket* socket, int64_t size) {
  char* buffer = receive_buffer(socket);
  int64_t unread = unread_bytes(socket);
  if (unread + size > SOCKET_BUFFER_BYTES) escape("was sent more than its socket can hold");
  memmove(buffer, buffer + socket->unread_begin, unread);
  receive_bytes(buffer + unread, size);
  socket->unread_begin = 0;
  socket->unread_end = unread + size;
}

void apply_socket_event(const struct Message* event) {
  bool is_new = event->kind == ACCEPTED;
  struct Socket* socket = is_new ? create_socket(event->socket) : find_socket(event->socket);
  if (!socket) {  // the server closed it before the driver sent the event
    if (event->kind == DATA) receive_bytes(NULL, event->size);
    return;
  }
  switch (event->kind) {
    case ACCEPTED:
    case CONNECTED:
      socket->state = SOCKET_CONNECTED;
      socket->awaits_accept = is_new;
      socket->local = event->addresses.local;
      socket->peer = event->addresses.peer;
      break;
    case DATA:
      receive_data(socket, event->size);
      break;
    case END_OF_STREAM:
      socket->has_ended = true;
      break;
    case FAILED:
      socket->state = SOCKET_UNCONNECTED;
      socket->has_ended = true;
      socket->error = event->number;
      break;
    case WRITABLE:
      socket->is_congested = !event->flag;
      break;
    default:
      escape("was sent the unknown message %d", event->kind);
  }
}

struct Socket* oldest_unaccepted(const struct Socket* listener) {
  struct Socket* oldest = NULL;
  FOR_EACH_SOCKET(each) {
    if (!each->id || !each->awaits_accept || each->local != listener->local) continue;
    if (!oldest || each->id > oldest->id) oldest = each;
  }
  return oldest;
}

int socket_events(const struct Socket* socket, int wanted) {
  switch (socket->state) {
    case SOCKET_LISTENING:
      return oldest_unaccepted(socket) ? wanted & POLLIN : 0;
    case SOCKET_CONNECTING:
      return 0;
    case SOCKET_CONNECTED: {
      bool can_read = unread_bytes(socket) > 0 || socket->has_ended;
      bool can_write = !socket->is_congested && socket->sent_in_turn < TURN_SEND_BYTES;
      return wanted & ((can_read ? POLLIN : 0) | (can_write ? POLLOUT : 0));
    }
    default:
      return (wanted & (POLLIN | POLLOUT)) | POLLHUP | (socket->error ? POLLERR : 0);
  }
}

int take_socket_error(struct Socket* socket) {
  int error = socket->error;
  socket->error = 0;
  return error;
}

// TCP may deliver one write in several segments, so a read can end at any byte. The remaining bytes
// stay readable, as if their segment had arrived just after the read.
static int64_t choose_read_size(int64_t available) {
  bool is_short = kernel->shortens_reads && available > 1 && random_between(0, 1);
  return is_short ? random_between(1, available - 1) : available;
}

ssize_t read_socket(struct Socket* socket, void* destination, size_t capacity) {
  // As on Linux, data that arrived before a reset is still delivered, and so is the end of the
  // stream, after which a reset causes EPIPE.
  if (!unread_bytes(socket) && socket->error && socket->error != EPIPE)
    return fail_with(take_socket_error(socket));
  int64_t size = choose_read_size(smaller(capacity, unread_bytes(socket)));
  memcpy(destination, receive_buffer(socket) + socket->unread_begin, size);
  socket->unread_begin += size;
  socket->unreported_bytes += size;
  if (socket->unreported_bytes >= SOCKET_BUFFER_BYTES / 2) {
    send_message((struct Message){CONSUMED, socket->id, .size = socket->unreported_bytes});
    socket->unreported_bytes = 0;
  }
  charge(READ_NS + size);
  return size;
}

ssize_t write_socket(struct Socket* socket, const struct iovec* parts, int count) {
  if (socket->state != SOCKET_CONNECTED)
    return fail_with(socket->error ? take_socket_error(socket) : EPIPE);
  int64_t size = 0;
  for (int i = 0; i < count; i++) size += parts[i].iov_len;
  size = smaller(size, TURN_SEND_BYTES - socket->sent_in_turn);
  send_message((struct Message){DATA, socket->id, .size = size});
  for (int64_t left = size; left > 0; parts++) {
    int64_t part = smaller(left, parts->iov_len);
    send_bytes(parts->iov_base, part);
    left -= part;
  }
  // Only the driver knows whether the peer keeps up, so it must run before the socket sends more.
  socket->sent_in_turn += size;
  if (socket->sent_in_turn == TURN_SEND_BYTES) kernel->needs_driver = true;
  charge(WRITE_NS + size);
  return size;
}
