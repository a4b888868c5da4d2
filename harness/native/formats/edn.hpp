// Translates an EDN history to JSON Lines, with one line per operation. The operations are the
// top-level forms, or the elements of a top-level vector.
//
// Only the subset of EDN that histories commonly use is supported. Python can translate an
// operation with other syntax. If it does not, the result is nullopt; the Python reader then takes
// over and reports the position of any error.
#pragma once
#include <algorithm>
#include <array>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "formats/json.hpp"
#include "formats/text_buffer.hpp"

namespace harness {

// A single-pass, recursive-descent translator from EDN to JSON Lines. For example, `{:f :read,
// :value nil}` becomes `{"f":"read","value":null}`.
class EdnToJson {
 public:
  // Takes a text that begins with an operation. Returns the operation as JSON and its length in the
  // text, or nothing.
  using Fallback = std::function<std::optional<std::pair<std::string, size_t>>(std::string_view)>;

  // - `indices`: whether to retain the `:index` of operations.
  // - `same_lines`: whether to add empty lines, so that each operation keeps its line number.
  //
  // The output buffer is sized a quarter larger than the input, because the colon of a keyword
  // becomes two quotes.
  EdnToJson(std::string_view text, bool indices, bool same_lines, Fallback fallback = {})
      : begin_(text.data()),
        end_(begin_ + text.size()),
        counted_(begin_),
        indices_(indices),
        same_lines_(same_lines),
        fallback_(std::move(fallback)),
        out_(text.size() + text.size() / 4) {}

  // Whether any `:index` was dropped from the output.
  bool dropped_index = false;

  // Supports integer keys in maps, as strings, if the text is a history of Jepsen's workload
  // `kafka`. Its polls return such maps, and only its checker treats 1 and "1" as the same key.
  void accept_kafka_keys() {
    std::string_view head = std::string_view(begin_, end_).substr(0, 1 << 16);
    quotes_integer_keys_ = head.find(":value [[:poll]") != head.npos;
  }

  // Returns the translation, or nullopt if the text is not supported. `progress` is called with the
  // number of bytes read so far. The translation ends early once it has `max_bytes`.
  template <typename Progress>
  std::optional<TextBuffer> translate(Progress progress, size_t max_bytes = SIZE_MAX) {
    const char* at = begin_;
    while ((at = skip_space(at)) != end_ && out_.size() < max_bytes) {
      progress(at - begin_);
      if (*at == '[' || *at == '(') {
        char closing = *at++ == '[' ? ']' : ')';
        while ((at = skip_space(at)) != end_ && *at != closing) {
          if (!(at = translate_operation(at))) return std::nullopt;
          if (out_.size() >= max_bytes) return std::move(out_);
          progress(at - begin_);
        }
        if (at++ == end_) return std::nullopt;
      } else if (!(at = translate_operation(at))) {
        return std::nullopt;
      }
    }
    return std::move(out_);
  }

 private:
  static constexpr int MAX_DEPTH = 200;
  static constexpr size_t MAX_FALLBACK_BYTES = 1 << 18;
  const char *begin_, *end_;
  const char* counted_;        // the end of the input whose lines are counted
  int64_t missing_lines_ = 0;  // the lines of the counted input, less those of the output
  bool indices_, same_lines_;
  bool quotes_integer_keys_ = false;
  Fallback fallback_;
  TextBuffer out_;

  // Character classes, as bits. An END character terminates a token. A NAME character is allowed in
  // a symbol, and needs no escape in a JSON string.
  enum CharClass : uint8_t { SPACE = 1, END = 2, NAME = 4, DIGIT = 8, LETTER = 16 };
  static constexpr std::array<uint8_t, 256> CLASSES = [] {
    std::array<uint8_t, 256> found{};
    for (int c = 0x20; c < 256; c++) found[c] = c == '\\' ? 0 : NAME;
    for (int c = '0'; c <= '9'; c++) found[c] |= DIGIT;
    for (int c = 'a'; c <= 'z'; c++) found[c] = found[c - 'a' + 'A'] |= LETTER;
    for (unsigned char c : std::string_view("[](){}\";")) found[c] = END;
    for (unsigned char c : std::string_view(" ,\t\n\v\f\r")) found[c] = END | SPACE;
    return found;
  }();
  static bool is_in_class(char c, CharClass char_class) {
    return CLASSES[static_cast<unsigned char>(c)] & char_class;
  }

  // Returns the first position from `at` on whose character is not in `char_class`.
  const char* skip_class(const char* at, CharClass char_class) const {
    while (at != end_ && is_in_class(*at, char_class)) at++;
    return at;
  }
  bool ends_token(const char* at) const { return at == end_ || is_in_class(*at, END); }

  // Skips whitespace, which in EDN includes commas, and comments.
  const char* skip_space(const char* at) const {
    while ((at = skip_class(at, SPACE)) != end_ && *at == ';') at = std::find(at, end_, '\n');
    return at;
  }

  void copy_to_output(const char* from, const char* to) { out_.add({from, to}, end_ - from); }

  // Each of the following functions translates the form that starts at `at`, and returns its end,
  // or nullptr if the form is not supported.

  const char* translate_operation(const char* at) {
    if (same_lines_) {
      missing_lines_ += std::count(std::exchange(counted_, at), at, '\n');
      for (; missing_lines_ > 0; missing_lines_--) out_.add('\n');
      missing_lines_--;
    }
    size_t begin = out_.size();
    const char* end = translate_value(at, 0);
    if (!end) {
      out_.truncate(begin);
      end = translate_in_python(at);
    }
    if (!end || out_.text()[begin] != '{') return nullptr;  // an operation is a map
    out_.add('\n');
    return end;
  }

