// Matches the insertion of each value in a container with its removal. This is the first step of
// the queue, stack and priority queue checks, which all require unique values.
#pragma once
#include "history.hpp"
#include "large_arrays.hpp"

namespace harness {

// What an operation does to a container. The values must match harness/models/base.py.
enum ContainerOpKind : int32_t { INSERT, REMOVE };

// An operation on a queue, stack or priority queue. `call` and `ret` are ranks, as in `Op`.
struct ContainerOp {
  int32_t call, ret, kind, value;  // value: an id from 0, or -1 if the container was empty
  bool found_nothing() const { return kind == REMOVE && value < 0 && ret != NEVER; }
};

// The time that a value spends in the container: the operations that insert and remove it (or -1),
// and bounds on the linearization points of the insertion (`in_`) and the removal (`out_`).
struct ValueLifetime {
  int32_t insert = -1, remove = -1;
  int32_t in_call = 0, in_ret = NEVER;
  int32_t out_call = NEVER, out_ret = NEVER;
};

// Finds a few values that keep a container occupied during an operation, for a counterexample. A
// value is certainly in the container from `in_ret` to `out_call`.
class Occupants {
 public:
  // Considers the inserted values for which `wanted(id)` holds.
  template <typename Wanted>
  Occupants(std::span<const ValueLifetime> lifetimes, Wanted wanted) {
    for (size_t id = 0; id < lifetimes.size(); id++) {
      const ValueLifetime& v = lifetimes[id];
      if (v.insert >= 0 && v.in_ret < v.out_call && wanted(id)) outermost_.push_back(&v);
    }
    sort_by_rank(outermost_, [](auto v) { return v->in_ret; });
    size_t count = 0;
    for (const ValueLifetime* v : outermost_)
      if (!count || v->out_call > outermost_[count - 1]->out_call) outermost_[count++] = v;
    outermost_.resize(count);
  }

  // Returns the value that is certainly inside first. There must be one.
  const ValueLifetime* first() const { return outermost_.front(); }

  // Returns the fewest values of which at least one is certainly inside at every instant between
  // the ranks `from` and `to`, or none if the container may be empty in between.
  std::vector<const ValueLifetime*> throughout(int32_t from, int32_t to) const {
    std::vector<const ValueLifetime*> found;
    for (; from < to; from = found.back()->out_call) {
      auto later = std::ranges::upper_bound(outermost_, from, {}, &ValueLifetime::in_ret);
      if (later == outermost_.begin() || later[-1]->out_call <= from) return {};
      found.push_back(later[-1]);
    }
    return found;
  }

 private:
  // The values whose time inside is not within that of another value, in order of time.
  std::vector<const ValueLifetime*> outermost_;
};

// Returns `ops`, followed by the insertion and the removal (or -1) of each value.
inline std::vector<int32_t> with_operations_of(const std::vector<const ValueLifetime*>& values,
                                               std::vector<int32_t> ops) {
  for (const ValueLifetime* v : values) ops.insert(ops.end(), {v->insert, v->remove});
  return ops;
}

// Marks `verdict` as invalid, and stores the operations of the counterexample. Entries of -1 and
// duplicates are removed.
inline void set_violation(Verdict& verdict, const char* how, std::vector<int32_t> counterexample,
                          int32_t stuck) {
  std::erase_if(counterexample, [](int32_t i) { return i < 0; });
  std::sort(counterexample.begin(), counterexample.end());
  counterexample.erase(std::unique(counterexample.begin(), counterexample.end()),
                       counterexample.end());
  verdict.valid = 0;
  verdict.how = how;
  verdict.order = std::move(counterexample);
  verdict.stuck = stuck;
}

// Finds the insertion and the removal of each value, and detects the violations that do not depend
// on the order of operations: a value is removed twice, or removed without having been inserted.
class ValuePairing {
 public:
  struct Pair {
    int32_t insert = -1, remove = -1;
  };
  std::vector<Pair> by_value;
  bool has_unknown_removals = false;  // whether any removal has an unknown outcome

  int32_t values() const { return static_cast<int32_t>(by_value.size()); }

