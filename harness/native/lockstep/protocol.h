// The messages between a server and its driver, harness/simulation/lockstep/protocol.py.
//
// docs/design/real-servers.md explains the protocol. The driver's socket is the server's standard
// input, so that the server's own descriptors have the same numbers in every run.
#pragma once

#include <stdint.h>

enum { DRIVER_FD = 0 };
// The size of a socket's receive buffer.
enum { SOCKET_BUFFER_BYTES = 256 << 10 };
// The most that a socket sends in one turn. Only the driver knows whether a partition blocks the
// socket, so this is the `SEND_BUFFER_BYTES` of ../tcp.hpp.
enum { TURN_SEND_BYTES = 78000 };

enum MessageKind {
  // From the driver. START is the first message of a process, and RUN is the last of each turn.
  START,
  RUN,
  ACCEPTED,
  CONNECTED,
  END_OF_STREAM,
  FAILED,
  WRITABLE,
  SIGNAL,
  SHORTEN_READS,  // from now on, a read of a socket may return only a part of the received bytes
  // In both directions.
  DATA,
  // From the server. Each turn ends with WAIT, EXIT or ESCAPE.
  LISTEN,
  CONNECT,
  CONSUMED,
  UNREAD,  // whether the receive buffer has data; sent at the end of a turn, if that has changed
  KEEPALIVE,
  CLOSE,
  WAIT,
  EXIT,
  ESCAPE,
};

// An IPv4 address in the upper bits, and a port in the lower 16 bits.
typedef int64_t PackedAddress;
enum { PORT_BITS = 16, PORT_MASK = (1 << PORT_BITS) - 1 };

struct Message {
  int32_t kind;
  // The server numbers the sockets that it creates from 1. The driver numbers the connections that
  // it accepts from -1 downwards. WAIT has a flag here: whether a task waits for the wall clock.
  int32_t socket;
  union {
    struct {
      int64_t seed, ip, pid;
    } start;
    struct {
      int64_t monotonic_ns, wall_ns;
      int64_t cpu;  // the real CPU on which the driver runs, or -1
    } run;
    struct {
      PackedAddress local, peer;
    } addresses;  // ACCEPTED, CONNECTED; LISTEN has only `local`, and CONNECT only `peer`
    struct {
      int64_t level, name, value;
    } option;  // KEEPALIVE
    struct {
      int64_t deadline_ns;  // on the monotonic clock; INT64_MAX for none
      int64_t charged_ns;   // the virtual time that this turn took
      // The longest that a thread has been computing without waiting, as of this turn.
      int64_t computing_ns;
    } wait;
    int64_t size;    // DATA and ESCAPE, which that many bytes follow; CONSUMED
    int64_t number;  // the error of FAILED; the signal of SIGNAL
    int64_t flag;    // WRITABLE; UNREAD; CLOSE, if data was left unread
  };
};
_Static_assert(sizeof(struct Message) == 32, "the driver reads messages of 32 bytes");
