// Transactions in columnar form, with one row per step (micro-operation).
//
// Values are represented by tokens: integers that are equal exactly when the values are. A read of
// a list sees all earlier appends, so consistent reads of a list are prefixes of the longest one.
// Only that longest read is stored, plus the length of the others, so a read costs constant memory.
//
// The token NIL stands for the initial value. If that value is nil, writing it deletes a key.
#pragma once
#include <algorithm>
#include <cstdint>
#include <limits>
#include <span>
#include <stdexcept>
#include <vector>

#include "history.hpp"

namespace harness::transactions {

// Stands for a value. Two tokens are equal exactly when their values are.
using Token = int64_t;
constexpr Token NIL = std::numeric_limits<Token>::min();  // the value of a key before it is written
constexpr Token EXPLICIT_NIL = NIL + 1;  // a read of nil, when keys start with another value
constexpr Token EMPTY_LIST = NIL + 2;    // an empty list, which may also stand for nil
// The token RANGE_MISS + i stands for a key that a range query did not return: the key was nil, or
// its value was outside `Steps::ranges[i]`.
constexpr Token RANGE_MISS = NIL + 16;
// The end time of a transaction of unknown outcome.
constexpr int64_t FOREVER = std::numeric_limits<int64_t>::max();

// An inclusive range of numbers, where a NIL bound means unbounded. The tokens of numbers are even,
// and ordered like the numbers.
struct TokenRange {
  Token low = NIL, high = NIL;

  bool is_valid() const {
    auto is_number = [](Token token) {
      return token == NIL || (token % 2 == 0 && token > EMPTY_LIST);
    };
    return is_number(low) && is_number(high);
  }
  bool is_unbounded() const { return low == NIL && high == NIL; }
  // Returns whether a value is in the range. An unbounded range contains every value except nil.
  bool contains(Token token) const {
    if (token == NIL || is_unbounded()) return token != NIL;
    bool is_number = token % 2 == 0 && token > EMPTY_LIST;
    return is_number && low <= token && (high == NIL || token <= high);
  }
  bool operator==(const TokenRange&) const = default;
};

enum class Outcome : uint8_t { committed, unknown, aborted };
// The type of a micro-operation. `list` is a read that returned a list.
enum class Step : uint8_t { read, write, append, list };

// Thrown if the history cannot be checked, for example because a value is appended twice.
// `transactions` lists the transactions at fault.
struct MalformedHistory : std::runtime_error {
  std::vector<int32_t> transactions;
  explicit MalformedHistory(std::vector<int32_t> involved)
      : std::runtime_error("a malformed transaction"), transactions(std::move(involved)) {}
};

// Assigns dense ids to keys or sessions, in order of first appearance. Each is identified by a
// token (its name, encoded as an integer) and a group, which serves as a namespace.
class TokenIds {
 public:
  // Calls `visit(group, token, id)` for each pair.
  template <typename Visit>
  void for_each(Visit visit) const {
    for (size_t token = 0; token < small_.size(); token++)
      if (small_[token] >= 0) visit(0, static_cast<Token>(token), small_[token]);
    for (const Pair& entry : pairs_) visit(entry.group, entry.token, entry.number);
  }

  // Returns the id of a (group, token) pair, and assigns the next id to a new pair.
  int32_t id_of(Token group, Token token) {
    // The common case, a small token without a group, is an array lookup.
    if (group == 0 && token >= 0 && token < DIRECT_TOKEN_LIMIT) {
      if (token >= static_cast<Token>(small_.size()))
        small_.resize(std::max<size_t>(token + 1, 2 * small_.size()), -1);
      int32_t& entry = small_[token];
      return entry < 0 ? entry = count_++ : entry;
    }
    if (2 * pairs_.size() >= slots_.size()) grow();
    size_t at = find_slot(group, token);
    if (slots_[at] < 0) {
      slots_[at] = static_cast<int32_t>(pairs_.size());
      pairs_.push_back({group, token, count_++});
    }
    return pairs_[slots_[at]].number;
  }

