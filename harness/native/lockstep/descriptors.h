// The descriptors of this process that can block: simulated sockets, and real pipes.
#pragma once

#include <sys/epoll.h>

#include "kernel.h"

enum { MAX_DESCRIPTORS = 4096 };

struct Descriptor {
  struct Socket* socket;
  bool is_pipe;                // or an eventfd
  int epoll_fd;                // the epoll instance that watches this descriptor, or 0
  struct epoll_event watched;  // what that instance watches for
};

extern struct Descriptor descriptors[MAX_DESCRIPTORS];
extern int descriptor_count;  // later entries are unused

// Returns the entry of a descriptor that the kernel has just returned, or that is to be watched.
struct Descriptor* track_descriptor(int fd);
// Returns NULL if the descriptor is not a socket.
struct Socket* socket_at(int fd);
// Returns a new descriptor for a socket. `flags` are those of `accept4`.
int open_descriptor(struct Socket* socket, int flags);
// Returns the `poll` events of a descriptor, given the wanted events.
int ready_events(int fd, int wanted);
// Returns whether POLLIN or POLLOUT is ready, after waiting for it if the descriptor blocks.
bool await_ready(int fd, int event);
void share_sockets_with_child(void);
void close_all_sockets(void);
