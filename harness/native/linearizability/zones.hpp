// Checks a register in O(n), provided that each state is installed at most once.
//
// This is the zone algorithm of Gibbons & Korach 1997 and Golab, Li & Shah 2011, extended to
// compare-and-set and to operations of unknown outcome.
//
// A block is a written value, the chain of values that successive compare-and-sets derived from it,
// and all reads of those values. In a linearization each block is contiguous. Block C must precede
// block B iff an operation of C returns before an operation of B is called, that is iff f(C) <
// s(B), where f is a block's first return and s its last call. This relation is acyclic iff it has
// no 2-cycle.
//
// A block's zone is the interval between f and s. It is a forward zone if f < s, and a backward
// zone otherwise. A 2-cycle is either two overlapping forward zones, or a backward zone inside a
// forward zone.
//
// Example:
//
//   write 1   |--|                   block 1: f is the return of the write, s the call of the read
//   write 2         |--|             block 2: s is the call of the write, f its return
//   read 1                |--|
//
// The backward zone of block 2 lies inside the forward zone of block 1. So each block must precede
// the other, and the history is not linearizable.
#pragma once
#include "history.hpp"

namespace harness {

// Checks the linearizability of a register with unique values in linear time, by the zone algorithm
// of Gibbons & Korach.
class Zones {
 public:
  // Checks the operations of one key, whose state ids are below `states`.
  //
  // The verdict is undecided with "not unique" if a state is installed twice or an operation is
  // opaque. Operations that require all_states_except() are ignored, so with them only an invalid
  // verdict is conclusive.
  Verdict check(const Partition& partition, int32_t states) {
    ops_ = partition.ops;
    verdict_ = {};
    if (partition.opaque || !find_writers(states)) return undecided_verdict();
    if (!mark_effective_ops() || !link_chains() || !compute_zones() || !check_zone_overlaps())
      return verdict_;
    if (partition.has_exclusions) return undecided_verdict();
    verdict_.valid = 1;
    verdict_.how = "zones";
    return verdict_;
  }

 private:
  // In place of an operation index: no operation, and the writer of the initial state.
  static constexpr int32_t NONE = -1, INIT = -2;
  // The operations that install, replace and read one value of the register.
  struct State {
    int32_t writer, next;             // the operation that installs it; the compare-and-set from it
    int32_t first_return, last_call;  // over the reads of this state
  };
  // The time span of a block: a write, the compare-and-sets derived from it, and the reads of their
  // values. `f` is the block's first return, `s` its last call, and `root` the state with which it
  // begins.
  struct Zone {
    int32_t f, s, root;
  };

  std::span<const Op> ops_;
  Verdict verdict_;
  std::vector<State> states_;
  std::vector<char> took_effect_;  // by operation: whether it took effect; empty if all did
  std::vector<Zone> forward_, backward_;
  // The work list of `mark_effective_ops`.
  std::vector<int32_t> pending_;

  int32_t size() const { return static_cast<int32_t>(ops_.size()); }
  bool took_effect(int32_t i) const { return took_effect_.empty() || took_effect_[i]; }

  Verdict undecided_verdict() {
    verdict_ = {};
    verdict_.how = "not unique";
    return verdict_;
  }

  // Records a violation, and returns false. The counterexample is extended by the writer of
  // every state that it observes. Without those writers it would be invalid for a different reason
  // than the history is.
  bool report_violation(const char* how, std::vector<int32_t> counterexample, int32_t stuck) {
    std::vector<char> in(ops_.size(), 0);
    std::vector<int32_t> closed;
    while (!counterexample.empty()) {
      int32_t i = counterexample.back();
      counterexample.pop_back();
      if (i < 0 || in[i]) continue;
      in[i] = 1;
      closed.push_back(i);
      if (ops_[i].required >= 0) counterexample.push_back(states_[ops_[i].required].writer);
    }
    std::sort(closed.begin(), closed.end());
    verdict_.valid = 0;
    verdict_.how = how;
    verdict_.order = std::move(closed);
    verdict_.stuck = stuck;
    return false;
  }

