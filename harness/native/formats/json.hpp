// A JSON scanner that returns views into the text and allocates nothing.
//
// For malformed input, very deep nesting and numbers that may exceed a double, it throws
// `UnsupportedInput`. The Python reader then takes over and reports the position of any error.
#pragma once
#include <algorithm>
#include <array>
#include <bit>
#include <charconv>
#include <cstdint>
#include <cstring>
#include <stdexcept>
#include <string_view>
#include <utility>

#include "formats/words.hpp"

namespace harness {

// Thrown for input that only the Python reader can handle. Python sees it as `_core.Unusual`.
struct UnsupportedInput : std::runtime_error {
  UnsupportedInput() : std::runtime_error("an unusual history") {}
};

// Compares `text` with a literal. The length is a constant, so this compiles to integer
// comparisons.
template <size_t N>
bool equals_literal(std::string_view text, const char (&literal)[N]) {
  return text.size() == N - 1 && !__builtin_memcmp(text.data(), literal, N - 1);
}

inline bool is_digit(char c) { return c >= '0' && c <= '9'; }

// Returns the length of the number in JSON's syntax with which a text begins. Returns 0 if there is
// none, or if the number is so long or has such an exponent that it may exceed a double.
inline size_t number_size(std::string_view text) {
  constexpr size_t MAX_BYTES = 40, MAX_EXPONENT_DIGITS = 2;
  size_t at = 0;
  auto skip = [&](char c) { return at < text.size() && text[at] == c && ++at; };
  auto skip_digits = [&] {
    size_t begin = at;
    while (at < text.size() && is_digit(text[at])) at++;
    return at - begin;
  };
  skip('-');
  if ((!skip('0') && !skip_digits()) || (skip('.') && !skip_digits())) return 0;
  if (skip('e') || skip('E')) {
    if (!skip('+')) skip('-');
    size_t digits = skip_digits();
    if (!digits || digits > MAX_EXPONENT_DIGITS) return 0;
  }
  return at > MAX_BYTES ? 0 : at;
}

inline bool is_number(std::string_view text) {
  return !text.empty() && number_size(text) == text.size();
}

// A cursor over JSON text. Its methods consume the next token or value and validate it.
class JsonScanner {
 public:
  explicit JsonScanner(std::string_view text) : at_(text.data()), end_(text.data() + text.size()) {}

  bool is_done() const { return at_ == end_; }
  char peek() const { return at_ < end_ ? *at_ : '\0'; }
  const char* position() const { return at_; }

  [[gnu::always_inline]] void skip_space() {
    while (at_ < end_ && *at_ <= ' ' &&
           (*at_ == ' ' || *at_ == '\n' || *at_ == '\t' || *at_ == '\r'))
      at_++;
  }

  // Consumes `c` if it is the next character after any whitespace. Returns whether it was.
  [[gnu::always_inline]] bool consume(char c) {
    if (peek() != c) skip_space();
    if (at_ == end_ || *at_ != c) return false;
    at_++;
    return true;
  }

  // Consumes `text` if it comes next exactly. This compiles to integer comparisons.
  template <size_t N>
  [[gnu::always_inline]] bool consume(const char (&text)[N]) {
    if (static_cast<size_t>(end_ - at_) < N - 1 || __builtin_memcmp(at_, text, N - 1)) return false;
    at_ += N - 1;
    return true;
  }

  // Consumes a string, and returns the raw text between its quotes.
  std::string_view consume_string() {
    if (!consume('"')) throw UnsupportedInput();
    const char* begin = at_;
    while (true) {
      while (at_ < end_ && is_plain_char(*at_)) at_++;
      if (at_ == end_) throw UnsupportedInput();
      if (*at_ == '"') break;
      *at_ == '\\' ? void(consume_escape()) : consume_utf8_character();
    }
    return {begin, static_cast<size_t>(at_++ - begin)};
  }

  // Consumes an escape sequence within a string, and returns its code point.
  uint32_t consume_escape() {
    constexpr std::string_view LETTERS = "\"\\/bfnrt", CHARACTERS = "\"\\/\b\f\n\r\t";
    if (size_t found = end_ - at_ < 2 ? LETTERS.npos : LETTERS.find(at_[1]); found != LETTERS.npos)
      return at_ += 2, CHARACTERS[found];
    uint32_t high = consume_code_unit();
    if (high < 0xd800 || high >= 0xe000) return high;
    uint32_t low = consume_code_unit();
    if (high >= 0xdc00 || low < 0xdc00 || low >= 0xe000) throw UnsupportedInput();
    return 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00);
  }

