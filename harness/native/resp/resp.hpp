// The fast path for parsing RESP requests. It handles only complete, well-formed multibulk
// commands, which is what nearly all clients send. The Python parser handles the rest, including
// partial input and error messages.
#pragma once
#include <nanobind/nanobind.h>

#include <string_view>

namespace harness {

// Parses a buffer of RESP requests into Python tuples of bytes.
class RequestParser {
 public:
  explicit RequestParser(std::string_view data) : data_(data) {}

  // Returns (the complete commands at the start of the data as tuples of bytes, their end offset).
  nanobind::tuple parse_commands() {
    nanobind::list found;
    size_t end = 0;
    while (at_ < data_.size()) {
      nanobind::object command = parse_command();
      if (!command.is_valid()) break;
      found.append(std::move(command));
      end = at_;
    }
    return nanobind::make_tuple(std::move(found), end);
  }

  // Returns the command that makes up all the data, or an invalid object if there is none. Its name
  // is the object `common_name` if the two are equal, which saves allocating and hashing a copy.
  nanobind::object parse_only_command(const nanobind::bytes& common_name) {
    nanobind::object command = parse_command(common_name.ptr());
    return at_ == data_.size() ? command : nanobind::object();
  }

 private:
  static constexpr size_t MIN_ARG_BYTES = 6;  // the encoding of an empty argument
  static constexpr size_t MAX_DIGITS = 9;
  std::string_view data_;
  size_t at_ = 0;

  // Consumes one command. Returns an invalid object if it is incomplete or malformed.
  nanobind::object parse_command(PyObject* common_name = nullptr) {
    size_t argc = 0;
    // Bounding the count by the remaining bytes prevents a huge allocation for a bogus header.
    if (!parse_header('*', argc) || argc == 0 || argc > (data_.size() - at_) / MIN_ARG_BYTES)
      return {};
    auto command = nanobind::steal(PyTuple_New(static_cast<Py_ssize_t>(argc)));
    if (!command.is_valid()) throw nanobind::python_error();
    for (size_t i = 0; i < argc; i++) {
      size_t size = 0;
      if (!parse_header('$', size) || data_.size() - at_ < size + 2) return {};
      const char* arg = data_.data() + at_;
      if (arg[size] != '\r' || arg[size + 1] != '\n') return {};
      bool is_common = i == 0 && common_name != nullptr &&
                       std::string_view(arg, size) == PyBytes_AS_STRING(common_name);
      PyObject* bytes = is_common ? Py_NewRef(common_name)
                                  : PyBytes_FromStringAndSize(arg, static_cast<Py_ssize_t>(size));
      if (bytes == nullptr) throw nanobind::python_error();
      PyTuple_SET_ITEM(command.ptr(), static_cast<Py_ssize_t>(i), bytes);
      at_ += size + 2;
    }
    return command;
  }

  // Parses a header line such as "*3". The number must have no sign and no leading zero.
  bool parse_header(char kind, size_t& number) {
    if (at_ >= data_.size() || data_[at_] != kind) return false;
    size_t begin = ++at_;
    for (number = 0; at_ < data_.size() && data_[at_] >= '0' && data_[at_] <= '9'; at_++) {
      if (at_ - begin == MAX_DIGITS) return false;
      number = 10 * number + static_cast<size_t>(data_[at_] - '0');
    }
    if (at_ == begin || (data_[begin] == '0' && at_ - begin > 1)) return false;
    if (data_.size() - at_ < 2 || data_[at_] != '\r' || data_[at_ + 1] != '\n') return false;
    at_ += 2;
    return true;
  }
};

}  // namespace harness
