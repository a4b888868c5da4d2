// The traffic from one process to another over all connections, and the faults on it.
#pragma once

#include <algorithm>
#include <cstdint>
#include <random>
#include <vector>

namespace harness {

class Pipe;

struct Flow {
  bool cut = false;
  double delay_s = 0, jitter_s = 0, bytes_per_s = 0;
  int64_t passed = 0, held_total = 0, delayed = 0, dropped = 0;
  std::vector<Pipe*> pipes;

  // Whether no fault affects it.
  bool clear() const { return !cut && !shaped(); }
  bool shaped() const { return delay_s > 0 || jitter_s > 0 || bytes_per_s > 0; }

  // When bytes that are sent now arrive; never before those sent earlier (`last`).
  int64_t due(int64_t now, int64_t last, size_t size, std::mt19937_64& rng) const {
    double late_s = delay_s, pace_s = 0;
    if (jitter_s > 0) late_s += jitter_s * static_cast<double>(rng() >> 11) * 0x1p-53;
    if (bytes_per_s > 0) pace_s = static_cast<double>(size) / bytes_per_s;
    return std::max(now + static_cast<int64_t>(late_s * 1e9),
                    std::max(now, last) + static_cast<int64_t>(pace_s * 1e9));
  }
};

}  // namespace harness