  const char* translate_in_python(const char* at) {
    if (!fallback_) return nullptr;
    auto found = fallback_(std::string_view(at, end_).substr(0, MAX_FALLBACK_BYTES));
    if (!found) return nullptr;
    out_.add(found->first);
    return at + found->second;
  }

  // Tests for keywords and numbers first, and leaves all other forms to `translate_other_value`.
  const char* translate_value(const char* at, int depth) {
    return *at == ':'                ? translate_keyword(at + 1)
           : is_in_class(*at, DIGIT) ? translate_number(at)
                                     : translate_other_value(at, depth);
  }

  const char* translate_other_value(const char* at, int depth) {
    if (depth > MAX_DEPTH) return nullptr;
    switch (*at) {
      case '{':
        return translate_map(at + 1, depth + 1);
      case '[':
        return translate_list(at + 1, ']', depth + 1);
      case '(':
        return translate_list(at + 1, ')', depth + 1);
      case '"':
        return translate_string(at);
      case '#':
        return translate_tagged(at + 1, depth + 1);
      case '-':
        return translate_number(at);
      default:
        return translate_symbol(at);
    }
  }

  const char* translate_map(const char* at, int depth) {
    out_.add('{');
    for (bool first = true;; first = false) {
      at = skip_space(at);
      if (depth == 1 && !indices_) at = skip_index_field(at);
      if (at == end_) return nullptr;
      if (*at == '}') return out_.add('}'), at + 1;
      if (!first) out_.add(',');
      at = *at == ':' ? translate_keyword(at + 1) : translate_other_key(at);
      if (!at || (at = skip_space(at)) == end_) return nullptr;
      out_.add(':');
      if (!(at = translate_value(at, depth))) return nullptr;
    }
  }

  const char* translate_other_key(const char* at) {
    if (*at == '"') return translate_string(at);
    if (!quotes_integer_keys_) return nullptr;
    out_.add('"');
    const char* end = translate_number(at);
    out_.add('"');
    return end && skip_class(at + 1, DIGIT) == end ? end : nullptr;
  }

  const char* translate_list(const char* at, char closing, int depth) {
    out_.add('[');
    for (bool first = true; (at = skip_space(at)) != end_; first = false) {
      if (*at == closing) return out_.add(']'), at + 1;
      if (!first) out_.add(',');
      if (!(at = translate_value(at, depth))) break;
    }
    return nullptr;
  }

  // Skips `:index` and its number, if they come next.
  const char* skip_index_field(const char* at) {
    constexpr std::string_view FIELD = ":index ";
    if (!std::string_view(at, end_).starts_with(FIELD)) return at;
    const char *begin = at + FIELD.size(), *end = skip_class(begin, DIGIT);
    if (end == begin || !ends_token(end)) return at;
    dropped_index = true;
    return skip_space(end);
  }

  // Translates a set, or a tagged value without its tag.
  const char* translate_tagged(const char* at, int depth) {
    if (at != end_ && *at == '{') return translate_set(at + 1, depth);
    if (at == end_ || !is_in_class(*at, LETTER)) return nullptr;
    while (!ends_token(at)) at++;
    if ((at = skip_space(at)) == end_) return nullptr;
    return *at == '#' ? translate_other_value(at, depth) : translate_value(at, depth - 1);
  }

  // Returns whether JSON text has a decimal or a `\u` escape, whose spelling would affect the order
  // of a set.
  static bool has_other_spellings(std::string_view json) {
    bool quoted = false;
    for (size_t i = 0; i < json.size(); i++) {
      quoted ^= json[i] == '"';
      if (json[i] == '\\' && json[++i] == 'u') return true;
      bool follows_digit = i > 0 && is_digit(json[i - 1]);
      if (!quoted && follows_digit && (json[i] == '.' || (json[i] | 32) == 'e')) return true;
    }
    return false;
  }

  // Sorts the elements, so that equal sets become equal lists.
  const char* translate_set(const char* at, int depth) {
    size_t begin = out_.size();
    std::vector<std::string> elements;
    while ((at = skip_space(at)) != end_ && *at != '}') {
      if (!(at = translate_value(at, depth))) return nullptr;
      elements.emplace_back(out_.text().substr(begin));
      if (has_other_spellings(elements.back())) return nullptr;
      out_.truncate(begin);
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

  const char* translate_string(const char* begin) {
    constexpr std::string_view ESCAPED = "\"\\nrtbfu";
    for (const char* at = begin + 1; at != end_; at++) {
      if (static_cast<unsigned char>(*at) < 0x20) break;
      if (*at == '"') return copy_to_output(begin, at + 1), at + 1;
      if (*at == '\\' && (++at == end_ || ESCAPED.find(*at) == ESCAPED.npos)) break;
    }
    return nullptr;
  }

  const char* translate_keyword(const char* at) {
    const char* end = skip_class(at, NAME);
    if (end == at || !ends_token(end)) return nullptr;
    out_.add('"');
    copy_to_output(at, end);
    out_.add('"');
    return end;
  }

  const char* translate_number(const char* at) {
    const char* end = at + number_size({at, end_});
    if (end == at || !ends_token(end)) return nullptr;
    copy_to_output(at, end);
    return end;
  }

  const char* translate_symbol(const char* at) {
    const char* end = skip_class(at, NAME);
    if (!is_in_class(*at, LETTER) || !ends_token(end)) return nullptr;
    std::string_view text(at, end);
    if (equals_literal(text, "nil")) return out_.add("null"), end;
    if (!equals_literal(text, "true") && !equals_literal(text, "false"))
      return translate_keyword(at);
    copy_to_output(at, end);
    return end;
  }
};

}  // namespace harness
