// Checks a priority queue in near-linear time, provided that each value is inserted at most once.
//
// Values are processed from the highest priority down. A removal needs an instant at which no
// higher-priority value is certainly in the queue. The removal is linearized at the earliest such
// instant, and the insertion as late as possible. That minimizes the value's time in the queue,
// which is optimal for all lower-priority values, so the greedy choice is exact.
//
// Example, where the smaller value has the higher priority:
//
//   insert 1   |--|
//   insert 2         |--|
//   remove 2               |--|
//   remove 1                     |--|
//
// Value 1 is certainly in the queue from the return of its insertion to the call of its removal.
// That covers the whole removal of 2, so the history is not linearizable.
#pragma once
#include "linearizability/insertions.hpp"

namespace harness {

// Checks the linearizability of a priority queue with unique values.
class PriorityQueueChecker {
 public:
  // Checks the operations of one queue, which `pairing` has paired. Value 0 has the highest
  // priority. Overwrites `ops`.
  //
  // The verdict is undecided with "removals of unknown outcome" if such removals might explain an
  // apparent violation.
  Verdict check(std::span<ContainerOp> ops, const ValuePairing& pairing) {
    ops_ = ops;
    int32_t values = pairing.values();
    int32_t slots = rank_times_densely(ops_);
    Verdict verdict;
    verdict.how = "priority queue";
    if (!insertions_.match(ops_, pairing, verdict)) return verdict;
    assign_large(next_, slots + 2);
    for (int32_t s = 0; s <= slots + 1; s++) next_[s] = s;
    removed_at_.assign(values, 0);
    for (int32_t value = 0; value < values; value++) {
      if (value + PREFETCH_DISTANCE < values) {  // the order of priority jumps about in time
        const ValueLifetime& later = insertions_.lifetimes[value + PREFETCH_DISTANCE];
        for (int32_t slot : {later.in_ret, later.out_call})
          __builtin_prefetch(&next_[std::min(slot, slots)]);
      }
      const ValueLifetime& v = insertions_.lifetimes[value];
      if (v.insert < 0) continue;
      int32_t removed_at = slots;
      if (v.remove >= 0) {
        removed_at = next_free_slot(v.out_call);
        if (removed_at >= v.out_ret)
          return violation_verdict(verdict, value, v.remove, v.out_call, v.out_ret,
                                   "a better value was inside");
      }
      removed_at_[value] = removed_at;
      // Mark the time slots in which this value is in the queue, so that no lower-priority value is
      // removed in them.
      for (int32_t s = next_free_slot(v.in_ret); s < removed_at; s = next_free_slot(s))
        next_[s] = s + 1;
    }
    for (int32_t i = 0; i < static_cast<int32_t>(ops_.size()); i++) {
      const ContainerOp& op = ops_[i];
      if (!op.found_nothing()) continue;
      if (next_free_slot(op.call) >= op.ret)
        return violation_verdict(verdict, values, i, op.call, op.ret,
                                 "empty while a value was inside");
    }
    verdict.valid = 1;
    return verdict;
  }

 private:
  static constexpr int32_t PREFETCH_DISTANCE = 8;
  std::span<ContainerOp> ops_;
  InsertionMatcher insertions_;
  // Union-find, by time slot: the next slot in which no higher-priority value is in the queue.
  std::vector<int32_t> next_;
  std::vector<int32_t> removed_at_;  // by value: the time slot in which it is removed

  // Returns the first time slot from `slot` on in which no value processed so far is in the queue.
  int32_t next_free_slot(int32_t slot) {
    slot = std::min(slot, static_cast<int32_t>(next_.size()) - 1);
    int32_t root = slot;
    while (next_[root] != root) root = next_[root];
    while (next_[slot] != root && next_[slot] != slot) slot = std::exchange(next_[slot], root);
    return root;
  }

  // Returns the verdict for the removal `stuck`, which is impossible because a higher-priority
  // value is in the queue throughout the time slots [from, to). The counterexample holds the
  // fewest such values if their own operations show that. Otherwise it holds all of them, and the
  // values that in turn delayed their removal.
  Verdict violation_verdict(Verdict& verdict, int32_t value, int32_t stuck, int32_t from,
                            int32_t to, const char* how) {
    if (insertions_.has_unknown_removals) {
      verdict.how = "removals of unknown outcome";
      return verdict;
    }
    std::vector<int32_t> counterexample{stuck};
    if (value < static_cast<int32_t>(insertions_.lifetimes.size()))
      counterexample.push_back(insertions_.lifetimes[value].insert);
    auto occupants = insertions_.occupants_throughout(from, to, value);
    counterexample = with_operations_of(occupants, std::move(counterexample));
    for (int32_t better = value - 1; better >= 0 && occupants.empty(); better--) {
      const ValueLifetime& v = insertions_.lifetimes[better];
      if (v.insert < 0 || v.in_ret >= removed_at_[better] || v.in_ret >= to ||
          removed_at_[better] <= from)
        continue;
      counterexample.push_back(v.insert);
      counterexample.push_back(v.remove);
      if (v.remove >= 0 && v.out_call < removed_at_[better]) {
        from = std::min(from, v.out_call);
        to = std::max(to, removed_at_[better]);
      }
    }
    set_violation(verdict, how, std::move(counterexample), stuck);
    return verdict;
  }
};

}  // namespace harness
