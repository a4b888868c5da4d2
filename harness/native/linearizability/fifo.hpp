// Checks a FIFO queue in O(n log n), provided that each value is enqueued at most once.
//
// It tests for the four violations of Henzinger, Sezgin & Vafeiadis 2013, extended to operations of
// unknown outcome: a value is dequeued without having been enqueued, dequeued twice, or dequeued
// out of order, or a dequeue reports a non-empty queue as empty.
//
// The enqueue and the dequeue of a value bound each other's linearization point. A value that was
// never dequeued is treated as dequeued after the end of the history. Comparing pairs of values is
// enough to check the order, because enqueues and dequeues both form interval orders.
//
// Example:
//
//   enqueue a   |--|
//   enqueue b         |--|
//   dequeue b               |--|
//   dequeue a                     |--|
//
// The enqueue of a returns before the enqueue of b is called, but the dequeue of a is called after
// the dequeue of b returns. The four operations are reported as "out of order".
#pragma once
#include "linearizability/insertions.hpp"

namespace harness {

// Checks the linearizability of a FIFO queue with unique values.
class FifoQueueChecker {
 public:
  // Checks the operations of one queue, which `pairing` has paired.
  //
  // The verdict is undecided with "removals of unknown outcome" if such dequeues might explain an
  // apparent violation. They can only have taken values that no other dequeue returned, so a
  // violation among the remaining values is still reported.
  Verdict check(std::span<const ContainerOp> ops, const ValuePairing& pairing) {
    ops_ = ops;
    verdict_ = {};
    verdict_.how = "fifo";
    if (!insertions_.match(ops, pairing, verdict_)) return verdict_;
    if (dequeues_are_in_order() && empty_dequeues_are_legal()) {
      verdict_.valid = 1;
    } else if (insertions_.has_unknown_removals) {
      // A dequeue of unknown outcome may have taken any value that was never returned, so check
      // again without those values.
      for (ValueLifetime& v : insertions_.lifetimes)
        if (v.remove < 0) v.insert = -1;
      if (dequeues_are_in_order() && empty_dequeues_are_legal()) {
        verdict_ = {};
        verdict_.how = "removals of unknown outcome";
      } else {
        // The counterexample includes the dequeues of unknown outcome. Without them, a subset of it
        // might look invalid although they explain it.
        for (int32_t i = 0; i < static_cast<int32_t>(ops.size()); i++)
          if (ops[i].kind == REMOVE && ops[i].ret == NEVER) verdict_.order.push_back(i);
        std::sort(verdict_.order.begin(), verdict_.order.end());
      }
    }
    return verdict_;
  }

 private:
  std::span<const ContainerOp> ops_;
  Verdict verdict_;
  InsertionMatcher insertions_;

  // Records a violation with its counterexample, and returns false.
  bool report_violation(const char* how, std::vector<int32_t> counterexample, int32_t stuck) {
    set_violation(verdict_, how, std::move(counterexample), stuck);
    return false;
  }

  // Checks that no value is dequeued ahead of a value that was enqueued before it.
  bool dequeues_are_in_order() {
    std::vector<const ValueLifetime*> by_in_ret, by_in_call;
    for (auto* each : {&by_in_ret, &by_in_call}) reserve_large(*each, insertions_.lifetimes.size());
    for (const ValueLifetime& v : insertions_.lifetimes) {
      if (v.insert < 0) continue;
      if (v.in_ret != NEVER) by_in_ret.push_back(&v);
      if (v.remove >= 0) by_in_call.push_back(&v);
    }
    sort_by_rank(by_in_ret, [](auto v) { return v->in_ret; });
    sort_by_rank(by_in_call, [](auto v) { return v->in_call; });
    const ValueLifetime* last = nullptr;  // of the values enqueued before b, the one dequeued last
    size_t next = 0;
    for (const ValueLifetime* b : by_in_call) {
      for (; next < by_in_ret.size() && by_in_ret[next]->in_ret < b->in_call; next++)
        if (!last || by_in_ret[next]->out_call > last->out_call) last = by_in_ret[next];
      if (last && last->out_call > b->out_ret)
        return report_violation("out of order", {last->insert, last->remove, b->insert, b->remove},
                                b->remove);
    }
    return true;
  }

  // Checks that each dequeue that found the queue empty spans an instant at which no value is
  // certainly in the queue.
  bool empty_dequeues_are_legal() {
    if (std::ranges::none_of(ops_, &ContainerOp::found_nothing)) return true;
    // An interval during which some value is certainly in the queue.
    struct PresenceInterval {
      int32_t from, to;
    };
    std::vector<PresenceInterval> inside;
    reserve_large(inside, insertions_.lifetimes.size());
    for (const ValueLifetime& v : insertions_.lifetimes)
      if (v.insert >= 0 && v.in_ret < v.out_call) inside.push_back({v.in_ret, v.out_call});
    sort_by_rank(inside, [](const PresenceInterval& interval) { return interval.from; });
    std::vector<PresenceInterval> covered;  // the unions of overlapping intervals of `inside`
    for (const PresenceInterval& interval : inside) {
      if (covered.empty() || interval.from > covered.back().to) {
        covered.push_back(interval);
      } else {
        covered.back().to = std::max(covered.back().to, interval.to);
      }
    }
    for (int32_t i = 0; i < static_cast<int32_t>(ops_.size()); i++) {
      const ContainerOp& op = ops_[i];
      if (!op.found_nothing()) continue;
      auto after = std::ranges::upper_bound(covered, op.call, {}, &PresenceInterval::from);
      if (after == covered.begin() || after[-1].from >= op.call || after[-1].to <= op.ret) continue;
      auto occupants = insertions_.occupants_throughout(op.call, op.ret);
      return report_violation("empty while a value was inside", with_operations_of(occupants, {i}),
                              i);
    }
    return true;
  }
};

}  // namespace harness
