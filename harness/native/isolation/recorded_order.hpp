// Tests whether the transactions are serial in the order in which the history lists them.
//
// A log that a database or a single-threaded test wrote is often in commit order. The greedy
// scheduler does not find that order if reads are ambiguous, because many others look as good.
//
// A transaction of unknown outcome may or may not have taken effect. At first, all are assumed to
// have done so. A transaction is dropped when a read contradicts its write. That is never a wrong
// choice, because only a write that was already dropped could have hidden it from the read. An
// earlier read may have relied on the dropped transaction, so the test repeats until it drops
// no more transactions.
#pragma once
#include "isolation/versions.hpp"

namespace harness::transactions {

// Executes the transactions of a history of registers in their recorded order.
class RecordedOrder {
 public:
  // Returns a serial order that respects sessions, or nullopt, which proves nothing. Dropped
  // transactions come last, where no read sees them.
  static std::optional<std::vector<int32_t>> find(const Steps& steps, const Versions& versions) {
    if (std::ranges::find(steps.what, Step::append) != steps.what.end()) return std::nullopt;
    RecordedOrder recorded(steps, versions);
    for (int pass = 0; pass < MAX_PASSES; pass++) {
      recorded.has_dropped_ = false;
      if (!recorded.execute_all()) break;
      if (!recorded.has_dropped_) return recorded.order();
    }
    return std::nullopt;
  }

 private:
  static constexpr int MAX_PASSES = 50;  // keeps the time linear in the length of the history

  const Steps& steps_;
  const Versions& versions_;
  std::vector<uint8_t> is_dropped_;  // by transaction
  bool has_dropped_ = false;         // in the current pass
  std::vector<int32_t> current_;     // by key: its latest version
  std::vector<int32_t> replaces_;    // by version: the version that it replaced

  RecordedOrder(const Steps& steps, const Versions& versions)
      : steps_(steps),
        versions_(versions),
        is_dropped_(steps.size()),
        replaces_(versions.writer.size()) {}

  // Returns false if a read contradicts a committed write or the initial state.
  bool execute_all() {
    current_.assign(steps_.keys(), INITIAL);
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (is_dropped_[t]) continue;
      bool is_explained = true;
      auto read = [&](uint32_t step) { is_explained = is_explained && explain(step); };
      versions_.for_each_read(t, read);
      versions_.for_each_ambiguous_read(t, read);
      if (!is_explained) return false;
      versions_.for_each_write(t, [&](uint32_t step) {
        if (int32_t written = versions_.version[step]; versions_.last[written])
          replaces_[written] = std::exchange(current_[steps_.key[step]], written);
      });
    }
    return true;
  }

  // Drops writers of unknown outcome until the key's version fits a read. Returns whether it does.
  bool explain(uint32_t step) {
    int32_t& current = current_[steps_.key[step]];
    for (; current != INITIAL; current = replaces_[current]) {
      int32_t writer = versions_.writer[current];
      if (is_dropped_[writer]) continue;
      if (fits(step, current)) return true;
      if (steps_.outcome[writer] == Outcome::committed) return false;
      is_dropped_[writer] = has_dropped_ = true;
    }
    return fits(step, INITIAL);
  }

  bool fits(uint32_t step, int32_t version) const {
    int32_t known = versions_.version[step];
    return known == NOT_EXTERNAL ? versions_.may_have_read(step, version) : known == version;
  }

  std::vector<int32_t> order() const {
    std::vector<int32_t> found;
    for (int32_t t = 0; t < steps_.size(); t++)
      if (versions_.took_effect[t]) found.push_back(t);
    std::ranges::stable_partition(found, [&](int32_t t) { return !is_dropped_[t]; });
    return found;
  }
};

}  // namespace harness::transactions
