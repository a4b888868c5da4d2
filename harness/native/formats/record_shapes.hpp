// Reduces the cells of records to shapes. Cells of one shape, such as all ordinary integers, mean
// the same to the Python reader. Any other cell is a literal: only equal text has the same shape.
#pragma once
#include <bitset>
#include <functional>
#include <unordered_map>
#include <unordered_set>

#include "formats/record_rows.hpp"

namespace harness::records {

using Hash = uint64_t;
using words::hash_text;
using words::mix;

// Hashes a text after applying `fold` to each character.
template <typename Fold>
Hash hash_folded(std::string_view text, Fold fold) {
  Hash hash = text.size();
  uint64_t block = 0;
  for (size_t i = 0; i < text.size(); i++) {
    block = block << 8 | static_cast<unsigned char>(fold(text[i]));
    if (i % 8 == 7) hash = mix(hash, block);
  }
  return mix(hash, block);
}

// Hashes a cell, ignoring case and quotes.
inline Hash hash_word(std::string_view text) {
  if (text.size() > 1 && text.starts_with('"')) text = text.substr(1, text.size() - 2);
  return hash_folded(text, [](char c) { return c >= 'A' && c <= 'Z' ? c + 32 : c; });
}

// Hashes a text so that v17 equals v18, and req-3fa8 equals req-09bc: digits and hexadecimal ids
// never make a text an error message, so such texts can share one call of Python.
inline Hash hash_without_ids(std::string_view text) {
  Hash hash = 0;
  for (size_t at = text.find("\\u"); at != text.npos; at = text.find("\\u", at + 1))
    hash = mix(hash, hash_text(text.substr(at, 6)));  // these digits are not an id
  for (size_t begin = 0, end; begin < text.size(); begin = end + 1) {
    bool has_digit = false, is_hexadecimal = true;
    for (end = begin; end < text.size(); end++) {
      char c = text[end];
      if (c == '-' || c == ':' || c == '_' || c == '/' || c == '"') break;
      has_digit |= is_digit(c);
      is_hexadecimal &= is_digit(c) || (c >= 'a' && c <= 'f');
    }
    bool is_id = has_digit && is_hexadecimal && end - begin >= 4;
    std::string_view kept = is_id ? text.substr(end, 1) : text.substr(begin, end - begin + 1);
    hash = mix(hash + is_id, hash_folded(kept, [](char c) { return is_digit(c) ? '1' : c; }));
  }
  return hash;
}

// How a field is used. `harness.formats.record_shapes.Use` describes the members.
enum class Use { word, data, key, process, time, duration, metadata, unrecognized };

struct CellShape {
  Hash hash;
  bool is_literal = false;
};

class CellShapes {
 public:
  // Takes a string and whether it is JSON text. Returns whether it is nothing but data.
  using IsPlain = std::function<bool(std::string_view, bool)>;

  // `words` are literals in any field. An identifier is plain unless it contains one of `stems`.
  CellShapes(const std::vector<std::string>& words, std::vector<std::string> stems,
             IsPlain is_plain)
      : is_plain_(std::move(is_plain)), stems_(std::move(stems)) {
    for (const std::string& word : words) {
      words_.insert(hash_word(word));
      if (!is_number(word)) continue;
      numbers_.push_back(word);
      number_filter_[filter_bit(word)] = true;
    }
  }

  [[gnu::always_inline]] static CellShape literal(std::string_view cell) {
    return {hash_text(cell), true};
  }

  [[gnu::always_inline]] CellShape of(std::string_view cell, bool is_json, Use use) {
    if (cell.empty()) return literal(cell);
    if (words::is_short_natural(cell)) return is_word(cell) ? literal(cell) : CellShape{INTEGER};
    return of_other(cell, is_json, use);
  }

 private:
  CellShape of_other(std::string_view cell, bool is_json, Use use) {
    if (words::parse_unsigned(cell) > 0) return is_word(cell) ? literal(cell) : CellShape{INTEGER};
    if (is_number(cell)) return of_number(cell, use);
    if (cell[0] != '[' && cell[0] != '{') return of_text(cell, is_json, use);
    if (use == Use::key || use == Use::process) return literal(cell);
    if (use >= Use::metadata)  // only an empty collection differs from the others
      return cell.size() > 2 && is_valid_json(cell) ? CellShape{LIST} : literal(cell);
    try {
      JsonScanner json(cell);
      Hash found = of_value(json, 0);
      return json.is_done() ? CellShape{found} : literal(cell);
    } catch (const UnsupportedInput&) {
      elements_.clear();
      return literal(cell);
    }
  }

