// The state and buffers of TCP sockets. The driver connects them to the simulated network.
#pragma once

#include "kernel.h"

struct Socket* create_socket(int id);
// Drops a descriptor's reference. The last reference closes the socket.
void release_socket(struct Socket* socket);
// Ends the connection, although descriptors may still refer to the socket.
void disconnect_socket(struct Socket* socket);
// Keeps the driver informed of unread data, with which a kill resets a connection.
void report_unread_data(void);
void apply_socket_event(const struct Message* event);
// Returns the listener's oldest connection that has not been accepted, or NULL.
struct Socket* oldest_unaccepted(const struct Socket* listener);
// Returns the `poll` events of a socket, given the wanted events.
int socket_events(const struct Socket* socket, int wanted);
// Returns the pending error, which is reported only once.
int take_socket_error(struct Socket* socket);
ssize_t read_socket(struct Socket* socket, void* destination, size_t size);
ssize_t write_socket(struct Socket* socket, const struct iovec* parts, int count);