 private:
  struct Pair {
    Token group, token;
    int32_t number;
  };
  static constexpr Token DIRECT_TOKEN_LIMIT = 1 << 20;

  int32_t count_ = 0;
  std::vector<int32_t> small_;  // the ids of small tokens outside any namespace, indexed by token
  std::vector<Pair> pairs_;     // the remaining (group, token) pairs, with their ids
  // A hash table with linear probing, of indexes in `pairs_`.
  std::vector<int32_t> slots_ = std::vector<int32_t>(64, -1);

  size_t find_slot(Token group, Token token) const {
    size_t mask = slots_.size() - 1;
    size_t at =
        mix_bits(static_cast<uint64_t>(token) ^ mix_bits(static_cast<uint64_t>(group))) & mask;
    auto is_other = [&](const Pair& entry) { return entry.group != group || entry.token != token; };
    while (slots_[at] >= 0 && is_other(pairs_[slots_[at]])) at = (at + 1) & mask;
    return at;
  }

  void grow() {
    slots_.assign(2 * slots_.size(), -1);
    for (size_t i = 0; i < pairs_.size(); i++)
      slots_[find_slot(pairs_[i].group, pairs_[i].token)] = static_cast<int32_t>(i);
  }
};

// A list as a committed transaction read it, without that transaction's own appends.
struct ListRead {
  std::vector<Token> elements;
  int32_t reader = -1;
};

// The transactions of a history and their steps, as parallel arrays.
//
// For a step that reads a list, `value` is the length of a prefix of `longest`, or ~i for
// `irregular[i]`. An irregular read is stored in full. It either diverges from the longest read, or
// lacks the reader's own appends.
struct Steps {
  // Columns indexed by transaction, in order of invocation.
  std::vector<int32_t> session;
  std::vector<int64_t> began, ended;  // positions in the history; FOREVER if unknown
  std::vector<Outcome> outcome;
  // The index of the transaction's first step, plus an end sentinel.
  std::vector<uint32_t> first{0};
  // Columns indexed by step.
  std::vector<Step> what;
  std::vector<int32_t> key;
  std::vector<int64_t> value;
  // By step: the first step of the same statement. A range query is one statement that expands into
  // many reads. Empty if there are no range queries.
  std::vector<uint32_t> statement;
  // Columns indexed by key.
  std::vector<ListRead> longest;  // the longest list that was read from the key
  std::vector<uint8_t> appended;  // whether the key is a list rather than a register

  std::vector<TokenRange> ranges;  // the value ranges of range queries; see RANGE_MISS

  // Whether keys start with a value other than nil. Writing NIL then restores that value, which is
  // an ordinary write and not a deletion.
  bool has_initial_value = false;

  // List reads that are not a prefix of the longest read.
  std::vector<ListRead> irregular;
  // By entry of `irregular`: whether the list read lacks the reader's own appends.
  std::vector<uint8_t> lacks_own_appends;

  int32_t size() const { return static_cast<int32_t>(session.size()); }
  // `statement_begin` and `statement_end` return the bounds [begin, end) of the statement that
  // contains `step`.
  uint32_t statement_begin(uint32_t step) const {
    return statement.empty() ? step : statement[step];
  }
  uint32_t statement_end(uint32_t step) const {
    uint32_t end = step + 1;
    while (end < statement.size() && statement[end] == statement[step]) end++;
    return end;
  }
  // Returns whether `t` is known to have ended. Otherwise it may take effect at any later time, so
  // it precedes no other transaction of its session.
  bool has_ended(int32_t t) const { return ended[t] != FOREVER; }
  int32_t transaction_of(uint32_t step) const {
    return static_cast<int32_t>(std::ranges::upper_bound(first, step) - first.begin() - 1);
  }
  int32_t keys() const { return static_cast<int32_t>(longest.size()); }

  // Reserves capacity for `steps` steps and as many transactions. Untouched pages cost no memory.
  void reserve(size_t steps) {
    for (auto* column : {&session, &key}) column->reserve(steps);
    for (auto* column : {&began, &ended, &value}) column->reserve(steps);
    outcome.reserve(steps);
    first.reserve(steps + 1);
    what.reserve(steps);
  }

