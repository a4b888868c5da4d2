// Formats and buffers the trace of a simulated run, with one line per event.
#pragma once

#include <nanobind/nanobind.h>

#include <charconv>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>

#include "simulation/clock.hpp"

namespace harness {

namespace nb = nanobind;

// Appends a number, zero-padded to `width`. It uses to_chars, because snprintf takes several times
// as long.
inline void append_number(std::string& text, int64_t number, size_t width = 0, int base = 10) {
  char digits[24];
  char* end = std::to_chars(digits, digits + sizeof digits, number, base).ptr;
  auto length = static_cast<size_t>(end - digits);
  if (length < width) text.append(width - length, '0');
  text.append(digits, length);
}

// Buffers the lines of a trace, and passes them to a Python callback in chunks.
class TraceText {
 public:
  int64_t count = 0;    // lines so far
  bool sealed = false;  // if set, further lines are ignored
  // If set, a segment's line ends with a separator and its first bytes, in hexadecimal.
  bool shows_data = false;

  // `write` receives the text in chunks.
  explicit TraceText(nb::object write) : write_(std::move(write)) {}

  // Adds a line: the seconds since the start of the simulation, followed by `what`.
  void add(int64_t now, std::string_view what) {
    if (sealed) return;
    int64_t elapsed = now - START_NS;
    append_number(text_, elapsed / NANOS);
    text_.push_back('.');
    append_number(text_, elapsed % NANOS, 9);
    text_.append(" ").append(what).push_back('\n');
    count++;
    if (text_.size() >= CHUNK_BYTES) flush();
  }

  void flush() {
    std::string chunk = std::exchange(text_, {});
    if (!chunk.empty()) write_(nb::bytes(chunk.data(), chunk.size()));
  }

  int traverse(visitproc visit, void* arg) const {
    Py_VISIT(write_.ptr());
    return 0;
  }

  void release_references() { write_.reset(); }

 private:
  static constexpr size_t CHUNK_BYTES = 1 << 16;

  nb::object write_;
  std::string text_;
};

}  // namespace harness
