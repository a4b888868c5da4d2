// A directed network link between two simulated hosts: latency, loss, faults and counters.
#pragma once

#include <nanobind/nanobind.h>

#include <algorithm>
#include <cstdint>
#include <string>
#include <utility>

#include "simulation/trace.hpp"
#include "tcp.hpp"

namespace harness {

namespace nb = nanobind;

// The latency between a sender and a receiver on the same host.
constexpr int64_t LOOPBACK_NS = 20'000;

// Computes when each TCP segment on a simulated link arrives, and writes it to the trace.
class Link {
 public:
  nb::str source, sink;  // the names of the two ends, such as processes or client hosts
  // Whether a partition blocks the link.
  bool cut = false;
  // Whether a fault limits the bandwidth, and whether segments still wait because of such a fault.
  bool is_throttled = false, has_backlog = false;
  int64_t max_segment_bytes = 0;
  // The probability of losing a segment, in 1024ths.
  int64_t loss_per_1024 = 0;
  int64_t extra_ns = 0, jitter_ns = 0, bytes_per_s;
  // Counters. `lost` counts the lost transmissions of segments, and the others count bytes.
  int64_t passed = 0, held_total = 0, held_now = 0, delayed = 0, dropped = 0, lost = 0;

  // `delays`: the simulated network's latency and bandwidth settings. `rng`: the link's own random
  // stream.
  Link(nb::str source, nb::str sink, nb::object delays, nb::object rng, TraceText& trace)
      : source(std::move(source)),
        sink(std::move(sink)),
        bytes_per_s(nb::cast<int64_t>(delays.attr("bytes_per_s"))),
        trace_(trace),
        local_(this->source.equal(this->sink)),
        getrandbits_(rng.attr("getrandbits")),
        crc32_(nb::module_::import_("zlib").attr("crc32")),
        low_ns_(nb::cast<int64_t>(delays.attr("low_ns"))),
        high_ns_(nb::cast<int64_t>(delays.attr("high_ns"))),
        slow_per_1024_(nb::cast<int64_t>(delays.attr("slow_per_1024"))),
        base_bytes_per_s_(bytes_per_s) {}

  // Sets the additional delay and jitter, and the bandwidth. A bandwidth of 0 restores the default.
  void reshape(int64_t delay_ns, int64_t jitter, int64_t bandwidth) {
    extra_ns = delay_ns;
    jitter_ns = jitter;
    bytes_per_s = bandwidth ? bandwidth : base_bytes_per_s_;
  }

  bool is_queueing() const { return is_throttled || has_backlog; }

  // Returns the checksum by which the trace identifies a segment's data.
  uint32_t checksum(nb::handle data) const { return nb::cast<uint32_t>(crc32_(data)); }

  // Samples the latency of a segment, including retransmissions if it is lost.
  int64_t latency() {
    if (local_) return LOOPBACK_NS;
    // One sample serves twice: the low 20 bits select the latency, the high 10 whether it is slow.
    int64_t sample = random_bits(30);
    int64_t latency_ns = low_ns_ + ((high_ns_ - low_ns_) * (sample & 0xFFFFF) >> 20);
    if (sample >> 20 < slow_per_1024_) latency_ns *= 2 + random_bits(4);
    if (extra_ns || jitter_ns)
      latency_ns +=
          std::max<int64_t>(0, extra_ns + (jitter_ns * (random_bits(20) - (1 << 19)) >> 19));
    // Each loss adds a retransmission timeout, which doubles up to a limit.
    for (int64_t wait = RETRANSMIT_NS; loss_per_1024 && random_bits(10) < loss_per_1024;
         wait = std::min(2 * wait, 8 * RETRANSMIT_NS)) {
      latency_ns += wait;
      lost++;
    }
    return latency_ns;
  }

  // Sends a segment `later` nanoseconds after `now`, and traces it. Returns its arrival time, which
  // is not before `earliest`.
  int64_t send(int64_t now, int64_t connection, const char* kind, int64_t size, uint32_t checksum,
               int64_t earliest, int64_t later, std::string_view data = {}) {
    passed += size;
    if (extra_ns || jitter_ns || bytes_per_s != base_bytes_per_s_) delayed += size;
    free_ns_ = std::max(now, free_ns_) + size * NANOS / bytes_per_s;
    int64_t at = std::max(free_ns_ + later + latency(), earliest);
    line_.assign(source.c_str()).append(">").append(sink.c_str()).append(" #");
    append_number(line_, connection);
    append_number(line_.append(" ").append(kind).append(" "), size);
    append_number(line_.append(" "), checksum, 8, 16);
    append_number(line_.append(" +"), at - now);
    line_.append(" ns");
    if (trace_.shows_data && !data.empty()) {
      line_.push_back('\x1f');
      for (unsigned char byte : data.substr(0, SHOWN_BYTES)) append_number(line_, byte, 2, 16);
    }
    trace_.add(now, line_);
    return at;
  }

 private:
  static constexpr size_t SHOWN_BYTES = 128;

  TraceText& trace_;  // outlives the link
  std::string line_;  // a scratch buffer, reused to avoid allocations
  // Whether the sender is also the receiver.
  bool local_;
  nb::object getrandbits_, crc32_;
  int64_t low_ns_, high_ns_, slow_per_1024_, base_bytes_per_s_;
  int64_t free_ns_ = 0;  // when the last segment has been transmitted

  int64_t random_bits(int bits) { return nb::cast<int64_t>(getrandbits_(bits)); }
};

}  // namespace harness
