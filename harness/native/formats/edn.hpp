// Translates a history in EDN to lines of JSON, one for each operation: the forms of the text, or
// the elements of its only vector. It knows what histories mostly contain; for all else, and for
// malformed text, it returns nothing, and the reader in Python takes over, which names the place.
#pragma once
#include <algorithm>
#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "formats/json.hpp"
#include "formats/written.hpp"

namespace harness {

class EdnToJson {
 public:
  // Keywords have two quotes instead of a colon, so that the result is a little longer.
  // `indices`: whether operations keep their `:index`.
  explicit EdnToJson(std::string_view text, bool indices)
      : begin_(text.data()),
        end_(begin_ + text.size()),
        indices_(indices),
        out_(text.size() + text.size() / 4) {}

  bool left_out_index = false;

  // `passed`: told how much of the text was read.
  template <typename Passed>
  std::optional<Written> lines(Passed passed) {
    const char* at = begin_;
    while ((at = after_space(at)) != end_) {
      passed(at - begin_);
      if (*at == '[' || *at == '(') {
        char closing = *at++ == '[' ? ']' : ')';
        while ((at = after_space(at)) != end_ && *at != closing) {
          if (!(at = line(at))) return std::nullopt;
          passed(at - begin_);
        }
        if (at++ == end_) return std::nullopt;
      } else if (!(at = line(at))) {
        return std::nullopt;
      }
    }
    return std::move(out_);
  }

 private:
  static constexpr int DEPTH_MAX = 200;
  static constexpr size_t DIGITS_MAX = 18;  // more may not fit into 64 bits
  const char *begin_, *end_;
  bool indices_;
  Written out_;

  // Of characters. NAME: it may stand in a name, and in a string of JSON as it is.
  enum Class : uint8_t { SPACE = 1, END = 2, NAME = 4, DIGIT = 8, LETTER = 16 };
  static constexpr std::array<uint8_t, 256> CLASSES = [] {
    std::array<uint8_t, 256> found{};
    for (int c = 0x20; c < 256; c++) found[c] = c == '\\' ? 0 : NAME;
    for (int c = '0'; c <= '9'; c++) found[c] |= DIGIT;
    for (int c = 'a'; c <= 'z'; c++) found[c] = found[c - 'a' + 'A'] |= LETTER;
    for (unsigned char c : std::string_view("[](){}\";")) found[c] = END;
    for (unsigned char c : std::string_view(" ,\t\n\v\f\r")) found[c] = END | SPACE;
    return found;
  }();
  static bool is_of(char c, Class its) { return CLASSES[static_cast<unsigned char>(c)] & its; }

  const char* after(const char* at, Class its) const {
    while (at != end_ && is_of(*at, its)) at++;
    return at;
  }
  bool ends_token(const char* at) const { return at == end_ || is_of(*at, END); }

  const char* after_space(const char* at) const {
    while ((at = after(at, SPACE)) != end_ && *at == ';') at = std::find(at, end_, '\n');
    return at;
  }

  void copy(const char* from, const char* to) { out_.add({from, to}, end_ - from); }

  // Each of the following translates what begins at a place, and returns where that ends; nothing
  // if it can't.

  const char* line(const char* at) {
    size_t begin = out_.size();
    if (!(at = value(at, 0)) || out_.text()[begin] != '{') return nullptr;  // an operation is a map
    out_.add('\n');
    return at;
  }

  const char* value(const char* at, int depth) {
    return *at == ':' ? name(at + 1) : is_of(*at, DIGIT) ? number(at) : other(at, depth);
  }

  const char* other(const char* at, int depth) {
    if (depth > DEPTH_MAX) return nullptr;
    switch (*at) {
      case '{':
        return map(at + 1, depth + 1);
      case '[':
        return list(at + 1, ']', depth + 1);
      case '(':
        return list(at + 1, ')', depth + 1);
      case '"':
        return string(at);
      case '#':
        return tagged(at + 1, depth + 1);
      case '-':
        return number(at);
      default:
        return symbol(at);
    }
  }

