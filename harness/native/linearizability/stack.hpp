// Checks a stack in O(n log n), provided that each value is pushed at most once.
//
// The algorithm is from Lee & Mathur 2025 (Efficient Decrease-and-Conquer Linearizability
// Monitoring). A value is certainly on the stack from the return of its push to the call of its
// pop. A value can be at the bottom if its push and its pop each span an instant at which no other
// value is certainly on the stack. The history is then linearizable if and only if it is
// linearizable without that value. If values remain but none can be eliminated, the history is not
// linearizable.
//
// A value whose push and pop overlap can be pushed and popped at the same instant, so it is
// ignored.
//
// Example:
//
//   push a   |--|
//   push b         |--|
//   pop b                |--|
//   pop a                      |--|
//
// No value is certainly on the stack during the push and the pop of a, so a can be at the bottom
// and is eliminated. Then the same holds for b, so the history is linearizable. With the two pops
// swapped, a would cover the push of b and b the pop of a, so neither could be eliminated.
#pragma once
#include "linearizability/insertions.hpp"

namespace harness {

// A segment tree that counts the intervals covering each time slot, and yields the uncovered slots.
class CoverageTree {
 public:
  explicit CoverageTree(int32_t slots) {
    while (leaves_ < slots) leaves_ *= 2;
    min_.assign(2 * static_cast<size_t>(leaves_), 0);
    added_.assign(2 * static_cast<size_t>(leaves_), 0);
    add(slots, leaves_, TAKEN);
  }

  // Adds `by` to the count of each slot in [from, to).
  void add(int32_t from, int32_t to, int32_t by) { add(1, 0, leaves_, from, to, by); }

  // Returns an uncovered slot that has not been returned before, or -1.
  int32_t take_uncovered_slot() {
    if (min_[1] != 0) return -1;
    int32_t node = 1, left = 0, size = leaves_;
    for (int32_t above = 0; node < leaves_;) {
      above += added_[node];
      size /= 2;
      node *= 2;
      if (min_[node] + above != 0) {
        node++;
        left += size;
      }
    }
    add(left, left + 1, TAKEN);
    return left;
  }

 private:
  // A count that marks a slot as padding, or as already returned by `take_uncovered_slot`.
  static constexpr int32_t TAKEN = 1 << 30;
  int32_t leaves_ = 1;
  // By node: the minimum count in its range, and the amount added to the whole range.
  std::vector<int32_t> min_, added_;

  void add(int32_t node, int32_t left, int32_t right, int32_t from, int32_t to, int32_t by) {
    if (from >= right || to <= left) return;
    if (from <= left && right <= to) {
      min_[node] += by;
      added_[node] += by;
      return;
    }
    int32_t middle = (left + right) / 2;
    add(2 * node, left, middle, from, to, by);
    add(2 * node + 1, middle, right, from, to, by);
    min_[node] = std::min(min_[2 * node], min_[2 * node + 1]) + added_[node];
  }
};

// A set of operations, from which those in flight during a given time slot can be taken. It is a
// segment tree over their return times.
class InFlightOps {
 public:
  // `ops`: (call, return) pairs, sorted by call.
  explicit InFlightOps(std::span<const std::pair<int32_t, int32_t>> ops) : ops_(ops) {
    while (leaves_ < static_cast<int32_t>(ops.size())) leaves_ *= 2;
    latest_.assign(2 * static_cast<size_t>(leaves_), -1);
    for (size_t i = 0; i < ops.size(); i++) latest_[leaves_ + i] = ops[i].second;
    for (int32_t node = leaves_ - 1; node > 0; node--)
      latest_[node] = std::max(latest_[2 * node], latest_[2 * node + 1]);
  }

  // Removes and returns an operation that is in flight during `slot`, or returns -1.
  int32_t take_in_flight(int32_t slot) {
    if (latest_[1] <= slot) return -1;
    int32_t node = 1;
    while (node < leaves_) node = 2 * node + (latest_[2 * node] <= slot);
    int32_t i = node - leaves_;  // the earliest call among those that return later
    if (ops_[i].first > slot) return -1;
    for (latest_[node] = -1, node /= 2; node > 0; node /= 2)
      latest_[node] = std::max(latest_[2 * node], latest_[2 * node + 1]);
    return i;
  }