  // Returns whether a read found no value, either at all or within the range that it queried.
  bool found_no_value(uint32_t step) const { return value[step] == NIL || is_range_miss(step); }
  // Returns whether `step` stands for a key that a range query did not return.
  bool is_range_miss(uint32_t step) const {
    return what[step] == Step::read && value[step] >= RANGE_MISS &&
           value[step] < RANGE_MISS + static_cast<Token>(ranges.size());
  }
  // Returns whether a read that found no value is consistent with the key holding `token`.
  bool is_consistent_with_miss(uint32_t step, Token token) const {
    return token == NIL ||
           (is_range_miss(step) && !ranges[value[step] - RANGE_MISS].contains(token));
  }

  // Starts a transaction. `add` and `add_list_read` add steps to it until `end` is called.
  void begin(int32_t session_id, int64_t at, int64_t end_at, Outcome result) {
    session.push_back(session_id);
    began.push_back(at);
    ended.push_back(end_at);
    outcome.push_back(result);
    own_.clear();
  }

  // Adds a register read, a write or an append to the current transaction.
  void add(Step kind, int32_t key_id, Token token) {
    ensure_key(key_id);
    if (kind == Step::append) {
      appended[key_id] = 1;
      auto [count, last] = own_appends(key_id);
      own_.push_back({token, last});
      last_own_[key_id] = {size(), {count + 1, static_cast<int32_t>(own_.size()) - 1}};
    }
    what.push_back(kind);
    key.push_back(key_id);
    value.push_back(token);
  }

  // Adds a read of the list `seen`, which must end with the current transaction's own appends.
  void add_list_read(int32_t key_id, std::span<const Token> seen) {
    size_t own = own_appends(key_id).count, at = seen.size();
    bool ends_with_own = own <= seen.size() && for_each_own_append(key_id, [&](Token appended_) {
                           return seen[--at] == appended_;
                         });
    add_list_contents(key_id, ends_with_own ? seen.first(seen.size() - own) : seen, !ends_with_own);
  }

  // The number of the current transaction's appends to one key, and the index of the last one in
  // `own_`.
  struct OwnAppends {
    size_t count = 0;
    int32_t last = -1;
  };
  OwnAppends own_appends(int32_t key_id) const {
    bool has_appended = key_id < keys() && last_own_[key_id].transaction == size();
    return has_appended ? last_own_[key_id].own : OwnAppends{};
  }

  // Calls `visit` with the current transaction's appends to a key, newest first, until it returns
  // false. Returns whether all calls returned true.
  template <typename Visit>
  bool for_each_own_append(int32_t key_id, Visit visit) const {
    for (int32_t at = own_appends(key_id).last; at >= 0; at = own_[at].before)
      if (!visit(own_[at].token)) return false;
    return true;
  }

  // Adds a read of the first `length` elements of the longest list read from the key so far. If
  // `more` is not empty, the read covers that whole list and extends it by `more`.
  void add_prefix_read(int32_t key_id, size_t length, std::span<const Token> more) {
    ensure_key(key_id);
    ListRead& known = longest[key_id];
    if (!more.empty()) {
      known.elements.insert(known.elements.end(), more.begin(), more.end());
      known.reader = size() - 1;
    }
    what.push_back(Step::list);
    key.push_back(key_id);
    value.push_back(static_cast<int64_t>(length + more.size()));
  }

  // Adds a read of a list. `seen` excludes the transaction's own appends, unless some are missing.
  void add_list_contents(int32_t key_id, std::span<const Token> seen, bool misses_own_appends) {
    ensure_key(key_id);
    int64_t known = misses_own_appends ? -1 : merge_with_longest(key_id, seen);
    if (known < 0) {
      irregular.push_back({{seen.begin(), seen.end()}, size() - 1});
      lacks_own_appends.push_back(misses_own_appends);
      known = ~static_cast<int64_t>(irregular.size() - 1);
    }
    what.push_back(Step::list);
    key.push_back(key_id);
    value.push_back(known);
  }

