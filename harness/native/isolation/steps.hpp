// Transactions as columns: one row a step, without an object for each.
//
// Values are tokens: numbers that are equal where the values are. Who reads a list sees all that
// was appended before, so that reads of a list that agree are prefixes of the longest one: only
// that one is kept, and how long the others are. The memory does not grow with the lists.
//
// To write nil removes a key.
#pragma once
#include <algorithm>
#include <cstdint>
#include <limits>
#include <span>
#include <stdexcept>
#include <vector>

#include "history.hpp"

namespace harness::transactions {

using Token = int64_t;
constexpr Token NIL = std::numeric_limits<Token>::min();  // what a key has before it is written
constexpr Token NOTHING = NIL + 1;  // nil, where the keys begin with another value
constexpr Token EMPTY = NIL + 2;    // a list without elements, which may also stand for nil
constexpr Token MISSED = NIL + 16;  // + i: nil, or a value outside of the range i of `Steps`
constexpr int64_t FOREVER = std::numeric_limits<int64_t>::max();

// Numbers between two tokens, which are NIL where it is open. Those of numbers are even, and in
// their order.
struct Range {
  Token low = NIL, high = NIL;

  bool is_right() const {
    auto is_number = [](Token token) { return token == NIL || (token % 2 == 0 && token > EMPTY); };
    return is_number(low) && is_number(high);
  }
  bool is_open() const { return low == NIL && high == NIL; }
  bool has(Token token) const {
    if (token == NIL || is_open()) return token != NIL;
    bool is_number = token % 2 == 0 && token > EMPTY;
    return is_number && low <= token && (high == NIL || token <= high);
  }
  bool operator==(const Range&) const = default;
};

enum class Outcome : uint8_t { committed, unknown, aborted };
enum class Step : uint8_t { read, write, append, list };  // list: a read of one

// Steps that no history may have. `transactions`: those that show it.
struct Malformed : std::runtime_error {
  std::vector<int32_t> transactions;
  explicit Malformed(std::vector<int32_t> its)
      : std::runtime_error("a malformed transaction"), transactions(std::move(its)) {}
};

// Numbers pairs of tokens from 0 on, in the order in which they are first seen.
class Numbers {
 public:
  // Call `visit` with each pair and its number.
  template <typename Visit>
  void each(Visit visit) const {
    for (size_t token = 0; token < small_.size(); token++)
      if (small_[token] >= 0) visit(0, static_cast<Token>(token), small_[token]);
    for (const Pair& its : pairs_) visit(its.group, its.token, its.number);
  }

  int32_t of(Token group, Token token) {
    if (group == 0 && token >= 0 && token < SMALL) {  // most are, and are found at once
      if (token >= static_cast<Token>(small_.size()))
        small_.resize(std::max<size_t>(token + 1, 2 * small_.size()), -1);
      int32_t& its = small_[token];
      return its < 0 ? its = count_++ : its;
    }
    if (2 * pairs_.size() >= slots_.size()) grow();
    size_t at = place(group, token);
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
  static constexpr Token SMALL = 1 << 20;

  int32_t count_ = 0;
  std::vector<int32_t> small_;  // by token of group 0: its number
  std::vector<Pair> pairs_;     // the others
  std::vector<int32_t> slots_ = std::vector<int32_t>(64, -1);

  size_t place(Token group, Token token) const {
    size_t mask = slots_.size() - 1;
    size_t at = mix(static_cast<uint64_t>(token) ^ mix(static_cast<uint64_t>(group))) & mask;
    auto is_other = [&](const Pair& its) { return its.group != group || its.token != token; };
    while (slots_[at] >= 0 && is_other(pairs_[slots_[at]])) at = (at + 1) & mask;
    return at;
  }

  void grow() {
    slots_.assign(2 * slots_.size(), -1);
    for (size_t i = 0; i < pairs_.size(); i++)
      slots_[place(pairs_[i].group, pairs_[i].token)] = static_cast<int32_t>(i);
  }
};

// A list as it was read by a committed transaction, without what that had appended itself.
struct Contents {
  std::vector<Token> elements;
  int32_t reader = -1;
};

// `value` of a step that reads a list: the length of a prefix of `longest`, or ~i for `odd[i]`. Odd
// lists are no prefix of the longest, nor is it one of them; or they lack the reader's own appends,
// and are kept whole.
struct Steps {
  // by transaction, in the order of their invocations
  std::vector<int32_t> session;
  std::vector<int64_t> began, ended;  // positions in the history, FOREVER where it is not known
  std::vector<Outcome> outcome;
  std::vector<uint32_t> first{0};  // of its steps; one more at the end
  // by step
  std::vector<Step> what;
  std::vector<int32_t> key;
  std::vector<int64_t> value;
  // by step, where there are selects: the first one that the same statement has read
  std::vector<uint32_t> statement;
  // by key
  std::vector<Contents> longest;
  std::vector<uint8_t> appended;  // whether it is a list