  // Consumes a list that was already validated as part of an enclosing value, and returns its text.
  std::string_view consume_validated_list() {
    skip_space();
    const char* begin = at_;
    auto* end = static_cast<const char*>(std::memchr(at_, ']', end_ - at_));
    if (!end) throw UnsupportedInput();
    size_t size = end - begin;
    if (std::memchr(begin, '"', size) || std::memchr(begin + 1, '[', size - 1))
      return consume_value();
    at_ = end + 1;
    return {begin, size + 1};
  }

  // Consumes a value, and returns its text.
  std::string_view consume_value() {
    skip_space();
    const char* begin = at_;
    if (const char* after = peek() == '[' ? find_plain_list_end(at_) : find_plain_value_end(at_))
      at_ = after;
    else
      skip_value(0);
    return {begin, static_cast<size_t>(at_ - begin)};
  }

  // Like `consume_value`, for hot loops in which the value is usually a scalar. Each inlined copy
  // has its own branch predictions, and the values in one place of a record tend to be alike.
  [[gnu::always_inline]] std::string_view consume_likely_scalar() {
    const char* after = find_plain_value_end(at_);
    if (!after) return consume_value();
    return {std::exchange(at_, after), after};
  }

  // Consumes and returns a non-negative integer, the most common kind of value. For anything else,
  // returns -1 and consumes only whitespace.
  int64_t consume_unsigned() {
    skip_space();
    const char* end = words::skip_digits(at_, end_);
    if (end == end_ || end - at_ > MAX_DIGITS || !is_delimiter(*end)) return -1;
    int64_t found = words::parse_unsigned({at_, end});
    if (found >= 0) at_ = end;
    return found;
  }

 private:
  static constexpr int MAX_DEPTH = 200, MAX_DIGITS = 18;
  const char *at_, *end_;

  // Character classes, as bits. A PLAIN character needs no special handling inside a string. An END
  // character may follow a number, null, true or false.
  enum CharClass : uint8_t { PLAIN = 1, END = 2 };
  static constexpr std::array<uint8_t, 256> CLASSES = [] {
    std::array<uint8_t, 256> found{};
    for (int c = 0x20; c < 0x7f; c++) found[c] = c == '"' || c == '\\' ? 0 : PLAIN;
    for (unsigned char c : {',', ']', '}', ' ', '\n', '\r', '\t'}) found[c] |= END;
    return found;
  }();
  static bool is_plain_char(char c) { return CLASSES[static_cast<unsigned char>(c)] & PLAIN; }
  static bool is_delimiter(char c) { return CLASSES[static_cast<unsigned char>(c)] & END; }

  // Returns the end of an unsigned integer, or nullptr if there is none or it may overflow 64 bits.
  [[gnu::always_inline]] const char* find_integer_end(const char* at) const {
    const char* begin = at;
    at = words::skip_digits(at, end_);
    return at == begin || at - begin > MAX_DIGITS || (*begin == '0' && at - begin > 1) ? nullptr
                                                                                       : at;
  }

  // Returns the end of a plain value: a non-negative integer, null, or an ASCII string without
  // escapes. Returns nullptr for anything else.
  [[gnu::always_inline]] const char* find_plain_value_end(const char* at) const {
    if (at == end_) return nullptr;
    if (*at == '"') {
      do at++;
      while (at < end_ && is_plain_char(*at));
      return at < end_ && *at == '"' ? at + 1 : nullptr;
    }
    if (*at == 'n')
      return end_ - at > 4 && !std::memcmp(at, "null", 4) && is_delimiter(at[4]) ? at + 4 : nullptr;
    return (at = find_integer_end(at)) && (at == end_ || is_delimiter(*at)) ? at : nullptr;
  }

