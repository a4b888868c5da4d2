// A directed link between two hosts of a simulated world: latency, loss, faults and counters.
#pragma once

#include <nanobind/nanobind.h>

#include <algorithm>
#include <cstdint>
#include <string>
#include <utility>

#include "simulation/trace.hpp"

namespace harness {

namespace nb = nanobind;

constexpr int64_t LOOPBACK_NS = 20'000;
constexpr int64_t RETRANSMIT_NS = 200'000'000;

class Link {
 public:
  nb::str source, sink;  // the names of processes, client hosts or the operator
  bool cut = false;
  int64_t loss_per_1024 = 0;
  int64_t extra_ns = 0, jitter_ns = 0, bytes_per_s;
  int64_t passed = 0, held_total = 0, held_now = 0, delayed = 0, dropped = 0, lost = 0;

  // `delays`: the `Delays` of the world. `rng`: the link's own random stream.
  Link(nb::str source, nb::str sink, nb::object delays, nb::object rng, TraceText& trace)
      : source(std::move(source)),
        sink(std::move(sink)),
        bytes_per_s(nb::cast<int64_t>(delays.attr("bytes_per_s"))),
        trace_(trace),
        local_(this->source.equal(this->sink)),
        draw_(rng.attr("getrandbits")),
        low_ns_(nb::cast<int64_t>(delays.attr("low_ns"))),
        high_ns_(nb::cast<int64_t>(delays.attr("high_ns"))),
        slow_per_1024_(nb::cast<int64_t>(delays.attr("slow_per_1024"))),
        usual_bytes_per_s_(bytes_per_s) {}

  // Set additional delay and jitter, and the bandwidth; 0 restores the usual one.
  void reshape(int64_t delay_ns, int64_t jitter, int64_t bandwidth) {
    extra_ns = delay_ns;
    jitter_ns = jitter;
    bytes_per_s = bandwidth ? bandwidth : usual_bytes_per_s_;
  }

  // Draw a segment's latency, retransmissions of lost segments included.
  int64_t latency() {
    if (local_) return LOOPBACK_NS;
    int64_t drawn = draw(30);
    int64_t took = low_ns_ + ((high_ns_ - low_ns_) * (drawn & 0xFFFFF) >> 20);
    if (drawn >> 20 < slow_per_1024_) took *= 2 + draw(4);
    if (extra_ns || jitter_ns)
      took += std::max<int64_t>(0, extra_ns + (jitter_ns * (draw(20) - (1 << 19)) >> 19));
    for (int64_t wait = RETRANSMIT_NS; loss_per_1024 && draw(10) < loss_per_1024;
         wait = std::min(2 * wait, 8 * RETRANSMIT_NS)) {
      took += wait;
      lost++;
    }
    return took;
  }

  // Send a segment `later` nanoseconds after `now`, and note it; return when it arrives, which is
  // not before `earliest`.
  int64_t send(int64_t now, int64_t connection, const char* kind, int64_t size, uint32_t checksum,
               int64_t earliest, int64_t later) {
    passed += size;
    if (extra_ns || jitter_ns || bytes_per_s != usual_bytes_per_s_) delayed += size;
    free_ns_ = std::max(now, free_ns_) + size * NANOS / bytes_per_s;
    int64_t at = std::max(free_ns_ + later + latency(), earliest);
    line_.assign(source.c_str()).append(">").append(sink.c_str()).append(" #");
    append_number(line_, connection);
    append_number(line_.append(" ").append(kind).append(" "), size);
    append_number(line_.append(" "), checksum, 8, 16);
    append_number(line_.append(" +"), at - now);
    trace_.add(now, line_.append(" ns"));
    return at;
  }

 private:
  TraceText& trace_;  // which lives longer
  std::string line_;  // of the trace; kept for its memory
  bool local_;
  nb::object draw_;
  int64_t low_ns_, high_ns_, slow_per_1024_, usual_bytes_per_s_;
  int64_t free_ns_ = 0;  // when it has sent the last segment

  int64_t draw(int bits) { return nb::cast<int64_t>(draw_(bits)); }
};

}  // namespace harness