  std::vector<Range> ranges;  // of values that were looked for and not found

  std::vector<Contents> odd;
  std::vector<uint8_t> lacks_own;  // by odd list

  int32_t size() const { return static_cast<int32_t>(session.size()); }
  // The first step that was executed together with one, and the first that came later.
  uint32_t begin_of(uint32_t step) const { return statement.empty() ? step : statement[step]; }
  uint32_t end_of(uint32_t step) const {
    uint32_t end = step + 1;
    while (end < statement.size() && statement[end] == statement[step]) end++;
    return end;
  }
  // Whether a transaction is known to have ended: one that has not may take effect later, so it
  // precedes no other of its session.
  bool has_ended(int32_t t) const { return ended[t] != FOREVER; }
  int32_t keys() const { return static_cast<int32_t>(longest.size()); }

  // Make room for so many steps, and as many transactions. Pages that are not used cost nothing.
  void reserve(size_t steps) {
    for (auto* column : {&session, &key}) column->reserve(steps);
    for (auto* column : {&began, &ended, &value}) column->reserve(steps);
    outcome.reserve(steps);
    first.reserve(steps + 1);
    what.reserve(steps);
  }

  // Whether a step read that a key had no value, or none in some range.
  bool is_missing(uint32_t step) const { return value[step] == NIL || is_outside(step); }
  bool is_outside(uint32_t step) const {
    return what[step] == Step::read && value[step] >= MISSED &&
           value[step] < MISSED + static_cast<Token>(ranges.size());
  }
  // Whether such a step may have read a value.
  bool may_miss(uint32_t step, Token its) const {
    return its == NIL || (is_outside(step) && !ranges[value[step] - MISSED].has(its));
  }

  // Begin a transaction, to which `add` and `add_list` add steps until `end`.
  void begin(int32_t its_session, int64_t at, int64_t end_at, Outcome its) {
    session.push_back(its_session);
    began.push_back(at);
    ended.push_back(end_at);
    outcome.push_back(its);
    own_.clear();
  }

  void add(Step its, int32_t of_key, Token token) {
    make_room(of_key);
    if (its == Step::append) {
      appended[of_key] = 1;
      auto [count, last] = own_appends(of_key);
      own_.push_back({token, last});
      last_own_[of_key] = {size(), {count + 1, static_cast<int32_t>(own_.size()) - 1}};
    }
    what.push_back(its);
    key.push_back(of_key);
    value.push_back(token);
  }

  void add_list(int32_t of_key, std::span<const Token> seen) {
    size_t own = own_appends(of_key).count, at = seen.size();  // which the list must end with
    bool ends_with_own = own <= seen.size() &&
                         each_own(of_key, [&](Token appended_) { return seen[--at] == appended_; });
    add_contents(of_key, ends_with_own ? seen.first(seen.size() - own) : seen, !ends_with_own);
  }

  // What the transaction that was begun last has appended to a key. `last`: in `own_`.
  struct Own {
    size_t count = 0;
    int32_t last = -1;
  };
  Own own_appends(int32_t of_key) const {
    bool has_appended = of_key < keys() && last_own_[of_key].transaction == size();
    return has_appended ? last_own_[of_key].its : Own{};
  }

  // Call `visit` with each of these, the last one first, while it returns true; return whether it
  // did.
  template <typename Visit>
  bool each_own(int32_t of_key, Visit visit) const {
    for (int32_t at = own_appends(of_key).last; at >= 0; at = own_[at].before)
      if (!visit(own_[at].token)) return false;
    return true;
  }