  enum : Hash { INTEGER = 1, REAL, TEXT, LIST, OBJECT };
  static constexpr size_t MAX_DEPTH = 20, MAX_TEXTS = 1 << 17;
  static constexpr size_t MIN_IDENTIFIER_CHARS = 6;
  IsPlain is_plain_;
  std::vector<std::string> stems_;
  std::unordered_set<Hash> words_;
  std::vector<std::string> numbers_;
  static constexpr int FILTER_BITS = 12;
  std::bitset<1 << FILTER_BITS> number_filter_;  // rules out most numbers without a search
  std::unordered_map<Hash, bool> plain_texts_;
  std::vector<Hash> elements_;  // a stack of the distinct shapes in each open collection
  std::string letters_;

  static bool is_valid_json(std::string_view cell) {
    try {
      return JsonScanner(cell).consume_value().size() == cell.size();
    } catch (const UnsupportedInput&) {
      return false;
    }
  }

  // Returns whether a table's cell may be a number that is too long or too large for `is_number`.
  static bool may_be_number(std::string_view cell) {
    if (cell.starts_with('-')) cell.remove_prefix(1);
    if (cell.empty() || !is_digit(cell[0])) return false;
    if (cell.size() > 1 && cell[0] == '0' && is_digit(cell[1])) return false;  // 007 is a string
    size_t exponent = cell.find_first_not_of("0123456789.");
    if (exponent == cell.npos) return std::ranges::count(cell, '.') <= 1;
    return (cell[exponent] | 32) == 'e' &&
           cell.find_first_not_of("0123456789+-", exponent + 1) == cell.npos;
  }

  [[gnu::always_inline]] static size_t filter_bit(std::string_view number) {
    return words::short_hash(words::load_prefix(number), FILTER_BITS);
  }

  [[gnu::always_inline]] bool is_word(std::string_view number) const {
    if (!number_filter_[filter_bit(number)]) return false;
    for (const std::string& word : numbers_)
      if (words::equal(word, number)) return true;
    return false;
  }

  CellShape of_number(std::string_view cell, Use use) const {
    if (is_word(cell)) return literal(cell);
    std::string_view digits = cell.substr(cell[0] == '-');
    bool is_whole = std::ranges::all_of(digits, [](char c) { return is_digit(c); });
    if (is_whole && digits[0] != '0') return {INTEGER};
    // The spelling of a decimal matters in a key: 1.10 is not 1.1.
    if (use == Use::key || use == Use::process) return literal(cell);
    size_t nonzero = digits.find_first_not_of("0.");
    return nonzero != digits.npos && is_digit(digits[nonzero]) ? CellShape{REAL} : literal(cell);
  }

  CellShape of_text(std::string_view cell, bool is_json, Use use) {
    if (is_json != (cell[0] == '"') || words_.contains(hash_word(cell))) return literal(cell);
    std::string_view text = is_json ? cell.substr(1, cell.size() - 2) : cell;
    size_t digits = 0, hexadecimal = 0;
    bool is_ascii = true;
    for (char c : text) {
      digits += is_digit(c);
      hexadecimal += ((c | 32) >= 'a' && (c | 32) <= 'f') || c == '-';
      is_ascii &= c >= ' ' && c <= '~';
    }
    // Processes are compared as text, but "3" is process 3, and an escape is another spelling.
    if (use == Use::process && (digits == text.size() || (is_json && cell.find('\\') != cell.npos)))
      return literal(cell);
    if (!is_json && may_be_number(cell)) return literal(cell);
    if (digits && digits + hexadecimal == text.size()) return {TEXT};  // such as a UUID
    if (use == Use::metadata && (is_json ? is_valid_json(cell) : is_ascii)) return {TEXT};
    if (plain_texts_.size() == MAX_TEXTS) plain_texts_.clear();
    auto [found, is_new] = plain_texts_.try_emplace(hash_without_ids(cell));
    if (is_new) found->second = is_plain_identifier(text) || is_plain_(cell, is_json);
    if (found->second) return {TEXT};
    // In an ignored field, messages that differ only in their numbers are the same evidence.
    return use >= Use::metadata ? CellShape{found->first} : literal(cell);
  }

