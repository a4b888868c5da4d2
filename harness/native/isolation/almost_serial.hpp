// Draws conclusions from a serial execution that explains all but a few stale reads.
//
// If a million transactions contain one anomaly, nearly all of them can still run serially. That
// order proves a weaker level if the level allows each of its stale reads:
// - causal consistency, if no write that the read missed causally precedes the reader;
// - snapshot isolation, if the reader can have taken its snapshot at an earlier position, where
//   everything that it read was current.
//
// Otherwise the anomaly lies among the transactions between the missed write and the reader. With
// many stale reads, no conclusion is drawn.
//
// Example: the order is T1, T2, T3, and each transaction has its own session.
//
//   T1: write x=1
//   T2: read x=1, write x=2
//   T3: read x=1               stale: it missed the write of T2
//
// T2 does not causally precede T3, so the order proves causal consistency. T3 can have taken its
// snapshot between T1 and T2, so the order also proves snapshot isolation.
#pragma once
#include <set>

#include "isolation/serial.hpp"

namespace harness::transactions {

// Finds the stale reads of a serial order, and tests whether a weaker level allows all of them.
class AlmostSerialOrder {
 public:
  // In `order`, each transaction follows its session predecessors and the writers that it read
  // from. `respects_real_time`: whether `order` also respects real time.
  AlmostSerialOrder(const Steps& steps, const Versions& versions, std::vector<int32_t> order,
                    bool respects_real_time)
      : steps_(steps),
        versions_(versions),
        order_(std::move(order)),
        respects_real_time_(respects_real_time),
        position_(steps.size(), -1),
        previous_(steps.size(), -1),
        replaces_(versions.writer.size(), INITIAL),
        replaced_by_(versions.writer.size() + steps.keys(), -1) {
    is_usable_ = versions.ambiguous_reads.empty() && replay();
    for (int32_t t = 0; t < steps.size() && is_usable_; t++)
      if (versions.took_effect[t] && position_[t] < 0) missing_.push_back(t);
    is_usable_ &= missing_.size() <= MAX_SUSPECTS;
    if (is_usable_) link_session_predecessors();
  }

  // Returns whether the order proves causal consistency.
  bool proves_causal_consistency() const {
    int64_t work = 0;
    return is_complete() && std::all_of(stale_.begin(), stale_.end(), [&](const StaleRead& read) {
             bool is_allowed = true;
             for_each_missed_writer(read, [&](int32_t writer) {
               is_allowed = is_allowed && !may_causally_precede(writer, read.reader, work);
             });
             return is_allowed;
           });
  }

  // Returns whether the order proves snapshot isolation. With `strong`, each snapshot must include
  // all transactions that ended before the reader began.
  bool proves_snapshot_isolation(bool strong) const {
    return is_complete() && (respects_real_time_ || !strong) &&
           std::all_of(stale_.begin(), stale_.end(), [&](const StaleRead& read) {
             return snapshot_lower_bound(read.reader, strong) < snapshot_upper_bound(read.reader);
           });
  }

  // Returns the transactions that may contain an anomaly, or an empty vector if there are too many.
  std::vector<int32_t> suspects() const {
    if (!is_usable_) return {};
    std::set<int32_t> found(missing_.begin(), missing_.end());
    for (const StaleRead& read : stale_) {
      int32_t begin = position_[read.reader];
      for_each_missed_writer(read,
                             [&](int32_t writer) { begin = std::min(begin, position_[writer]); });
      if (position_[read.reader] - begin > MAX_SUSPECTS) return {};
      found.insert(order_.begin() + begin, order_.begin() + position_[read.reader] + 1);
    }
    if (found.size() > MAX_SUSPECTS) return {};
    return {found.begin(), found.end()};
  }

 private:
  static constexpr int32_t MAX_SUSPECTS = 300;
  static constexpr size_t MAX_STALE_READS = 50;
  static constexpr int64_t MAX_VISITED_TRANSACTIONS = 1'000'000;

  // A read of a version that had already been replaced at the reader's position in the order.
  struct StaleRead {
    int32_t reader;
    uint32_t step;
  };

  const Steps& steps_;
  const Versions& versions_;
  std::vector<int32_t> order_;
  bool respects_real_time_, is_usable_;
  std::vector<int32_t> position_;  // by transaction: its index in `order_`, or -1
  std::vector<int32_t> previous_;  // by transaction: its session predecessor, or -1
  std::vector<int32_t> replaces_;  // by version: the version that it replaced
  // The version that replaced each version, or -1. Indexed by version id, followed by one entry per
  // key for its initial state.
  std::vector<int32_t> replaced_by_;
  std::vector<StaleRead> stale_;
  std::vector<int32_t> missing_;  // transactions that took effect but are not in `order_`

  bool is_complete() const { return is_usable_ && missing_.empty(); }

  bool is_write(uint32_t step) const {
    return steps_.what[step] == Step::write || steps_.what[step] == Step::append;
  }

  // Returns the version that replaced `version` (which may be INITIAL) in the order, or -1.
  int32_t next_version(int32_t key, int32_t version) const {
    return replaced_by_[version == INITIAL ? versions_.writer.size() + key : version];
  }

