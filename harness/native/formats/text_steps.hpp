// Parses the values of a history's operations into transaction steps.
#pragma once
#include "formats/operations.hpp"
#include "formats/values.hpp"
#include "isolation/recorded_steps.hpp"

namespace harness::transactions {

// Builds `Steps`, the micro-operations of all transactions, from the JSON text of each operation's
// value, such as [["r", 1, 5], ["w", 2, 6]]. It supplies the fields of each micro-operation to
// `StepsBuilder`.
class JsonStepParser {
 public:
  // - `grouped`: whether each value is a pair [group, steps], where each group is a separate key
  //   space.
  // - `initial`: the initial value of registers as JSON, or empty for nil.
  // - `whole`: keys that are registers whose values happen to be lists, rather than append-only
  //   lists.
  // - `progress`: called with the number of bytes read so far.
  template <typename Progress>
  JsonStepParser(const std::vector<Operation>& all, bool grouped, const std::string& initial,
                 const std::set<int32_t>& whole, Progress progress)
      : values_(), recorded_(initial.empty() ? NIL : values_.token(initial), whole) {
    for (const Operation& each : all) {
      recorded_.begin(each.process, each.call, each.ret,
                      each.ended == CompletionType::ok     ? Outcome::committed
                      : each.ended == CompletionType::fail ? Outcome::aborted
                                                           : Outcome::unknown);
      json_ = JsonScanner(each.value());
      Token group = 0;
      if (grouped) {
        recorded_.check(json_.consume('['));
        group = values_.token(json_);
        recorded_.check(json_.consume(','));
      }
      read_transaction(group);
      recorded_.check(!grouped || json_.consume(']'));
      recorded_.steps.end();
      progress(each.line);
    }
    recorded_.check(!has_ranges_ || !values_.has_unordered_numbers);
  }

  Steps steps() { return recorded_.take(); }

  // --- the `Source` interface of `StepsBuilder::add`: each method consumes one part of a step

  std::string_view what() {
    recorded_.check(json_.consume('['));
    std::string_view text = json_.consume_value();
    return text.starts_with('"') ? text.substr(1, text.size() - 2) : std::string_view();
  }
  Token key() {
    recorded_.check(json_.consume(','));
    Token found = values_.token(json_);
    recorded_.check(json_.consume(','));
    json_.skip_space();
    return found;
  }
  bool is_list() const { return json_.peek() == '['; }
  void list(Steps& steps, int32_t key) { read_list(steps, json_.consume_validated_list(), key); }
  Token value() { return values_.token(json_); }
  void skip() { json_.consume_value(); }
  bool select(RangeQuery& found, bool known) {
    if (!json_.consume(',') || !json_.consume('{')) return false;
    while (!json_.consume('}')) {
      std::string_view name = json_.consume_string();
      if ((name != "keys" && name != "values") || !json_.consume(':')) return false;
      if (!read_range(name == "keys" ? found.keys : found.values)) return false;
      json_.consume(',');
    }
    if (!json_.consume(',')) return false;
    if (!known) return skip(), true;
    if (!json_.consume('[')) return false;
    while (!json_.consume(']')) {
      if (!json_.consume('[')) return false;
      Token row_key = value();
      if (!json_.consume(',')) return false;
      found.rows.push_back({row_key, value()});
      if (!json_.consume(']')) return false;
      json_.consume(',');
    }
    return true;
  }

 private:
  ValueTokens values_;  // declared before `recorded_`, whose initializer uses it
  StepsBuilder recorded_;
  JsonScanner json_{""};
  std::vector<Token> list_;
  bool has_ranges_ = false;

  // Consumes the range of a query, which is [low, high] or null. Returns false if it is malformed.
  bool read_range(TokenRange& found) {
    if (!json_.consume('[')) return value() == NIL;
    has_ranges_ = true;
    found.low = value();
    if (!json_.consume(',')) return false;
    found.high = value();
    return found.is_valid() && json_.consume(']');
  }