  // Finds the operation that installs each state. Returns false if a state is installed twice.
  bool find_writers(int32_t states) {
    states_.assign(states, {NONE, NONE, NEVER, -1});
    states_[0].writer = INIT;
    bool open = false;
    for (int32_t i = 0; i < size(); i++) {
      const Op& op = ops_[i];
      open = open || op.ret == NEVER;
      if (op.installed == KEEP) continue;
      if (states_[op.installed].writer != NONE) return false;
      states_[op.installed].writer = i;
    }
    took_effect_.clear();
    if (open) took_effect_.assign(ops_.size(), 0);
    return true;
  }

  // Marks the operations that took effect. An operation of unknown outcome is assumed to have done
  // so only if its state was observed. Returns false if an observed state was never installed.
  bool mark_effective_ops() {
    if (took_effect_.empty()) return true;
    pending_.clear();
    for (int32_t i = 0; i < size(); i++)
      if (ops_[i].ret != NEVER) {
        took_effect_[i] = 1;
        pending_.push_back(i);
      }
    while (!pending_.empty()) {
      int32_t i = pending_.back();
      pending_.pop_back();
      if (ops_[i].required < 0) continue;
      int32_t w = states_[ops_[i].required].writer;
      if (w == NONE) return report_violation("thin air", {i}, i);
      if (w == INIT || took_effect_[w]) continue;
      took_effect_[w] = 1;
      pending_.push_back(w);
    }
    return true;
  }

  // Links each state to the compare-and-set that replaces it, and records the times of its reads.
  // Returns false on a violation.
  bool link_chains() {
    for (int32_t i = 0; i < size(); i++) {
      const Op& op = ops_[i];
      if (op.required < 0 || !took_effect(i)) continue;
      State& v = states_[op.required];
      if (v.writer == NONE) return report_violation("thin air", {i}, i);
      if (op.installed != KEEP) {
        if (v.next != NONE)
          return report_violation("two swaps from one value", {v.writer, v.next, i}, i);
        v.next = i;
        continue;
      }
      v.first_return = std::min(v.first_return, op.ret);
      v.last_call = std::max(v.last_call, op.call);
    }
    return true;
  }

  // Returns whether a state is the initial state or comes from a plain write, rather than from a
  // compare-and-set.
  bool begins_block(const State& v) const {
    return v.writer == INIT ||
           (v.writer >= 0 && ops_[v.writer].required == ANY && took_effect(v.writer));
  }

  // Returns the write that installed the state `root`, and the successive compare-and-sets that
  // derive from it.
  std::vector<int32_t> block_writes(int32_t root) const {
    std::vector<int32_t> ops{states_[root].writer};
    for (int32_t i = states_[root].next; i != NONE; i = states_[ops_[i].installed].next)
      ops.push_back(i);
    return ops;
  }

  // `op_called_at` and `op_returned_at` return the operation with an event at rank `time`, or -1.
  // Ranks are distinct, so at most one operation matches.
  int32_t op_called_at(int32_t time) const {
    for (int32_t i = 0; i < size(); i++)
      if (ops_[i].call == time) return i;
    return -1;
  }
  int32_t op_returned_at(int32_t time) const {
    for (int32_t i = 0; i < size(); i++)
      if (ops_[i].ret == time) return i;
    return -1;
  }

  // Reports that real time contradicts the order in a chain of compare-and-sets and their reads: an
  // operation returned before an earlier one in the chain was called.
  bool report_chain_out_of_order(int32_t last_call, int32_t first_return) {
    int32_t early = op_returned_at(first_return);
    return report_violation("out of order in a chain", {op_called_at(last_call), early}, early);
  }