  // Returns the end of a list of plain values (see `find_plain_value_end`), which may be nested but
  // contains no whitespace. Returns nullptr for anything else.
  const char* find_plain_list_end(const char* at) const {
    for (int depth = 0; at < end_ && depth < MAX_DEPTH;) {  // at the start of a value
      if (*at == '[') {
        depth++;
        if (++at == end_) break;
        if (*at >= '0' && *at <= '9') at = skip_numbers(at);
        if (at == end_ || *at != ']' || at[-1] != '[') continue;
      } else if (!(at = find_plain_value_end(at))) {
        break;
      }
      for (; at < end_ && *at == ']'; at++)
        if (--depth == 0) return at + 1;
      if (at == end_ || *at++ != ',') break;
    }
    return nullptr;
  }

  // Skips comma-terminated integers eight bytes at a time (SWAR), since most long lists contain
  // nothing else. Stops before a number that starts with zero or is long.
  const char* skip_numbers(const char* at) const {
    constexpr uint64_t ONES = 0x0101010101010101, HIGH = 0x80 * ONES;
    if constexpr (std::endian::native != std::endian::little) return at;
    const char* next = at;         // the start of the next number
    uint64_t comma_before = 0x80;  // the first byte starts a number
    for (; end_ - at >= 8; at += 8) {
      uint64_t text;
      std::memcpy(&text, at, 8);
      auto at_least = [&](uint64_t c) { return (text + (0x80 - c) * ONES) & HIGH; };  // ASCII only
      uint64_t commas = at_least(',') & ~at_least(',' + 1);
      uint64_t digits = at_least('0') & ~at_least('9' + 1), zeros = digits & ~at_least('1');
      uint64_t begins = commas << 8 | comma_before;
      if (text & HIGH || !commas || (commas | digits) != HIGH || begins & (commas | zeros)) break;
      comma_before = commas >> 56;
      next = at + 8 - std::countl_zero(commas) / 8;
    }
    return next;
  }

  // Consumes and validates any supported value. This is the general, slower path of
  // `consume_value`.
  void skip_value(int depth) {
    skip_space();
    if (at_ == end_ || depth > MAX_DEPTH) throw UnsupportedInput();
    if (*at_ == '"') return void(consume_string());
    if (*at_ != '[' && *at_ != '{') return consume_literal();
    bool is_list = *at_++ == '[';
    char closing = is_list ? ']' : '}';
    if (consume(closing)) return;
    do {
      if (!is_list) {
        skip_space();
        consume_string();
        if (!consume(':')) throw UnsupportedInput();
      }
      skip_value(depth + 1);
    } while (consume(','));
    if (!consume(closing)) throw UnsupportedInput();
  }

  // Consumes `\uXXXX`, and returns its UTF-16 code unit.
  uint32_t consume_code_unit() {
    uint32_t unit = 0;
    if (!consume("\\u") || end_ - at_ < 4 || std::from_chars(at_, at_ + 4, unit, 16).ptr != at_ + 4)
      throw UnsupportedInput();
    at_ += 4;
    return unit;
  }

  // Consumes and validates a multi-byte UTF-8 character.
  void consume_utf8_character() {
    auto byte = [&](int i) -> uint32_t {
      return end_ - at_ > i ? static_cast<unsigned char>(at_[i]) : 0;
    };
    uint32_t first = byte(0);
    int more = first >= 0xf0 ? 3 : first >= 0xe0 ? 2 : 1;
    uint32_t code = first & (0x3f >> more);
    for (int i = 1; i <= more; i++) {
      if ((byte(i) & 0xc0) != 0x80) throw UnsupportedInput();
      code = code << 6 | (byte(i) & 0x3f);
    }
    constexpr uint32_t MIN_CODE_POINT[] = {0, 0x80, 0x800, 0x10000};
    bool is_surrogate = code >= 0xd800 && code < 0xe000;
    if (first < 0xc2 || first > 0xf4 || code < MIN_CODE_POINT[more] || code > 0x10ffff ||
        is_surrogate)
      throw UnsupportedInput();
    at_ += more + 1;
  }

  // Consumes a number, null, true or false.
  void consume_literal() {
    if (!consume("null") && !consume("true") && !consume("false")) {
      size_t size = number_size({at_, end_});
      if (!size) throw UnsupportedInput();
      at_ += size;
    }
    if (at_ < end_ && !is_delimiter(*at_)) throw UnsupportedInput();
  }
};

}  // namespace harness
