// Splits a table, JSON Lines or a JSON array of objects into rows of cells, without interpreting
// them. Other syntax throws `UnsupportedInput`.
#pragma once
#include <deque>
#include <string>
#include <vector>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "formats/json.hpp"

namespace harness::records {

// The syntax of a file of records.
struct Syntax {
  char delimiter = 0;  // 0 for JSON
  size_t header_line = 0;
  std::vector<std::string> names;   // by field; reading JSON adds the names that it finds
  std::vector<std::string> nested;  // objects whose members are fields, such as `Input.Key`
  // The offsets of an array of records within a JSON object, or 0. Reading sets `list_end`.
  size_t list_begin = 0, list_end = 0;
};

struct Row {
  // By field: JSON text, or a table's cell without quotes and padding. Absent cells have no data.
  std::vector<std::string_view> cells;
  std::string_view text;  // the whole row
  size_t line = 0;        // in a JSON array, the position of the row instead

  std::string_view cell(size_t field) const {
    return field < cells.size() ? cells[field] : std::string_view();
  }
};

// A cursor over the rows of a file. The cells that were in quotes are valid until it moves.
class RowReader : public Row {
 public:
  RowReader(std::string_view file, Syntax& syntax)
      : syntax_(syntax),
        begin_(file.data()),
        at_(begin_ + std::min(syntax.list_begin, file.size())),
        end_(begin_ + file.size()) {
    is_array_ = !syntax.delimiter && consume('[');
  }

  // Moves to the next row. Returns false at the end of the file.
  bool next() {
    if (!syntax_.delimiter) return next_object();
    while (at_ < end_) {
      if (!read_plain_table_row()) read_table_row();
      if (line > syntax_.header_line && !text.empty()) return true;
    }
    return false;
  }

 private:
  static constexpr size_t MAX_FIELDS = 200, MAX_QUOTED_BYTES = 1 << 24;
  Syntax& syntax_;
  const char *begin_, *at_, *end_;
  size_t next_line_ = 1, next_field_ = 0;
  bool is_array_ = false;
  std::deque<std::string> unquoted_;  // by field; a deque, because `cells` points into it

  [[gnu::always_inline]] bool skip(char c) { return at_ < end_ && *at_ == c && ++at_; }

  // Splits a short row without quotes or padding, as most are, by comparing 16 bytes at a time.
  // Returns false for any other row.
  bool read_plain_table_row() {
#ifdef __SSE2__
    constexpr int MAX_BYTES = 64;
    const char* begin = at_;
    if (end_ - begin < MAX_BYTES) return false;
    uint64_t delimiters = 0, others = 0;  // a bit for each byte
    for (int i = 0; i < MAX_BYTES && !others; i += 16) {
      __m128i block = _mm_loadu_si128(reinterpret_cast<const __m128i*>(begin + i));
      uint64_t found = _mm_movemask_epi8(_mm_cmpeq_epi8(block, _mm_set1_epi8(syntax_.delimiter)));
      // Spaces and line ends sort before the quote.
      uint64_t low = _mm_movemask_epi8(_mm_cmplt_epi8(block, _mm_set1_epi8('"' + 1)));
      delimiters |= found << i;
      others |= (low & ~found) << i;
    }
    if (!others || syntax_.delimiter == ' ') return false;
    const char *end = begin + std::countr_zero(others), *from = begin;
    const char* newline = end + (*end == '\r' && end + 1 < end_);
    if (*newline != '\n') return false;
    size_t count = 0;
    for (delimiters &= (others - 1) & ~others;; delimiters &= delimiters - 1) {
      const char* to = delimiters ? begin + std::countr_zero(delimiters) : end;
      if (count == cells.size()) cells.emplace_back();
      cells[count++] = {from, to};
      if (!delimiters) break;
      from = to + 1;
    }
    if (count < cells.size()) cells.resize(count);
    line = next_line_++;
    text = {begin, end};
    at_ = newline + 1;
    return true;
#else
    return false;
#endif
  }

  void read_table_row() {
    const char *begin = at_, delimiter = syntax_.delimiter;
    auto first_cell_end = [delimiter](uint64_t word) {
      using words::first_equal;
      return first_equal(word, delimiter) | first_equal(word, '\n') | first_equal(word, '\r');
    };
    line = next_line_++;
    size_t count = 0;
    do {
      const char *from = at_, *to;
      if (skip('"')) {
        std::string_view quoted = read_quoted_cell(count);
        from = quoted.data();
        to = from + quoted.size();
      } else {
        at_ = to = words::find(from, end_, first_cell_end);
      }
      while (from < to && *from == ' ') from++;
      while (from < to && to[-1] == ' ') to--;
      if (count == cells.size()) cells.emplace_back();
      cells[count++] = {from, to};
    } while (count < MAX_FIELDS && skip(delimiter));
    if (count < cells.size()) cells.resize(count);
    text = {begin, at_};
    skip('\r');
    if (!skip('\n') && at_ < end_) throw UnsupportedInput();
  }