  // Consumes the list of steps of the current transaction.
  void read_transaction(Token group) {
    json_.skip_space();
    if (json_.peek() != '[') {  // a value that is falsy in Python has no steps
      std::string_view literal = json_.consume_value();
      return recorded_.check(equals_literal(literal, "null") || equals_literal(literal, "{}") ||
                             equals_literal(literal, "false") || equals_literal(literal, "0") ||
                             equals_literal(literal, "\"\""));
    }
    json_.consume('[');
    if (json_.consume(']')) return;
    do {
      recorded_.add(*this, group);
      recorded_.check(json_.consume(']'));
    } while (json_.consume(','));
    recorded_.check(json_.consume(']'));
  }

  // The text of the longest list read from a key, and the end offset of each element. Most reads
  // are recognized as a prefix or an extension of this text, which is much faster than parsing
  // their elements.
  struct LongestListText {
    std::string_view text;
    std::vector<uint32_t> ends;
  };
  std::vector<LongestListText> longest_;  // by key

  // Adds a read of the list whose JSON text is `whole`.
  void read_list(Steps& steps, std::string_view whole, int32_t key) {
    whole = whole.substr(1, whole.size() - 2);
    if (key >= static_cast<int32_t>(longest_.size())) longest_.resize(key + 1);
    LongestListText& known = longest_[key];
    std::string_view text = strip_own_appends(steps, whole, key);
    size_t both = std::min(text.size(), known.text.size());
    size_t length = key < steps.keys() ? steps.longest[key].elements.size() : 0;
    if (text.data() && known.ends.size() == length &&
        text.substr(0, both) == known.text.substr(0, both)) {
      // Fast path: the text is a prefix or an extension of the longest list's text.
      list_.clear();
      if (both == known.text.size() && (both == 0 || text.size() == both || text[both] == ',')) {
        size_t begin = both + (both > 0 && text.size() > both);
        parse_elements(text.substr(begin), begin, known.ends);
        known.text = text;
        return steps.add_prefix_read(key, length, list_);
      }
      auto end = std::lower_bound(known.ends.begin(), known.ends.end(), text.size());
      if (text.empty() || (end != known.ends.end() && *end == text.size()))
        return steps.add_prefix_read(key, text.empty() ? 0 : end - known.ends.begin() + 1, {});
    }
    // Slow path: parse all elements, and remember the text if this is the longest list.
    list_.clear();
    std::vector<uint32_t> ends;
    parse_elements(whole, 0, ends);
    steps.add_list_read(key, list_);
    size_t others = ends.size() - std::min(ends.size(), steps.own_appends(key).count);
    bool is_longest = steps.value.back() == static_cast<int64_t>(others) &&
                      steps.longest[key].elements.size() == others;
    if (!is_longest || others == 0) return;
    known.text = whole.substr(0, ends[others - 1]);
    ends.resize(others);
    known.ends = std::move(ends);
  }

  // Returns a list's text without the transaction's own appends. Returns a null view if the list
  // does not end with them, or if only parsing its elements could tell.
  std::string_view strip_own_appends(const Steps& steps, std::string_view text, int32_t key) {
    bool ends_with_own = steps.for_each_own_append(key, [&](Token each) {
      size_t comma = text.rfind(',');
      std::string_view element = text.substr(comma == text.npos ? 0 : comma + 1);
      if (element.empty() || element.find_first_not_of("0123456789") != element.npos ||
          values_.token(element) != each)
        return false;
      text = text.substr(0, comma == text.npos ? 0 : comma);
      return true;
    });
    if (!ends_with_own) return {};
    return text;
  }

  // Appends the tokens of the comma-separated values in `text` to `list_`, and their end offsets to
  // `ends`. `begin` is the offset of `text` within the whole list.
  void parse_elements(std::string_view text, size_t begin, std::vector<uint32_t>& ends) {
    JsonScanner json(text);
    json.skip_space();
    while (!json.is_done()) {
      list_.push_back(values_.token(json));
      ends.push_back(static_cast<uint32_t>(begin + (json.position() - text.data())));
      if (!json.consume(',')) break;
    }
  }
};

}  // namespace harness::transactions