  // Returns the list that a step read, as passed to `add_list_contents`.
  std::span<const Token> contents(uint32_t step) const {
    if (value[step] < 0) return irregular[~value[step]].elements;
    return std::span(longest[key[step]].elements).first(value[step]);
  }

  void end() {
    if (what.size() > std::numeric_limits<int32_t>::max())
      throw std::length_error("more than two billion steps");
    first.push_back(static_cast<uint32_t>(what.size()));
  }

  // Finalizes the steps. Returns the keys that are read as lists but written as registers. Such a
  // list is one register value, not a sequence of appends, so if there are any such keys, the
  // caller must build the steps again.
  //
  // `lists_are_values`: whether the initial value of registers is a list.
  std::vector<int32_t> finish(bool lists_are_values) {
    std::vector<int32_t> list_registers;
    if (std::ranges::find(what, Step::list) != what.end())
      list_registers = classify_list_keys(lists_are_values);
    if (std::ranges::find(value, EMPTY_LIST) != value.end()) read_empty_as_nil();
    return list_registers;
  }

 private:
  // An append of the current transaction, as a node in a linked list per key.
  struct OwnAppend {
    Token token;
    int32_t before;  // the transaction's previous append to the same key, or -1
  };
  // The appends to one key by the last transaction that appended to it.
  struct LastAppender {
    int32_t transaction = 0;  // 1 + the transaction's index, so that 0 means none
    OwnAppends own;
  };
  std::vector<OwnAppend> own_;          // the appends of the current transaction
  std::vector<LastAppender> last_own_;  // by key

  // Marks the keys that are lists. Returns the registers that were read as lists.
  std::vector<int32_t> classify_list_keys(bool lists_are_values) {
    std::vector<uint8_t> is_register(keys(), lists_are_values), read_as_list(keys());
    for (size_t i = 0; i < what.size(); i++) {
      is_register[key[i]] |= what[i] == Step::write || (what[i] == Step::read && value[i] != NIL);
      read_as_list[key[i]] |= what[i] == Step::list;
    }
    std::vector<int32_t> list_registers;
    for (int32_t k = 0; k < keys(); k++) {
      if (!read_as_list[k] || appended[k]) continue;
      if (is_register[k]) list_registers.push_back(k);
      appended[k] = !longest[k].elements.empty();
    }
    for (size_t i = 0; i < what.size(); i++) {  // an empty list read from a non-list key is nil
      if (what[i] != Step::list || appended[key[i]]) continue;
      what[i] = Step::read;
      value[i] = NIL;
    }
    return list_registers;
  }

  // Treats a read of an empty list as nil, unless an empty list may have been written to that key.
  void read_empty_as_nil() {
    std::vector<uint8_t> written(keys());
    for (int32_t t = 0; t < size(); t++)
      for (uint32_t i = first[t]; i < first[t + 1] && outcome[t] != Outcome::aborted; i++)
        written[key[i]] |= what[i] == Step::write && value[i] == EMPTY_LIST;
    for (size_t i = 0; i < what.size(); i++)
      if (what[i] == Step::read && value[i] == EMPTY_LIST && !written[key[i]]) value[i] = NIL;
  }

  void ensure_key(int32_t key_id) {
    if (key_id < keys()) return;
    longest.resize(key_id + 1);
    appended.resize(key_id + 1);
    last_own_.resize(key_id + 1);
  }

  // Extends the longest list read from the key if `seen` is longer. Returns the length of `seen`,
  // or -1 if neither list is a prefix of the other.
  int64_t merge_with_longest(int32_t key_id, std::span<const Token> seen) {
    ListRead& known = longest[key_id];
    size_t both = std::min(seen.size(), known.elements.size());
    if (!std::equal(seen.begin(), seen.begin() + both, known.elements.begin())) return -1;
    if (seen.size() > both || known.reader < 0) {
      known.elements.insert(known.elements.end(), seen.begin() + both, seen.end());
      known.reader = size() - 1;
    }
    return static_cast<int64_t>(seen.size());
  }
};

}  // namespace harness::transactions