  // Recognizes random ids and payloads, each of which would otherwise cost a call of Python.
  bool is_plain_identifier(std::string_view text) {
    letters_.clear();
    for (char c : text) {
      if (is_digit(c) || ((c | 32) >= 'a' && (c | 32) <= 'z'))
        letters_ += static_cast<char>(c | 32);
      else if (std::string_view("_-+/=").find(c) == std::string_view::npos)
        return false;
    }
    if (letters_.size() < MIN_IDENTIFIER_CHARS) return false;
    return std::ranges::none_of(
        stems_, [&](const std::string& stem) { return letters_.find(stem) != letters_.npos; });
  }

  // The shape of a collection is its length up to 4, the shapes of its first two elements, and the
  // set of the others' shapes. That distinguishes pairs, steps and lists of either.
  Hash of_value(JsonScanner& json, size_t depth) {
    bool is_list = json.consume('[');
    if (!is_list && !json.consume('{')) return of(json.consume_value(), true, Use::data).hash;
    if (depth == MAX_DEPTH) throw UnsupportedInput();
    Hash shape = is_list ? LIST : OBJECT, others = 0;
    if (json.consume(is_list ? ']' : '}')) return shape;
    size_t count = 0, base = elements_.size();
    do {
      Hash name = is_list ? 0 : of(json.consume_value(), true, Use::data).hash;
      if (!is_list && (json.position()[-1] != '"' || !json.consume(':'))) throw UnsupportedInput();
      Hash element = mix(name, of_value(json, depth + 1));
      if (++count <= 2) {
        shape = mix(shape, element);
      } else if (std::find(elements_.begin() + base, elements_.end(), element) == elements_.end()) {
        if (elements_.size() - base == 100) throw UnsupportedInput();  // bounds the linear search
        elements_.push_back(element);
        others += element;
      }
    } while (json.consume(','));
    elements_.resize(base);
    if (!json.consume(is_list ? ']' : '}')) throw UnsupportedInput();
    return mix(mix(shape, others), std::min<size_t>(count, 4));
  }
};

// How the cell of a completion relates to the same field of its invocation.
// `harness.formats.record_templates.Relation` describes the members.
enum class Relation { differs, fills_nils, equals };

// Consumes a value of each scanner. Returns whether the second differs only where the first is nil.
inline bool fills_nils(JsonScanner& first, JsonScanner& second) {
  first.skip_space();
  second.skip_space();
  if (first.peek() != '[' || second.peek() != '[') {
    std::string_view one = first.consume_value(), other = second.consume_value();
    return equals_literal(one, "null") || one == other;
  }
  first.consume('[');
  second.consume('[');
  for (;; first.consume(','), second.consume(',')) {
    bool first_ends = first.consume(']'), second_ends = second.consume(']');
    if (first_ends || second_ends) return first_ends && second_ends;
    if (!fills_nils(first, second)) return false;
  }
}

// Both cells must be variable, and therefore valid.
inline Relation relation_of(std::string_view invoked, std::string_view completed) {
  if (invoked == completed) return Relation::equals;
  if (!invoked.starts_with('[') || !completed.starts_with('[')) return Relation::differs;
  JsonScanner first(invoked), second(completed);
  return fills_nils(first, second) ? Relation::fills_nils : Relation::differs;
}

// Selects the rows that show whether an unrecognized field could matter: its first values in rows
// of each shape, and successive rows of a key or process in which it changes, or does not change.
class FieldEvidence {
 public:
  void add(std::vector<bool>& selected, Hash value, Hash shape, Hash key, Hash process) {
    if (values_.size() < MAX_VALUES) values_.insert(value);
    if (values_.contains(value) && in_shapes_.insert(mix(shape, value)).second)
      selected.back() = true;
    changes_.add(selected, key, value, false);
    repeats_.add(selected, process, value, true);
  }

 private:
  static constexpr size_t MAX_VALUES = 32, MAX_PAIRS = 32;
  struct Pairs {
    struct Previous {
      Hash value;
      size_t row;
    };
    std::unordered_map<Hash, Previous> by_group;
    size_t count = 0;

    void add(std::vector<bool>& selected, Hash group, Hash value, bool equal) {
      if (count == MAX_PAIRS) return;
      auto [previous, is_new] = by_group.try_emplace(group);
      if (!is_new && (previous->second.value == value) == equal) {
        selected[previous->second.row] = selected.back() = true;
        count++;
      }
      previous->second = {value, selected.size() - 1};
    }
  };
  std::unordered_set<Hash> values_, in_shapes_;
  Pairs changes_, repeats_;
};

}  // namespace harness::records