  // Pairs `op_at(0)` to `op_at(count - 1)`, whose value ids are below `values`. Returns false if
  // that settles `verdict`: as a violation, or as undecided because a value is inserted twice.
  template <typename OpAt>
  bool pair(size_t count, OpAt op_at, int32_t values, Verdict& verdict) {
    auto n = static_cast<int32_t>(count);
    assign_large(by_value, values);
    has_unknown_removals = false;
    int32_t second_removal = -1;
    for (int32_t i = 0; i < n; i++) {
      ContainerOp op = op_at(i);
      if (op.kind == INSERT) {
        if (op.value < 0 || by_value[op.value].insert >= 0) {
          verdict.how = "not unique";
          return false;
        }
        by_value[op.value].insert = i;
      } else if (op.ret == NEVER) {
        has_unknown_removals = true;
      } else if (op.value >= 0) {
        if (by_value[op.value].remove < 0)
          by_value[op.value].remove = i;
        else if (second_removal < 0)
          second_removal = i;  // a violation, unless a later operation inserts a value again
      }
    }
    if (second_removal >= 0) {
      auto [insert, remove] = by_value[op_at(second_removal).value];
      set_violation(verdict, "removed twice", {insert, remove, second_removal}, second_removal);
      return false;
    }
    for (auto [insert, remove] : by_value) {
      if (insert >= 0 || remove < 0) continue;
      set_violation(verdict, "never inserted", {remove}, remove);
      return false;
    }
    return true;
  }
};

// Computes the `ValueLifetime` of each value, and detects a removal that precedes its insertion.
class InsertionMatcher {
 public:
  // Fills `lifetimes`, using that an insertion precedes its removal. Returns false on a violation,
  // which it stores in `verdict`.
  bool match(std::span<const ContainerOp> ops, const ValuePairing& pairing, Verdict& verdict) {
    has_unknown_removals = pairing.has_unknown_removals;
    lifetimes.clear();
    reserve_large(lifetimes, pairing.values());
    for (auto [insert, remove] : pairing.by_value) {
      ValueLifetime& v = lifetimes.emplace_back();
      if (insert < 0) continue;
      const ContainerOp& in = ops[insert];
      // An insertion of unknown outcome whose value was never removed is assumed to have failed.
      if (in.ret == NEVER && remove < 0) continue;
      v = {insert, remove, in.call, in.ret};
      if (remove < 0) continue;
      const ContainerOp& out = ops[remove];
      if (out.ret < in.call) {
        set_violation(verdict, "removed before it was inserted", {insert, remove}, remove);
        return false;
      }
      v.in_ret = std::min(in.ret, out.ret);
      v.out_call = std::max(out.call, in.call);
      v.out_ret = out.ret;
    }
    return true;
  }

  // By value; `insert` is -1 unless the value is known to have been inserted.
  std::vector<ValueLifetime> lifetimes;
  bool has_unknown_removals = false;  // whether any removal has an unknown outcome

  // Returns `Occupants::throughout`, among the values whose ids are below `limit`.
  std::vector<const ValueLifetime*> occupants_throughout(int32_t from, int32_t to,
                                                         size_t limit = SIZE_MAX) const {
    auto overlaps = [&](size_t id) {
      return id < limit && lifetimes[id].in_ret < to && lifetimes[id].out_call > from;
    };
    return Occupants(lifetimes, overlaps).throughout(from, to);
  }
};

// Replaces the times of `ops` by ranks from 0 that have few gaps, and returns the last rank plus 1.
//
// Slot r is the gap between the events with ranks r and r + 1. An operation can take effect in any
// slot from `call` to `ret - 1`.
inline int32_t rank_times_densely(std::span<ContainerOp> ops) {
  int32_t first = NEVER, last = 0;
  for (const ContainerOp& op : ops) {
    first = std::min(first, op.call);
    last = std::max(last, op.ret == NEVER ? op.call : op.ret);
  }
  // An unused rank only splits a slot into two equivalent slots, so a few of them may stay.
  if (first == 0 && static_cast<size_t>(last) < 3 * ops.size()) return last + 1;
  struct Event {
    int32_t rank;
    int32_t* time;
  };
  std::vector<Event> events;
  events.reserve(2 * ops.size());
  for (ContainerOp& op : ops) {
    events.push_back({op.call, &op.call});
    if (op.ret != NEVER) events.push_back({op.ret, &op.ret});
  }
  sort_by_rank(events, [](const Event& e) { return e.rank; });
  int32_t slots = 0;
  for (const Event& e : events) *e.time = slots++;
  return slots;
}

}  // namespace harness
