// Walks through the text of JSON values without making objects of them.
//
// It knows what histories mostly contain. For all else, and for malformed text, it says so, and the
// reader in Python takes over, which names the place.
#pragma once
#include <algorithm>
#include <array>
#include <bit>
#include <cstdint>
#include <cstring>
#include <stdexcept>
#include <string_view>

namespace harness {

// Something that this reader leaves to the one in Python.
struct Unusual : std::runtime_error {
  Unusual() : std::runtime_error("an unusual history") {}
};

// Whether a text is a word; the compiler compares it as a number.
template <size_t N>
bool is(std::string_view text, const char (&word)[N]) {
  return text.size() == N - 1 && !__builtin_memcmp(text.data(), word, N - 1);
}

class Json {
 public:
  explicit Json(std::string_view text) : at_(text.data()), end_(text.data() + text.size()) {}

  bool is_done() const { return at_ == end_; }
  char peek() const { return at_ < end_ ? *at_ : '\0'; }
  const char* position() const { return at_; }

  void skip_space() {
    while (at_ < end_ && *at_ <= ' ' &&
           (*at_ == ' ' || *at_ == '\n' || *at_ == '\t' || *at_ == '\r'))
      at_++;
  }

  // Pass a character, if it comes next.
  bool pass(char c) {
    if (peek() != c) skip_space();
    if (at_ == end_ || *at_ != c) return false;
    at_++;
    return true;
  }

  // Pass a text, if it comes next as it stands; the compiler compares it as numbers.
  template <size_t N>
  bool pass(const char (&text)[N]) {
    if (static_cast<size_t>(end_ - at_) < N - 1 || __builtin_memcmp(at_, text, N - 1)) return false;
    at_ += N - 1;
    return true;
  }

  // Pass a string; return what is between its quotes.
  std::string_view string() {
    if (!pass('"')) throw Unusual();
    const char* begin = at_;
    while (true) {
      while (at_ < end_ && is_plain(*at_)) at_++;
      if (at_ == end_) throw Unusual();
      if (*at_ == '"') break;
      *at_ == '\\' ? escape() : letter();
    }
    return {begin, static_cast<size_t>(at_++ - begin)};
  }

  // Pass a list that was passed before, as part of another value; return its text.
  std::string_view known_list() {
    skip_space();
    const char* begin = at_;
    auto* end = static_cast<const char*>(std::memchr(at_, ']', end_ - at_));
    if (!end) throw Unusual();
    size_t size = end - begin;
    if (std::memchr(begin, '"', size) || std::memchr(begin + 1, '[', size - 1)) return value();
    at_ = end + 1;
    return {begin, size + 1};
  }

  // Pass a value; return its text.
  std::string_view value() {
    skip_space();
    const char* begin = at_;
    if (const char* after = peek() == '[' ? plain_list(at_) : plain(at_))
      at_ = after;
    else
      pass_value(0);
    return {begin, static_cast<size_t>(at_ - begin)};
  }

  // Pass a whole number that is not negative, as most values are; return -1 for all else, which is
  // not passed.
  int64_t natural() {
    skip_space();
    const char* at = at_;
    int64_t found = 0;
    while (at < end_ && *at >= '0' && *at <= '9' && at - at_ < DIGITS_MAX)
      found = 10 * found + (*at++ - '0');
    bool is_number = at > at_ && (*at_ != '0' || at - at_ == 1);
    if (!is_number || at == end_ || !ends(*at)) return -1;
    at_ = at;
    return found;
  }

 private:
  static constexpr int DEPTH_MAX = 200, DIGITS_MAX = 18;
  const char *at_, *end_;

  enum Class : uint8_t { PLAIN = 1, END = 2 };  // of characters: in a string, behind a word
  static constexpr std::array<uint8_t, 256> CLASSES = [] {
    std::array<uint8_t, 256> found{};
    for (int c = 0x20; c < 0x7f; c++) found[c] = c == '"' || c == '\\' ? 0 : PLAIN;
    for (unsigned char c : {',', ']', '}', ' ', '\n', '\r', '\t'}) found[c] |= END;
    return found;
  }();
  static bool is_plain(char c) { return CLASSES[static_cast<unsigned char>(c)] & PLAIN; }
  static bool ends(char c) { return CLASSES[static_cast<unsigned char>(c)] & END; }

  // Return where a whole number ends, or nothing if it is none, or may not fit into 64 bits.
  const char* digits(const char* at) const {
    const char* begin = at;
    while (at < end_ && *at >= '0' && *at <= '9') at++;
    return at == begin || at - begin > DIGITS_MAX || (*begin == '0' && at - begin > 1) ? nullptr
                                                                                       : at;
  }

