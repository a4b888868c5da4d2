// Finds message boundaries in a RESP stream that arrives in arbitrary chunks: requests, or the
// replies and push messages of RESP2 and RESP3
// (https://redis.io/docs/latest/develop/reference/protocol-spec).
//
// It stores only counters: the bytes left in the current string, and the elements left in each open
// aggregate. So it reads each byte at most once and skips the contents of strings. A parser that
// restarts with every chunk, as `RequestParser` does, would be quadratic on large messages.
#pragma once

#include <algorithm>
#include <cstdint>
#include <cstring>
#include <string_view>
#include <vector>

namespace harness {

// Who sends a stream. Only clients may send inline commands, and only servers the other RESP types.
enum class Sender { CLIENT, SERVER };

// An incremental scanner for the message boundaries in one direction of a connection.
class MessageSplitter {
 public:
  enum class Result { INCOMPLETE, COMPLETE, NOT_RESP };

  explicit MessageSplitter(Sender sender) : sender_(sender) {}

  // Advances `at` to the end of the current message (COMPLETE) or of the chunk (INCOMPLETE).
  // NOT_RESP means that the stream is not RESP, and no later boundary can be found.
  Result scan(std::string_view chunk, size_t& at) {
    while (at < chunk.size() || ended_) {
      if (ended_) {
        ended_ = false;
        return Result::COMPLETE;
      }
      if (string_bytes_left_ > 0) {
        uint64_t skipped = std::min<uint64_t>(string_bytes_left_, chunk.size() - at);
        at += skipped;
        string_bytes_left_ -= skipped;
        if (string_bytes_left_ == 0) end_element();
      } else if (kind_ == 0) {
        if (!begin_line(chunk[at])) return Result::NOT_RESP;
        if (in_length_header_) at++;
      } else if (in_length_header_) {
        if (!read_length_byte(chunk[at++])) return Result::NOT_RESP;
      } else {
        auto* line_end =
            static_cast<const char*>(std::memchr(chunk.data() + at, '\n', chunk.size() - at));
        at = line_end ? static_cast<size_t>(line_end - chunk.data()) + 1 : chunk.size();
        if (line_end) end_element();
      }
    }
    return Result::INCOMPLETE;
  }

  // Returns how many bytes of the current string have not arrived yet.
  uint64_t string_bytes_left() const { return string_bytes_left_; }

 private:
  static constexpr size_t MAX_DEPTH = 1 << 10;
  static constexpr int MAX_DIGITS = 18;

  Sender sender_;
  std::vector<uint64_t> elements_left_;  // for each open aggregate
  uint64_t string_bytes_left_ = 0;       // including the trailing CRLF
  char kind_ = 0;                        // the type byte of the current line, or 0 between lines
  bool in_length_header_ = false;        // whether that line is a length header
  bool ended_ = false, negative_ = false;
  bool saw_cr_ = false;  // whether the length header's \r has been read
  int digits_ = 0;
  uint64_t size_ = 0;

  // Returns whether a line with this type byte is a length header.
  static bool is_length_header(char kind) {
    return kind == '*' || kind == '$' || kind == '%' || kind == '~' || kind == '>' || kind == '|' ||
           kind == '=' || kind == '!';
  }

  // Returns whether a line with this type byte is a complete value, such as a simple string or an
  // integer.
  static bool is_single_line_value(char kind) {
    return kind == '+' || kind == '-' || kind == ':' || kind == '_' || kind == '#' || kind == ',' ||
           kind == '(';
  }

  // Starts a line whose first byte is `first`. Returns false if the sender may not use that byte
  // here.
  bool begin_line(char first) {
    kind_ = first;
    size_ = 0;
    digits_ = 0;
    negative_ = saw_cr_ = false;
    in_length_header_ = is_length_header(first);
    if (sender_ == Sender::SERVER) return in_length_header_ || is_single_line_value(first);
    if (!elements_left_.empty()) return first == '$';
    if (first == '*') return true;
    // Any other line from a client is an inline command.
    in_length_header_ = false;
    return first >= ' ' || first == '\r' || first == '\n' || first == '\t';
  }

  // Reads one byte of a length header such as "*3". The header must end in exactly \r\n, which the
  // functions in commands.hpp rely on.
  bool read_length_byte(char next) {
    if (saw_cr_) return next == '\n' && end_length_header();
    if (next >= '0' && next <= '9') {
      size_ = 10 * size_ + static_cast<uint64_t>(next - '0');
      return ++digits_ <= MAX_DIGITS;
    }
    if (next == '-' && digits_ == 0 && !negative_) return negative_ = true;
    saw_cr_ = next == '\r' && digits_ > 0;
    return saw_cr_;
  }

  // Handles a complete length header, by starting its string or aggregate. Returns false if it is
  // invalid.
  bool end_length_header() {
    if (kind_ == '$' || kind_ == '=' || kind_ == '!') {
      if (negative_) {
        if (sender_ == Sender::CLIENT) return false;
        end_element();  // null
      } else {
        string_bytes_left_ = size_ + 2;
        kind_ = 0;
      }
      return true;
    }
    uint64_t elements = negative_ ? 0 : size_;
    if (kind_ == '%' || kind_ == '|') elements *= 2;
    if (kind_ == '|') elements++;  // an attribute map includes the value that follows it
    if (elements == 0) {
      end_element();
      return true;
    }
    kind_ = 0;
    elements_left_.push_back(elements);
    return elements_left_.size() <= MAX_DEPTH;
  }

  // Ends an element, and every aggregate of which it was the last element.
  void end_element() {
    kind_ = 0;
    while (!elements_left_.empty()) {
      if (--elements_left_.back() > 0) return;
      elements_left_.pop_back();
    }
    ended_ = true;
  }
};

// Returns the elements of a complete aggregate. For attributes, the last one is the value itself.
inline std::vector<std::string_view> split_elements(std::string_view reply) {
  std::vector<std::string_view> elements;
  MessageSplitter splitter(Sender::SERVER);
  size_t at = reply.find('\n') + 1;
  for (size_t from = at; splitter.scan(reply, at) == MessageSplitter::Result::COMPLETE; from = at)
    elements.push_back(reply.substr(from, at - from));
  return elements;
}

inline std::string_view without_attributes(std::string_view reply) {
  while (reply[0] == '|') reply = split_elements(reply).back();
  return reply;
}

}  // namespace harness
