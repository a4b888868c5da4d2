// Makes a TCP socket ignore its peer, as if a firewall between them had lost its state.
//
// It is not enough to stop reading, because the kernel would still acknowledge data and keepalive
// probes. The packets must be dropped before TCP sees them.
#pragma once

#include <netinet/in.h>
#include <sys/socket.h>

#ifdef __linux__
#include <linux/filter.h>
#include <linux/sock_diag.h>
#endif

#include <cstdint>
#include <iterator>

namespace harness {

#ifdef __linux__

inline bool set_minimum_ttl(int fd, int ttl) {
  return setsockopt(fd, IPPROTO_IP, IP_MINTTL, &ttl, sizeof ttl) == 0;
}

// Drops the packets that arrive on a TCP socket, and returns whether this system can do so.
//
// A socket filter lets FIN and RST pass, so that the socket can be released when its peer has given
// up. Some kernels allow filters on TCP sockets only with privileges. A minimum TTL above that of
// ordinary packets needs none, but drops FIN and RST too.
inline bool drop_incoming_packets(int fd) {
  // Sandboxes that emulate Linux may accept a filter and ignore it. Trust only a kernel that also
  // counts dropped packets.
  uint32_t counters[SK_MEMINFO_VARS];
  socklen_t size = sizeof counters;
  if (getsockopt(fd, SOL_SOCKET, SO_MEMINFO, counters, &size) != 0) return false;
  constexpr uint32_t FLAGS_OFFSET = 13, FIN_OR_RST = 0x05;
  sock_filter program[] = {{BPF_LD | BPF_B | BPF_ABS, 0, 0, FLAGS_OFFSET},
                           {BPF_JMP | BPF_JSET | BPF_K, 0, 1, FIN_OR_RST},
                           {BPF_RET | BPF_K, 0, 0, UINT32_MAX},
                           {BPF_RET | BPF_K, 0, 0, 0}};
  sock_fprog filter{static_cast<unsigned short>(std::size(program)), program};
  return setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &filter, sizeof filter) == 0 ||
         set_minimum_ttl(fd, 255);
}

inline void accept_incoming_packets(int fd) {
  int unused = 0;
  setsockopt(fd, SOL_SOCKET, SO_DETACH_FILTER, &unused, sizeof unused);
  set_minimum_ttl(fd, 0);
}

#else

inline bool drop_incoming_packets(int) { return false; }
inline void accept_incoming_packets(int) {}

#endif

}  // namespace harness