  // Add a read of the first elements of the longest list, which has so many, and of others behind
  // all.
  void add_prefix(int32_t of_key, size_t length, std::span<const Token> more) {
    make_room(of_key);
    Contents& known = longest[of_key];
    if (!more.empty()) {
      known.elements.insert(known.elements.end(), more.begin(), more.end());
      known.reader = size() - 1;
    }
    what.push_back(Step::list);
    key.push_back(of_key);
    value.push_back(static_cast<int64_t>(length + more.size()));
  }

  // Add a read of a list. `seen`: without the transaction's own appends, unless it lacks some.
  void add_contents(int32_t of_key, std::span<const Token> seen, bool lacks_some) {
    make_room(of_key);
    int64_t known = lacks_some ? -1 : note(of_key, seen);
    if (known < 0) {
      odd.push_back({{seen.begin(), seen.end()}, size() - 1});
      lacks_own.push_back(lacks_some);
      known = ~static_cast<int64_t>(odd.size() - 1);
    }
    what.push_back(Step::list);
    key.push_back(of_key);
    value.push_back(known);
  }

  // The list that a step read, as `add_contents` got it.
  std::span<const Token> contents(uint32_t step) const {
    if (value[step] < 0) return odd[~value[step]].elements;
    return std::span(longest[key[step]].elements).first(value[step]);
  }

  void end() {
    if (what.size() > std::numeric_limits<int32_t>::max())
      throw std::length_error("more than two billion steps");
    first.push_back(static_cast<uint32_t>(what.size()));
  }

  // Tell the keys that are read as lists and written as registers: what is written to them are
  // whole lists, so their steps must be added again, as such. Where there are none, the steps are
  // complete.
  // `lists_are_values`: registers begin with a list.
  std::vector<int32_t> finish(bool lists_are_values) {
    std::vector<int32_t> wrong;
    if (std::ranges::find(what, Step::list) != what.end()) wrong = tell_lists(lists_are_values);
    if (std::ranges::find(value, EMPTY) != value.end()) read_empty_as_nil();
    return wrong;
  }

 private:
  struct Appended {
    Token token;
    int32_t before;  // what the transaction had appended to the same key, or -1
  };
  struct LastOwn {
    int32_t transaction = 0;  // the number of transactions then
    Own its;
  };
  std::vector<Appended> own_;      // by the transaction that was begun last
  std::vector<LastOwn> last_own_;  // by key

  // Note which keys are lists; return those that are registers and were read as lists.
  std::vector<int32_t> tell_lists(bool lists_are_values) {
    std::vector<uint8_t> plain(keys(), lists_are_values), listed(keys());
    for (size_t i = 0; i < what.size(); i++) {
      plain[key[i]] |= what[i] == Step::write || (what[i] == Step::read && value[i] != NIL);
      listed[key[i]] |= what[i] == Step::list;
    }
    std::vector<int32_t> wrong;
    for (int32_t k = 0; k < keys(); k++) {
      if (!listed[k] || appended[k]) continue;
      if (plain[k]) wrong.push_back(k);
      appended[k] = !longest[k].elements.empty();
    }
    for (size_t i = 0; i < what.size(); i++) {  // an empty list, and no key of lists
      if (what[i] != Step::list || appended[key[i]]) continue;
      what[i] = Step::read;
      value[i] = NIL;
    }
    return wrong;
  }

  // An empty list that was read stands for nil, unless it may have been written to its key.
  void read_empty_as_nil() {
    std::vector<uint8_t> written(keys());
    for (int32_t t = 0; t < size(); t++)
      for (uint32_t i = first[t]; i < first[t + 1] && outcome[t] != Outcome::aborted; i++)
        written[key[i]] |= what[i] == Step::write && value[i] == EMPTY;
    for (size_t i = 0; i < what.size(); i++)
      if (what[i] == Step::read && value[i] == EMPTY && !written[key[i]]) value[i] = NIL;
  }

  void make_room(int32_t of_key) {
    if (of_key < keys()) return;
    longest.resize(of_key + 1);
    appended.resize(of_key + 1);
    last_own_.resize(of_key + 1);
  }

  // Return the length of a list that agrees with the longest one, or -1.
  int64_t note(int32_t of_key, std::span<const Token> seen) {
    Contents& known = longest[of_key];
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
