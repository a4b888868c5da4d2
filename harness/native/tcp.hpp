// The rules of Linux's TCP that both the fault proxy and the simulator imitate.
//
// tests/environments/sockets/ compares both with the kernel.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <optional>

namespace harness {

// The maximum segment size on Ethernet.
constexpr size_t SEGMENT_BYTES = 1460;
// The initial retransmission timeout.
constexpr int64_t RETRANSMIT_NS = 200'000'000;
// What a socket accepts while no acknowledgement arrives. The rest waits in the sending process,
// and is lost with it. Linux enlarges the buffer only for connections with a high throughput.
constexpr size_t SEND_BUFFER_BYTES = 78'000;

// Limits a sender whose acknowledgements a one-way partition blocks.
//
// The sender transmits its congestion window of ten segments. From its first timeout on, it only
// retransmits the oldest segment.
class CongestionWindow {
 public:
  // Returns how many of `size` bytes can still be sent at the time `now`, and counts them as sent.
  size_t admit(int64_t now, size_t size) {
    if (size == 0) return 0;
    start_timer(now);
    if (now - *first_sent_ >= RETRANSMIT_NS)
      free_segments_ = free_segments_ == INITIAL_SEGMENTS ? 1 : 0;
    size = std::min(size, free_segments_ * SEGMENT_BYTES);
    free_segments_ -= (size + SEGMENT_BYTES - 1) / SEGMENT_BYTES;
    return size;
  }

  // Returns whether a FIN can still be sent, and counts it as a segment.
  bool admit_close(int64_t now) { return admit(now, 1) == 1; }

  // Called when a segment is sent, even if a partition blocks it.
  void start_timer(int64_t now) {
    if (!first_sent_) first_sent_ = now;
  }

  // Called when acknowledgements arrive again.
  void reopen() { *this = {}; }

 private:
  static constexpr size_t INITIAL_SEGMENTS = 10;

  size_t free_segments_ = INITIAL_SEGMENTS;
  std::optional<int64_t> first_sent_;
};

}  // namespace harness
