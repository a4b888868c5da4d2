// What the steps of a transaction may be, wherever they are recorded: `[what, key, value]`.
//
// A reader of texts and one of Python objects find their parts. All that these mean is said here.
#pragma once
#include <set>
#include <string_view>

#include "isolation/selects.hpp"

namespace harness::transactions {

// A `Source` passes the parts of a step in their order:
//   std::string_view what();              // empty if that is no text
//   Token key();
//   bool is_list();                       // whether the value is one
//   void list(Steps& steps, int32_t key); // pass the value, and add it as a list that was read
//   Token value();                        // pass the value
//   void skip();                          // the same, where it does not matter
//   bool select(Select& found, bool known); // instead of key and value; false if it is none
class RecordedSteps {
 public:
  Steps steps;

  // `initial`: what registers begin with. `whole`: keys that hold lists as one value.
  RecordedSteps(Token initial, const std::set<int32_t>& whole) : initial_(initial), whole_(whole) {}

  // A transaction that began and ended at positions in the history.
  void begin(int32_t session, int64_t began, int64_t ended, Outcome outcome) {
    steps.begin(session, began, outcome == Outcome::committed ? ended : FOREVER, outcome);
  }

  // The transaction that was begun last must be right.
  void check(bool right) const {
    if (!right) throw Malformed({steps.size() - 1});
  }

  // Add a step to the transaction that was begun last. `group`: each has keys of its own.
  template <typename Source>
  void add(Source& source, Token group) {
    std::string_view what = source.what();
    if (what == "select") return add_select(source, group);
    int32_t key = keys_.of(group, source.key());
    if (what == "r" || what == "read") return add_read(source, key);
    bool is_delete = what == "delete", is_write = what == "w" || what == "write" || is_delete;
    check(is_write || what == "append");
    Token written = source.value();
    bool may_count = steps.outcome.back() != Outcome::aborted;
    if (is_write && written == NIL)
      check(initial_ == NIL);  // else nobody could tell what is left
    else
      check(!is_delete && written != NIL && !(is_write && may_count && written == initial_));
    steps.add(is_write ? Step::write : Step::append, key, written);
  }

  // Return all steps that were added.
  Steps take() {
    if (!selects_.empty()) selects_.resolve(steps, keys_);
    return std::move(steps);
  }

 private:
  Selects selects_;
  Token initial_;
  const std::set<int32_t>& whole_;
  Numbers keys_;

  // Keys that begin with a value would all be found.
  template <typename Source>
  void add_select(Source& source, Token group) {
    Select found;
    bool is_known = steps.outcome.back() == Outcome::committed;
    check(source.select(found, is_known) && found.has_found_what_it_asked_for() && initial_ == NIL);
    if (is_known) selects_.add(steps, keys_, group, found);
  }

  template <typename Source>
  void add_read(Source& source, int32_t key) {
    if (steps.outcome.back() != Outcome::committed)
      return source.skip();  // nobody knows the answer
    if (source.is_list() && !whole_.contains(key)) return source.list(steps, key);
    Token seen = source.value();
    if (initial_ != NIL) seen = seen == initial_ ? NIL : seen == NIL ? NOTHING : seen;
    steps.add(Step::read, key, seen);
  }
};

}  // namespace harness::transactions
