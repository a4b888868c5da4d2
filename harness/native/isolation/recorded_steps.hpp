// Validates and interprets recorded micro-operations, `[what, key, value]`, to build `Steps`.
//
// The text parser and the reader of Python objects both use this class, so that they agree on what
// a step means.
#pragma once
#include <set>
#include <string_view>

#include "isolation/range_queries.hpp"

namespace harness::transactions {

// Builds `Steps` one transaction at a time, and throws `MalformedHistory` for an invalid step.
//
// The template argument `Source` yields the parts of one step, in order:
//   std::string_view what();                // empty if it is not a string
//   Token key();
//   bool is_list();                         // whether the value is a list
//   void list(Steps& steps, int32_t key);   // consumes the value and adds it as a list read
//   Token value();                          // consumes the value
//   void skip();                            // consumes and ignores the value
//   bool select(Select& found, bool known); // replaces key and value; false if malformed
class StepsBuilder {
 public:
  Steps steps;

  // `initial`: the initial value of registers. `whole`: keys that are registers whose values happen
  // to be lists, rather than append-only lists.
  StepsBuilder(Token initial, const std::set<int32_t>& whole) : initial_(initial), whole_(whole) {
    steps.has_initial_value = initial != NIL;
  }

  // Starts a transaction. `began` and `ended` are positions in the history.
  void begin(int32_t session, int64_t began, int64_t ended, Outcome outcome) {
    steps.begin(session, began, outcome == Outcome::committed ? ended : FOREVER, outcome);
  }

  // Reports the current transaction as malformed unless `is_valid`.
  void check(bool is_valid) const {
    if (!is_valid) throw MalformedHistory({steps.size() - 1});
  }

  // Adds a step to the current transaction. Each `group` is a separate key space.
  template <typename Source>
  void add(Source& source, Token group) {
    std::string_view what = source.what();
    if (what == "select") return add_range_query(source, group);
    int32_t key = keys_.id_of(group, source.key());
    if (what == "r" || what == "read") return add_read(source, key);
    bool is_delete = what == "delete", is_write = what == "w" || what == "write" || is_delete;
    check(is_write || what == "append");
    Token written = source.value();
    if (is_write && written == NIL)
      check(initial_ == NIL);  // otherwise the state after a deletion is ambiguous
    else
      check(!is_delete && written != NIL);
    if (is_write && written == initial_) written = NIL;
    steps.add(is_write ? Step::write : Step::append, key, written);
  }

  // Returns all steps that were added.
  Steps take() {
    if (!range_queries_.empty()) range_queries_.expand_into_reads(steps, keys_);
    return std::move(steps);
  }

 private:
  RangeQueryExpander range_queries_;
  Token initial_;
  const std::set<int32_t>& whole_;
  TokenIds keys_;

  // Adds a range query. That requires nil as the initial value, since otherwise every possible key
  // would exist.
  template <typename Source>
  void add_range_query(Source& source, Token group) {
    RangeQuery found;
    bool is_known = steps.outcome.back() == Outcome::committed;
    check(source.select(found, is_known) && found.rows_match_query() && initial_ == NIL);
    if (is_known) range_queries_.add(steps, keys_, group, found);
  }

  template <typename Source>
  void add_read(Source& source, int32_t key) {
    if (steps.outcome.back() != Outcome::committed)
      return source.skip();  // the result of the read is unknown
    if (source.is_list() && !whole_.contains(key)) return source.list(steps, key);
    Token seen = source.value();
    // The initial value is always encoded as NIL, so an actual read of nil needs another encoding.
    if (initial_ != NIL) seen = seen == initial_ ? NIL : seen == NIL ? EXPLICIT_NIL : seen;
    steps.add(Step::read, key, seen);
  }
};

}  // namespace harness::transactions