 private:
  std::span<const std::pair<int32_t, int32_t>> ops_;
  int32_t leaves_ = 1;
  std::vector<int32_t> latest_;  // by node: the latest return
};

// Checks the linearizability of a stack with unique values.
class StackChecker {
 public:
  // Checks the operations of one stack, whose value ids are below `values`.
  //
  // The verdict is undecided with "not unique" if a value is pushed twice, and with "removals of
  // unknown outcome" if such removals might explain an apparent violation.
  Verdict check(std::span<const ContainerOp> ops, int32_t values) {
    ops_.assign(ops.begin(), ops.end());
    int32_t slots = rank_times_densely(ops_);
    Verdict verdict;
    verdict.how = "stack";
    if (!insertions_.match(ops_, values, verdict)) return verdict;
    CoverageTree cover(slots + 1);  // the extra time slot is for values never popped
    std::vector<PendingOp> waiting;
    // By value: how many of its push and pop still need a time slot in which no other value is
    // certainly on the stack.
    std::vector<char> left(values, 0);
    for (int32_t value = 0; value < values; value++) {
      ValueLifetime& v = insertions_.lifetimes[value];
      if (v.insert < 0) continue;
      if (v.remove < 0) v.out_call = slots;
      if (v.in_ret >= v.out_call) continue;
      cover.add(v.in_ret, v.out_call, 1);
      waiting.push_back({{v.in_call, v.in_ret}, value});
      left[value] = 1;
      if (v.remove < 0) continue;
      waiting.push_back({{v.out_call, v.out_ret}, value});
      left[value] = 2;
    }
    for (int32_t i = 0; i < static_cast<int32_t>(ops_.size()); i++)
      if (is_empty_pop(i)) waiting.push_back({{ops_[i].call, ops_[i].ret}, -1 - i});
    sort_by_rank(waiting, [](const PendingOp& o) { return o.interval.first; });
    std::vector<std::pair<int32_t, int32_t>> intervals;
    for (const PendingOp& o : waiting) intervals.push_back(o.interval);
    InFlightOps open(intervals);
    // values that can be at the bottom of the stack, to remove from the history
    std::vector<int32_t> bottom;
    // A pop that found the stack empty needs a time slot in which no value is certainly on the
    // stack. So it can only be explained in the first round, before any value is removed from the
    // history.
    bool first = true;
    do {
      for (int32_t value : bottom)
        cover.add(insertions_.lifetimes[value].in_ret, insertions_.lifetimes[value].out_call, -1);
      bottom.clear();
      for (int32_t slot; (slot = cover.take_uncovered_slot()) >= 0;)
        for (int32_t at; (at = open.take_in_flight(slot)) >= 0;) {
          int32_t value = waiting[at].value;
          if (value < 0) {
            if (first) mark_explained(-1 - value);
          } else if (--left[value] == 0) {
            bottom.push_back(value);
          }
        }
      first = false;
    } while (!bottom.empty());
    set_verdict(verdict, left);
    return verdict;
  }

 private:
  // A push or pop that still needs a time slot at which no other value is certainly on the stack.
  struct PendingOp {
    std::pair<int32_t, int32_t> interval;
    int32_t value;  // or -1 - i if operation i is a pop that found the stack empty
  };
  std::vector<ContainerOp> ops_;
  InsertionMatcher insertions_;

  bool is_empty_pop(int32_t i) const {
    return ops_[i].kind == REMOVE && ops_[i].value < 0 && ops_[i].ret != NEVER;
  }

  // Marks an empty pop as legal, so that `is_empty_pop` no longer matches it.
  void mark_explained(int32_t i) { ops_[i].kind = -1; }

  // Sets the verdict. The history is invalid if some value never qualified as the bottom of the
  // stack (its `left` is not 0), or if a pop found the stack empty when it cannot have been.
  void set_verdict(Verdict& verdict, const std::vector<char>& left) const {
    std::vector<int32_t> counterexample;
    for (size_t value = 0; value < left.size(); value++) {
      if (!left[value]) continue;
      counterexample.push_back(insertions_.lifetimes[value].insert);
      counterexample.push_back(insertions_.lifetimes[value].remove);
    }
    const char* how = "no value can be at the bottom";
    int32_t stuck = -1;
    for (int32_t i = 0; i < static_cast<int32_t>(ops_.size()) && counterexample.empty(); i++) {
      if (!is_empty_pop(i)) continue;
      how = "empty while a value was inside";
      stuck = i;
      counterexample.push_back(i);
      for (const ValueLifetime& v : insertions_.lifetimes)
        if (v.insert >= 0 && v.in_ret < v.out_call && v.in_ret < ops_[i].ret &&
            v.out_call > ops_[i].call) {
          counterexample.push_back(v.insert);
          counterexample.push_back(v.remove);
        }
    }
    if (counterexample.empty()) {
      verdict.valid = 1;
    } else if (insertions_.has_unknown_removals) {
      verdict.how = "removals of unknown outcome";
    } else {
      InsertionMatcher::report_violation(verdict, how, std::move(counterexample), stuck);
    }
  }
};

}  // namespace harness