  // Calls `visit(step)` for each read in which transaction `t` saw the initial state or another
  // transaction's write.
  template <typename Visit>
  void for_each_read(int32_t t, Visit visit) const {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (!is_write(step) && versions_.version[step] != NOT_EXTERNAL) visit(step);
  }

  // Executes the transactions in `order_`. Returns whether each one follows the writers that it
  // read from, the appends match the observed lists, and only a few reads are stale.
  bool replay() {
    std::vector<int32_t> current(steps_.keys(), INITIAL), tail(steps_.keys(), -1);
    for (int32_t i = 0; i < static_cast<int32_t>(order_.size()); i++) {
      int32_t t = order_[i];
      bool is_legal = true;
      for_each_read(t, [&](uint32_t step) {
        int32_t version = versions_.version[step];
        if (current[steps_.key[step]] == version) return;
        stale_.push_back({t, step});
        is_legal &= version == INITIAL ||
                    (versions_.last[version] && position_[versions_.writer[version]] >= 0);
      });
      if (!is_legal || stale_.size() > MAX_STALE_READS) return false;
      position_[t] = i;
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        int32_t version = versions_.version[step], key = steps_.key[step];
        if (!is_write(step)) continue;
        if (steps_.what[step] == Step::append) {  // must match the observed list order
          int32_t list_position = versions_.position[version];
          if (list_position != UNSEEN && list_position <= tail[key]) return false;
          tail[key] = list_position;
        }
        if (!versions_.last[version]) continue;
        replaces_[version] = std::exchange(current[key], version);
        size_t initial = versions_.writer.size() + key;
        replaced_by_[replaces_[version] == INITIAL ? initial : replaces_[version]] = version;
      }
    }
    return true;
  }

  // Calls `visit` with each transaction that wrote the key between the version read and the reader.
  template <typename Visit>
  void for_each_missed_writer(const StaleRead& read, Visit visit) const {
    int32_t key = steps_.key[read.step];
    for (int32_t at = next_version(key, versions_.version[read.step]);
         at >= 0 && position_[versions_.writer[at]] < position_[read.reader]; at = replaced_by_[at])
      visit(versions_.writer[at]);
  }

  // Computes the session predecessor of each transaction.
  void link_session_predecessors() {
    std::vector<int32_t> last;
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      size_t session = steps_.session[t];
      if (session >= last.size()) last.resize(session + 1, -1);
      previous_[t] = last[session];
      if (steps_.has_ended(t)) last[session] = t;
    }
  }

  // Returns whether `first` causally precedes `t`, by searching backward from `t`. Conservatively
  // returns true once `work`, the number of visited transactions, reaches its limit.
  bool may_causally_precede(int32_t first, int32_t t, int64_t& work) const {
    std::set<int32_t> seen{t};
    std::vector<int32_t> stack{t};
    auto visit = [&](int32_t other) {
      if (other >= 0 && position_[other] >= position_[first] && seen.insert(other).second)
        stack.push_back(other);
    };
    for (; !stack.empty() && !seen.contains(first) && work < MAX_VISITED_TRANSACTIONS; work++) {
      int32_t next = stack.back();
      stack.pop_back();
      visit(previous_[next]);
      for_each_read(next, [&](uint32_t step) {
        int32_t version = versions_.version[step];
        if (version == INITIAL) return;
        visit(versions_.writer[version]);
        const std::vector<int32_t>& list = versions_.order[steps_.key[step]];
        if (!steps_.appended[steps_.key[step]]) return;
        // A read of a list also saw all earlier appends to it.
        for (int32_t i = versions_.position[version]; i-- > 0; work++)
          if (list[i] != NEVER_WRITTEN) visit(versions_.writer[list[i]]);
      });
    }
    return seen.contains(first) || work >= MAX_VISITED_TRANSACTIONS;
  }

  // Returns the position in `order_` before which `t` must have taken its snapshot: its own
  // position, or that of the first writer to replace a version that `t` read.
  int32_t snapshot_upper_bound(int32_t t) const {
    int32_t found = position_[t];
    for_each_read(t, [&](uint32_t step) {
      int32_t next = next_version(steps_.key[step], versions_.version[step]);
      if (next >= 0) found = std::min(found, position_[versions_.writer[next]]);
    });
    return found;
  }

  // Returns the position in `order_` after which `t` must have taken its snapshot, or -1. The
  // snapshot includes the versions that `t` read or replaced, and its session predecessor. With
  // `strong`, it also includes every transaction that ended before `t` began.
  int32_t snapshot_lower_bound(int32_t t, bool strong) const {
    int32_t found = -1;
    auto follow = [&](int32_t version) {
      if (version != INITIAL) found = std::max(found, position_[versions_.writer[version]]);
    };
    for_each_read(t, [&](uint32_t step) { follow(versions_.version[step]); });
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (is_write(step) && versions_.last[versions_.version[step]])
        follow(replaces_[versions_.version[step]]);
    if (previous_[t] >= 0) found = std::max(found, position_[previous_[t]]);
    for (int32_t other = 0; strong && other < steps_.size(); other++)
      if (steps_.ended[other] < steps_.began[t]) found = std::max(found, position_[other]);
    return found;
  }
};

}  // namespace harness::transactions
