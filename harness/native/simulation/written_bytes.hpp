// The bytes that one end of a simulated TCP connection has written, and its peer has yet to read.
#pragma once

#include <nanobind/nanobind.h>

#include <algorithm>
#include <cstring>
#include <deque>

namespace harness {

namespace nb = nanobind;

// Checks that a receiver gets a prefix of the written bytes. It refers to the written objects
// instead of copying them, and compares bytes only if the network has split a write.
class WrittenBytes {
 public:
  void append(nb::handle data) { writes_.push_back(nb::borrow(data)); }

  // Consumes `data`, and returns whether it continues the stream.
  bool consume(nb::handle data) {
    const char* next = PyBytes_AS_STRING(data.ptr());
    for (Py_ssize_t left = PyBytes_GET_SIZE(data.ptr()); left > 0;) {
      if (writes_.empty()) return false;
      PyObject* write = writes_.front().ptr();
      const char* expected = PyBytes_AS_STRING(write) + offset_;
      Py_ssize_t count = std::min(left, PyBytes_GET_SIZE(write) - offset_);
      if (next != expected && std::memcmp(next, expected, count) != 0) return false;
      next += count, left -= count, offset_ += count;
      if (offset_ == PyBytes_GET_SIZE(write)) {
        writes_.pop_front();
        offset_ = 0;
      }
    }
    return true;
  }

 private:
  std::deque<nb::object> writes_;
  Py_ssize_t offset_ = 0;  // the consumed bytes of the first write
};

}  // namespace harness
