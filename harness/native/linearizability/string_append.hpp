// A native model of strings with an append operation, so the search need not call Python.
#pragma once
#include <deque>
#include <string>
#include <unordered_map>

#include "linearizability/search.hpp"

namespace harness {

// The model of a string that operations read, overwrite and append to. Strings that are not a
// prefix of any required string collapse into one state, because no operation can observe them or
// anything appended to them.
//
// The constructor takes:
// - `states`: the string of each state id.
// - `required`: the state that each distinct operation requires.
// - `suffixes`: the string that each opaque operation appends.
class StringAppendModel {
 public:
  StringAppendModel(const std::vector<std::string>& states, std::span<const int32_t> required,
                    std::vector<std::string> suffixes)
      : suffixes_(std::move(suffixes)) {
    for (const std::string& state : states) {
      states_.push_back(state);
      ids_.emplace(states_.back(), static_cast<int32_t>(states_.size()) - 1);
    }
    for (int32_t state : required)
      if (state != ANY && state != OPAQUE)
        required_.push_back(states_[state >= 0 ? state : -3 - state]);
    std::sort(required_.begin(), required_.end());
  }

  ModelCallbacks callbacks() {
    ModelCallbacks callbacks;
    callbacks.step = [this](int32_t state, int32_t distinct_op) {
      return append(state, distinct_op);
    };
    callbacks.reaches = [this](int32_t state, int32_t later) {
      return states_[later].starts_with(states_[state]);
    };
    return callbacks;
  }

 private:
  std::deque<std::string> states_;  // a deque, because `ids_` points into its elements
  std::unordered_map<std::string_view, int32_t> ids_;
  std::vector<std::string_view> required_;  // the strings that operations require, sorted
  std::vector<std::string> suffixes_;
  std::string text_;  // a scratch buffer, reused to avoid allocations
  // The one state for all strings that are not a prefix of any required string, or -1 if none
  // occurred yet.
  int32_t unobservable_ = -1;

  bool is_prefix_of_required(const std::string& text) const {
    auto at = std::lower_bound(required_.begin(), required_.end(), std::string_view(text));
    return at != required_.end() && at->starts_with(text);
  }

  // Returns the state after appending the suffix of `distinct_op` to `state`.
  int32_t append(int32_t state, int32_t distinct_op) {
    if (state == unobservable_) return unobservable_;
    text_.assign(states_[state]);
    text_ += suffixes_[distinct_op];
    bool unobservable = !is_prefix_of_required(text_);
    if (unobservable && unobservable_ >= 0) return unobservable_;
    int32_t id = intern(text_);
    if (unobservable) unobservable_ = id;
    return id;
  }

  int32_t intern(const std::string& text) {
    auto known = ids_.find(text);
    if (known != ids_.end()) return known->second;
    states_.push_back(text);
    auto id = static_cast<int32_t>(states_.size()) - 1;
    ids_.emplace(states_.back(), id);
    return id;
  }
};

}  // namespace harness
