// A machine's monotonic clock and wall clock.
#pragma once

#include <cstdint>
#include <stdexcept>
#include <string>

namespace harness {

constexpr int64_t MILLION = 1'000'000;
constexpr int64_t NANOS = 1'000'000'000;
// When a world begins. It is not zero, so that no time is falsy in Python.
constexpr int64_t START_NS = 1000 * NANOS;

// A monotonic clock that runs `drift_ppm` parts per million fast, and a wall clock that is
// `offset_ns` ahead of it. All times are whole nanoseconds, so that every machine computes the
// same.
class Clock {
 public:
  int64_t drift_ppm = 0;
  int64_t offset_ns;

  explicit Clock(int64_t epoch_ns) : offset_ns(epoch_ns) {}

  int64_t count(int64_t at) const {
    int64_t passed = at - true_;
    return counted_ + passed + floor_of(passed, drift_ppm, MILLION);
  }

  int64_t wall(int64_t at) const { return count(at) + offset_ns; }

  // The first true time at which the monotonic clock reads `counted` or more.
  int64_t true_time(int64_t counted) const {
    int64_t at = true_ + floor_of(counted - counted_, MILLION, MILLION + drift_ppm);
    while (count(at) < counted) at++;
    return at;
  }

  void drift(int64_t at, int64_t ppm) {
    if (ppm <= -MILLION)
      throw std::invalid_argument("a clock must advance: drift " + std::to_string(ppm) + " ppm");
    counted_ = count(at);
    true_ = at;
    drift_ppm = ppm;
  }

  void jump(int64_t ns) { offset_ns += ns; }

 private:
  int64_t true_ = 0;
  int64_t counted_ = 0;

  static int64_t floor_of(int64_t a, int64_t b, int64_t divisor) {
    __int128 product = static_cast<__int128>(a) * b;
    __int128 quotient = product / divisor;
    return static_cast<int64_t>(quotient - (product % divisor != 0 && product < 0));
  }
};

}  // namespace harness