  std::string_view read_quoted_cell(size_t field) {
    if (unquoted_.size() <= field) unquoted_.resize(field + 1);
    std::string& found = unquoted_[field];
    found.clear();
    while (at_ < end_ && found.size() < MAX_QUOTED_BYTES) {
      char c = *at_++;
      if (c == '"' && !skip('"')) return found;
      next_line_ += c == '\n' || (c == '\r' && at_ < end_ && *at_ != '\n');
      found += c;
    }
    throw UnsupportedInput();
  }

  void skip_space() {
    const char* at = at_;
    if (at < end_ && *at == ' ') at++;
    for (; at < end_ && *at <= ' ' && (*at == ' ' || *at == '\n' || *at == '\r' || *at == '\t');
         at++)
      next_line_ += *at == '\n';
    at_ = at;
  }
  bool consume(char c) { return skip(c) || (skip_space(), skip(c)); }
  void expect(char c) {
    if (!consume(c)) throw UnsupportedInput();
  }

  bool is_at_comment() const {
    std::string_view rest(at_, end_);
    return (rest.starts_with('#') || rest.starts_with("//")) && (at_ == begin_ || at_[-1] == '\n');
  }

  bool next_object() {
    if (is_array_ && line && !consume(',')) {
      expect(']');
      syntax_.list_end = at_ - begin_;
      skip_space();
      if (at_ < end_ && !syntax_.list_begin) throw UnsupportedInput();
      return false;
    }
    for (skip_space(); !is_array_ && is_at_comment(); skip_space())
      at_ = std::find(at_, end_, '\n');
    if (!is_array_ && at_ == end_) return false;
    if (!is_array_ && line == next_line_) throw UnsupportedInput();
    line = is_array_ ? line + 1 : next_line_;
    const char* begin = at_;
    cells.assign(syntax_.names.size(), {});
    next_field_ = 0;
    read_members({});
    text = {begin, at_};
    if (!is_array_ && text.find('\n') != text.npos) throw UnsupportedInput();
    return true;
  }

  void read_members(std::string_view parent) {
    expect('{');
    if (consume('}')) return;
    std::string dotted;
    do {
      skip_space();
      size_t field = next_field_;
      if (!parent.empty() || !skip_expected_name()) {
        std::string_view name = read_string();
        if (!parent.empty()) name = dotted.assign(parent).append(".").append(name);
        expect(':');
        field = field_named(name);
      }
      skip_space();
      if (cells[field].data()) throw UnsupportedInput();
      if (at_ < end_ && *at_ == '{' && std::ranges::count(syntax_.nested, syntax_.names[field])) {
        cells[field] = "{}";
        read_members(std::string(syntax_.names[field]));
      } else {
        cells[field] = read_value();
      }
    } while (consume(','));
    expect('}');
  }

  // Consumes `"NAME":` if NAME is the next field. Most rows have the same fields in the same order.
  bool skip_expected_name() {
    if (next_field_ >= syntax_.names.size()) return false;
    std::string_view name = syntax_.names[next_field_];
    const char* at = at_;
    if (static_cast<size_t>(end_ - at) < name.size() + 3 || *at++ != '"') return false;
    for (char c : name)
      if (*at++ != c) return false;
    if (at[0] != '"' || at[1] != ':') return false;
    at_ = at + 2;
    next_field_++;
    return true;
  }

  size_t field_named(std::string_view name) {
    auto& names = syntax_.names;
    if (next_field_ >= names.size() || names[next_field_] != name) {
      next_field_ = std::ranges::find(names, name) - names.begin();
      if (next_field_ == names.size()) {
        if (names.size() == MAX_FIELDS || name.find('\\') != name.npos) throw UnsupportedInput();
        names.emplace_back(name);
        cells.emplace_back();
      }
    }
    return next_field_++;
  }

  // Returns the text between the quotes of a string.
  std::string_view read_string() {
    expect('"');
    const char *begin = at_, *at = end_of_string(at_);
    at_ = at + 1;
    return {begin, at};
  }

  // Finds the end of a value. `CellShapes` validates it, or leaves that to Python.
  std::string_view read_value() {
    const char *begin = at_, *at = words::skip_digits(at_, end_);
    for (size_t depth = 0; at < end_;) {
      char c = *at++;
      if (!depth && (c == ',' || c == '}' || c == ']' || c <= ' ')) {
        at--;
        break;
      }
      if (c == '"') {
        at = end_of_string(at) + 1;
        if (!depth) break;
      } else {
        depth += (c == '[' || c == '{') - (c == ']' || c == '}');
      }
    }
    at_ = at;
    return {begin, at};
  }

  // Returns the closing quote of a string, given the start of its contents.
  const char* end_of_string(const char* at) const {
    while (at < end_ && *at != '"') at += *at == '\\' && at + 1 < end_ ? 2 : 1;
    if (at == end_) throw UnsupportedInput();
    return at;
  }
};

}  // namespace harness::records