  // Computes the first return and the last call (the zone) of each block: a write, the
  // compare-and-sets derived from it, and the reads of their values. Checks that the operations
  // within a block respect real time. Returns false on a violation.
  bool compute_zones() {
    int32_t walked = 0, expected = 0;
    forward_.clear();
    backward_.clear();
    for (int32_t root = 0; root < static_cast<int32_t>(states_.size()); root++) {
      const State& first = states_[root];
      if (first.writer == NONE || (first.writer >= 0 && !took_effect(first.writer))) continue;
      expected++;
      if (!begins_block(first)) continue;
      int32_t w = first.writer;
      int32_t f = w == INIT ? -1 : ops_[w].ret;
      int32_t s = w == INIT ? -1 : ops_[w].call;
      for (int32_t at = root;;) {
        const State& v = states_[at];
        walked++;
        if (v.first_return < s) return report_chain_out_of_order(s, v.first_return);
        f = std::min(f, v.first_return);
        s = std::max(s, v.last_call);
        if (v.next == NONE) break;
        const Op& swap = ops_[v.next];
        if (swap.ret < s) return report_chain_out_of_order(s, swap.ret);
        f = std::min(f, swap.ret);
        s = std::max(s, swap.call);
        at = swap.installed;
      }
      if (w == INIT && s < 0) continue;  // the initial state was not observed
      (f < s ? forward_ : backward_).push_back({f, s, root});
    }
    if (walked == expected) return true;
    return report_cas_cycle();
  }

  // Reports the compare-and-sets that derive from each other in a cycle, rather than from a write
  // or the initial state.
  bool report_cas_cycle() {
    std::vector<char> reached(states_.size(), 0);
    for (int32_t root = 0; root < static_cast<int32_t>(states_.size()); root++) {
      if (!begins_block(states_[root])) continue;
      reached[root] = 1;
      for (int32_t i = states_[root].next; i != NONE; i = states_[ops_[i].installed].next)
        reached[ops_[i].installed] = 1;
    }
    std::vector<int32_t> swaps;
    for (int32_t i = 0; i < size(); i++)
      if (ops_[i].installed != KEEP && took_effect(i) && !reached[ops_[i].installed])
        swaps.push_back(i);
    return report_violation("a cycle of swaps", std::move(swaps), -1);
  }

  // Reports two writes, with their dependent compare-and-sets and reads, of which each must precede
  // the other.
  bool report_conflicting_zones(const Zone& a, const Zone& b) {
    auto counterexample = block_writes(a.root);
    for (int32_t i : block_writes(b.root)) counterexample.push_back(i);
    for (const Zone& zone : {a, b}) {
      counterexample.push_back(op_returned_at(zone.f));
      counterexample.push_back(op_called_at(zone.s));
    }
    // The later of the two last calls is the observation that cannot be explained.
    return report_violation("two values must precede each other", std::move(counterexample),
                            op_called_at(std::max(a.s, b.s)));
  }

  // Checks that no two forward zones overlap, and that no backward zone lies inside a forward zone.
  // A zone spans the first return and the last call among a write and the operations that depend on
  // it. It is forward if that return comes first, and backward otherwise.
  bool check_zone_overlaps() {
    sort_by_rank(forward_, [](const Zone& zone) { return zone.f; });
    for (size_t i = 1; i < forward_.size(); i++)
      if (forward_[i].f < forward_[i - 1].s)
        return report_conflicting_zones(forward_[i - 1], forward_[i]);
    sort_by_rank(backward_, [](const Zone& zone) { return zone.s; });
    size_t next = 0;  // the first forward zone that begins after the current backward zone
    for (const Zone& zone : backward_) {
      while (next < forward_.size() && forward_[next].f < zone.s) next++;
      if (next > 0 && zone.f < forward_[next - 1].s)
        return report_conflicting_zones(forward_[next - 1], zone);
    }
    return true;
  }
};

}  // namespace harness