  // Return where a value ends, if it is of the usual kind: a number that is not negative, null, or
  // a word. Else nothing.
  const char* plain(const char* at) const {
    if (at == end_) return nullptr;
    if (*at == '"') {
      do at++;
      while (at < end_ && is_plain(*at));
      return at < end_ && *at == '"' ? at + 1 : nullptr;
    }
    if (*at == 'n')
      return end_ - at > 4 && !std::memcmp(at, "null", 4) && ends(at[4]) ? at + 4 : nullptr;
    return (at = digits(at)) && (at == end_ || ends(*at)) ? at : nullptr;
  }

  // The same for lists of such values and lists, without spaces.
  const char* plain_list(const char* at) const {
    for (int depth = 0; at < end_ && depth < DEPTH_MAX;) {  // a value begins
      if (*at == '[') {
        depth++;
        if (++at == end_) break;
        if (*at >= '0' && *at <= '9') at = skip_numbers(at);
        if (at == end_ || *at != ']' || at[-1] != '[') continue;
      } else if (!(at = plain(at))) {
        break;
      }
      for (; at < end_ && *at == ']'; at++)
        if (--depth == 0) return at + 1;
      if (at == end_ || *at++ != ',') break;
    }
    return nullptr;
  }

  // Skip numbers with a comma behind each, eight characters at once: most long lists have nothing
  // else. Stops before a number that begins with zero, or is long.
  const char* skip_numbers(const char* at) const {
    constexpr uint64_t ONES = 0x0101010101010101, HIGH = 0x80 * ONES;
    if constexpr (std::endian::native != std::endian::little) return at;
    const char* next = at;         // the number that comes next
    uint64_t comma_before = 0x80;  // a number begins with the first character
    for (; end_ - at >= 8; at += 8) {
      uint64_t text;
      std::memcpy(&text, at, 8);
      auto at_least = [&](uint64_t c) { return (text + (0x80 - c) * ONES) & HIGH; };  // of ASCII
      uint64_t commas = at_least(',') & ~at_least(',' + 1);
      uint64_t digits = at_least('0') & ~at_least('9' + 1), zeros = digits & ~at_least('1');
      uint64_t begins = commas << 8 | comma_before;
      if (text & HIGH || !commas || (commas | digits) != HIGH || begins & (commas | zeros)) break;
      comma_before = commas >> 56;
      next = at + 8 - std::countl_zero(commas) / 8;
    }
    return next;
  }

  void pass_value(int depth) {
    skip_space();
    if (at_ == end_ || depth > DEPTH_MAX) throw Unusual();
    if (*at_ == '"') return void(string());
    if (*at_ != '[' && *at_ != '{') return word();
    bool is_list = *at_++ == '[';
    char closing = is_list ? ']' : '}';
    if (pass(closing)) return;
    do {
      if (!is_list) {
        skip_space();
        string();
        if (!pass(':')) throw Unusual();
      }
      pass_value(depth + 1);
    } while (pass(','));
    if (!pass(closing)) throw Unusual();
  }

  // Escapes that are the only way to write a character: texts that differ are different.
  void escape() {
    if (end_ - at_ < 2 || std::string_view("\"\\nrt").find(at_[1]) == std::string_view::npos)
      throw Unusual();
    at_ += 2;
  }

  // Pass a letter beyond ASCII, in UTF-8.
  void letter() {
    auto byte = [&](int i) -> uint32_t {
      return end_ - at_ > i ? static_cast<unsigned char>(at_[i]) : 0;
    };
    uint32_t first = byte(0);
    int more = first >= 0xf0 ? 3 : first >= 0xe0 ? 2 : 1;
    uint32_t code = first & (0x3f >> more);
    for (int i = 1; i <= more; i++) {
      if ((byte(i) & 0xc0) != 0x80) throw Unusual();
      code = code << 6 | (byte(i) & 0x3f);
    }
    constexpr uint32_t LEAST[] = {0, 0x80, 0x800, 0x10000};
    bool is_surrogate = code >= 0xd800 && code < 0xe000;
    if (first < 0xc2 || first > 0xf4 || code < LEAST[more] || code > 0x10ffff || is_surrogate)
      throw Unusual();
    at_ += more + 1;
  }

  // Pass a whole number, null, true or false.
  void word() {
    const char* begin = at_;
    if (*at_ == '-') at_++;
    const char* digits = at_;
    while (at_ < end_ && *at_ >= '0' && *at_ <= '9') at_++;
    if (at_ > digits) {
      bool is_number = at_ - digits <= 18 && (*digits != '0' || at_ - digits == 1);
      if (!is_number || (at_ < end_ && !ends(*at_)) || (*begin == '-' && *digits == '0'))
        throw Unusual();
      return;
    }
    size_t left = end_ - at_;
    size_t length = *at_ == 'f' ? 5 : 4;
    std::string_view text(at_, std::min(left, length));
    if (begin == at_ && (is(text, "null") || is(text, "true") || is(text, "false"))) {
      at_ += length;
      if (at_ == end_ || ends(*at_)) return;
    }
    throw Unusual();
  }
};

}  // namespace harness
