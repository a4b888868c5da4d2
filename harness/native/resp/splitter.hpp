// Where frames end in a stream of RESP
// (https://redis.io/docs/latest/develop/reference/protocol-spec) that comes in pieces: whole
// requests, or whole replies and push messages of RESP2 and RESP3.
//
// It keeps counts and not bytes: what is still to come of a string, and how many elements of each
// open array. So each byte is looked at once at most, however long a frame is, and those of strings
// not at all. A parser that begins anew with each piece, as `Requests` does, is quadratic there.
#pragma once

#include <algorithm>
#include <cstdint>
#include <cstring>
#include <string_view>
#include <vector>

namespace harness {

enum class Speaker { CLIENT, SERVER };

class Splitter {
 public:
  enum class Found { PART, WHOLE, BROKEN };

  explicit Splitter(Speaker speaker) : speaker_(speaker) {}

  // Takes bytes from `at` on, up to the end of the open frame or of the piece, and moves `at`
  // there. BROKEN: this is no RESP, and nothing can be said of what follows.
  Found take(std::string_view piece, size_t& at) {
    while (at < piece.size() || ended_) {
      if (ended_) {
        ended_ = false;
        return Found::WHOLE;
      }
      if (string_ > 0) {
        uint64_t some = std::min<uint64_t>(string_, piece.size() - at);
        at += some;
        string_ -= some;
        if (string_ == 0) end_element();
      } else if (kind_ == 0) {
        if (!begin(piece[at])) return Found::BROKEN;
        if (sized_) at++;
      } else if (sized_) {
        if (!read_size(piece[at++])) return Found::BROKEN;
      } else {
        auto* line_end =
            static_cast<const char*>(std::memchr(piece.data() + at, '\n', piece.size() - at));
        if (line_end == nullptr) {
          at = piece.size();
        } else {
          at = static_cast<size_t>(line_end - piece.data()) + 1;
          end_element();
        }
      }
    }
    return Found::PART;
  }

 private:
  static constexpr size_t DEPTH_MAX = 1 << 10;
  static constexpr int DIGITS_MAX = 18;

  Speaker speaker_;
  std::vector<uint64_t> open_;  // how many elements are still to come of each open array
  uint64_t string_ = 0;         // how many bytes of a string, its line end included
  char kind_ = 0;               // of the line that is open; 0: none
  bool sized_ = false;          // whether that line says how much follows it
  bool ended_ = false, negative_ = false;
  bool returned_ = false;  // whether the line with the number has had its \r
  int digits_ = 0;
  uint64_t size_ = 0;

  // Whether a line of this kind says how much follows it.
  static bool is_sized(char kind) {
    return kind == '*' || kind == '$' || kind == '%' || kind == '~' || kind == '>' || kind == '|' ||
           kind == '=' || kind == '!';
  }

  static bool is_plain(char kind) {
    return kind == '+' || kind == '-' || kind == ':' || kind == '_' || kind == '#' || kind == ',' ||
           kind == '(';
  }

  bool begin(char first) {
    kind_ = first;
    size_ = 0;
    digits_ = 0;
    negative_ = returned_ = false;
    sized_ = is_sized(first);
    if (speaker_ == Speaker::SERVER) return sized_ || is_plain(first);
    if (!open_.empty()) return first == '$';
    if (first == '*') return true;
    sized_ = false;
    return first >= ' ' || first == '\r' || first == '\n' || first == '\t';
  }

  // Reads the number of a line such as "*3", which ends in \r\n and nothing else: those who read
  // the words of a whole request rely on it.
  bool read_size(char next) {
    if (returned_) return next == '\n' && end_size();
    if (next >= '0' && next <= '9') {
      size_ = 10 * size_ + static_cast<uint64_t>(next - '0');
      return ++digits_ <= DIGITS_MAX;
    }
    if (next == '-' && digits_ == 0 && !negative_) return negative_ = true;
    returned_ = next == '\r' && digits_ > 0;
    return returned_;
  }

  bool end_size() {
    if (kind_ == '$' || kind_ == '=' || kind_ == '!') {
      if (negative_) {
        if (speaker_ == Speaker::CLIENT) return false;
        end_element();  // null
      } else {
        string_ = size_ + 2;
        kind_ = 0;
      }
      return true;
    }
    uint64_t elements = negative_ ? 0 : size_;
    if (kind_ == '%' || kind_ == '|') elements *= 2;
    if (kind_ == '|') elements++;  // attributes come before what they belong to
    if (elements == 0) {
      end_element();
      return true;
    }
    kind_ = 0;
    open_.push_back(elements);
    return open_.size() <= DEPTH_MAX;
  }

  // An element has ended, and with it the arrays of which it was the last one.
  void end_element() {
    kind_ = 0;
    while (!open_.empty()) {
      if (--open_.back() > 0) return;
      open_.pop_back();
    }
    ended_ = true;
  }
};

}  // namespace harness