  const char* map(const char* at, int depth) {
    out_.add('{');
    for (bool first = true;; first = false) {
      at = after_space(at);
      if (depth == 1 && !indices_) at = after_index(at);
      if (at == end_) return nullptr;
      if (*at == '}') return out_.add('}'), at + 1;
      if (!first) out_.add(',');
      at = *at == ':' ? name(at + 1) : *at == '"' ? string(at) : nullptr;
      if (!at || (at = after_space(at)) == end_) return nullptr;
      out_.add(':');
      if (!(at = value(at, depth))) return nullptr;
    }
  }

  const char* list(const char* at, char closing, int depth) {
    out_.add('[');
    for (bool first = true; (at = after_space(at)) != end_; first = false) {
      if (*at == closing) return out_.add(']'), at + 1;
      if (!first) out_.add(',');
      if (!(at = value(at, depth))) break;
    }
    return nullptr;
  }

  // Pass `:index` and its number, if they come next.
  const char* after_index(const char* at) {
    constexpr std::string_view FIELD = ":index ";
    if (!std::string_view(at, end_).starts_with(FIELD)) return at;
    const char *begin = at + FIELD.size(), *end = after(begin, DIGIT);
    if (end == begin || !ends_token(end)) return at;
    left_out_index = true;
    return after_space(end);
  }

  // A set, or a value with a tag, which is ignored.
  const char* tagged(const char* at, int depth) {
    if (at != end_ && *at == '{') return set(at + 1, depth);
    if (at == end_ || !is_of(*at, LETTER)) return nullptr;
    while (!ends_token(at)) at++;
    if ((at = after_space(at)) == end_) return nullptr;
    return *at == '#' ? other(at, depth) : value(at, depth - 1);
  }

  // The elements are put in one order, so that equal sets are equal lists.
  const char* set(const char* at, int depth) {
    size_t begin = out_.size();
    std::vector<std::string> elements;
    while ((at = after_space(at)) != end_ && *at != '}') {
      if (!(at = value(at, depth))) return nullptr;
      elements.emplace_back(out_.text().substr(begin));
      out_.cut(begin);
    }
    if (at == end_) return nullptr;
    std::sort(elements.begin(), elements.end(), [](const auto& a, const auto& b) {
      return a.size() != b.size() ? a.size() < b.size() : a < b;
    });
    out_.add('[');
    for (size_t i = 0; i < elements.size(); i++) {
      if (i) out_.add(',');
      out_.add(elements[i]);
    }
    out_.add(']');
    return at + 1;
  }

  const char* string(const char* begin) {
    constexpr std::string_view ESCAPED = "\"\\nrtbfu";
    for (const char* at = begin + 1; at != end_; at++) {
      if (static_cast<unsigned char>(*at) < 0x20) break;
      if (*at == '"') return copy(begin, at + 1), at + 1;
      if (*at == '\\' && (++at == end_ || ESCAPED.find(*at) == ESCAPED.npos)) break;
    }
    return nullptr;
  }

  const char* name(const char* at) {
    const char* end = after(at, NAME);
    if (end == at || !ends_token(end)) return nullptr;
    out_.add('"');
    copy(at, end);
    out_.add('"');
    return end;
  }

  const char* number(const char* at) {
    const char *digits = at + (*at == '-'), *end = after(digits, DIGIT);
    if (end == digits || !ends_token(end)) return nullptr;
    if (static_cast<size_t>(end - at) > DIGITS_MAX || (*digits == '0' && end > digits + 1))
      return nullptr;
    copy(at, end);
    return end;
  }

  const char* symbol(const char* at) {
    const char* end = after(at, NAME);
    if (!is_of(*at, LETTER) || !ends_token(end)) return nullptr;
    std::string_view text(at, end);
    if (is(text, "nil")) return out_.add("null"), end;
    if (!is(text, "true") && !is(text, "false")) return name(at);
    copy(at, end);
    return end;
  }
};

}  // namespace harness
