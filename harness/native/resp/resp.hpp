// Requests in RESP: splits what a client has sent into its commands. It knows whole commands, as
// nearly all clients send them; for all else the parser in Python takes over, which keeps parts and
// names errors.
#pragma once
#include <nanobind/nanobind.h>

#include <string_view>

namespace harness {

class Requests {
 public:
  explicit Requests(std::string_view data) : data_(data) {}

  // Returns the whole commands at the head of the data, as tuples of bytes, and where they end.
  nanobind::tuple commands() {
    nanobind::list found;
    size_t end = 0;
    while (at_ < data_.size()) {
      nanobind::object command = next();
      if (!command.is_valid()) break;
      found.append(std::move(command));
      end = at_;
    }
    return nanobind::make_tuple(std::move(found), end);
  }

 private:
  static constexpr size_t WORD_BYTES = 6;  // that an empty word takes
  static constexpr size_t DIGITS_MAX = 9;
  std::string_view data_;
  size_t at_ = 0;

  nanobind::object next() {
    size_t words = 0;
    if (!header('*', words) || words == 0 || words > (data_.size() - at_) / WORD_BYTES) return {};
    auto command = nanobind::steal(PyTuple_New(static_cast<Py_ssize_t>(words)));
    if (!command.is_valid()) throw nanobind::python_error();
    for (size_t i = 0; i < words; i++) {
      size_t size = 0;
      if (!header('$', size) || data_.size() - at_ < size + 2) return {};
      const char* word = data_.data() + at_;
      if (word[size] != '\r' || word[size + 1] != '\n') return {};
      PyObject* bytes = PyBytes_FromStringAndSize(word, static_cast<Py_ssize_t>(size));
      if (bytes == nullptr) throw nanobind::python_error();
      PyTuple_SET_ITEM(command.ptr(), static_cast<Py_ssize_t>(i), bytes);
      at_ += size + 2;
    }
    return command;
  }

  // Reads a line such as "*3", whose number has no sign and no leading zero.
  bool header(char kind, size_t& number) {
    if (at_ >= data_.size() || data_[at_] != kind) return false;
    size_t begin = ++at_;
    for (number = 0; at_ < data_.size() && data_[at_] >= '0' && data_[at_] <= '9'; at_++) {
      if (at_ - begin == DIGITS_MAX) return false;
      number = 10 * number + static_cast<size_t>(data_[at_] - '0');
    }
    if (at_ == begin || (data_[begin] == '0' && at_ - begin > 1)) return false;
    if (data_.size() - at_ < 2 || data_[at_] != '\r' || data_[at_ + 1] != '\n') return false;
    at_ += 2;
    return true;
  }
};

}  // namespace harness
