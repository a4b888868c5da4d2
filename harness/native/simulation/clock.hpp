// The monotonic clock and the wall clock of a simulated machine.
#pragma once

#include <cstdint>
#include <stdexcept>
#include <string>

namespace harness {

constexpr int64_t MILLION = 1'000'000;
constexpr int64_t NANOS = 1'000'000'000;
// The start time of a simulation. It is non-zero, so that no timestamp is falsy in Python.
constexpr int64_t START_NS = 1000 * NANOS;
// A true time that no simulation reaches, after 73 years.
constexpr int64_t NEVER_NS = int64_t{1} << 61;

// A monotonic clock that runs `drift_ppm` parts per million fast, and a wall clock that is
// `offset_ns` ahead of it. "True time" is the simulator's own undistorted time. All times are
// integer nanoseconds, so results are identical on every platform.
class Clock {
 public:
  int64_t drift_ppm = 0;
  int64_t offset_ns;

  explicit Clock(int64_t epoch_ns) : offset_ns(epoch_ns) {}

  // Returns the reading of the monotonic clock at the true time `at`.
  int64_t monotonic(int64_t at) const {
    int64_t elapsed = at - anchor_true_ns_;
    return anchor_monotonic_ns_ + elapsed + mul_div_floor(elapsed, drift_ppm, MILLION);
  }

  // Returns the reading of the wall clock at the true time `at`.
  int64_t wall(int64_t at) const { return monotonic(at) + offset_ns; }

  // Returns the first true time at which the monotonic clock reads at least `counted`, or
  // `NEVER_NS` if that is later. On a frozen clock, a few hours would overflow the result.
  int64_t true_time(int64_t counted) const {
    int64_t remaining = counted - anchor_monotonic_ns_;
    if (remaining / (MILLION + drift_ppm) > NEVER_NS / MILLION) return NEVER_NS;
    int64_t at = anchor_true_ns_ + mul_div_floor(remaining, MILLION, MILLION + drift_ppm);
    while (monotonic(at) < counted) at++;
    return at;
  }

  // Changes the drift from the true time `at` on. The clock's reading does not jump.
  void set_drift(int64_t at, int64_t ppm) {
    if (ppm <= -MILLION)
      throw std::invalid_argument("a clock must advance: drift " + std::to_string(ppm) + " ppm");
    anchor_monotonic_ns_ = monotonic(at);
    anchor_true_ns_ = at;
    drift_ppm = ppm;
  }

  // Moves the wall clock by `ns`, and leaves the monotonic clock unchanged.
  void jump(int64_t ns) { offset_ns += ns; }

 private:
  // The true time of the last change of drift.
  int64_t anchor_true_ns_ = 0;
  // The reading of the monotonic clock at the last change of drift.
  int64_t anchor_monotonic_ns_ = 0;

  // Returns a * b / divisor rounded down, without overflow in the product.
  static int64_t mul_div_floor(int64_t a, int64_t b, int64_t divisor) {
    __int128 product = static_cast<__int128>(a) * b;
    __int128 quotient = product / divisor;
    return static_cast<int64_t>(quotient - (product % divisor != 0 && product < 0));
  }
};

}  // namespace harness
