// Tables that the linearizability search precomputes for the operations of one key.
#pragma once
#include <queue>

#include "history.hpp"

namespace harness {

// The operations of one key in the orders that the linearizability search needs.
//
// Each completed operation gets a slot: its index in the search's bit set of concurrent operations.
// Slots are an interval colouring, so there are only as many as the peak number of concurrent
// operations.
//
// Operations that require the same state and install the same state count as one distinct
// operation. Those of unknown outcome form a class, whose members differ only in call time.
struct SearchPlan {
  std::vector<int32_t> by_return, by_call;  // the completed operations, in each order
  std::vector<int32_t> called;  // by index in `by_return`: the number of calls before that return
  std::vector<int32_t> slot, distinct_op;  // by operation
  // The operations of unknown outcome, in groups that differ only in call time. Each group is in
  // call order.
  std::vector<std::vector<int32_t>> classes;
  std::vector<int32_t> distinct_op_of_class;
  int32_t slots = 0, distinct_ops = 0;

  int64_t bytes() const {
    return 4 * static_cast<int64_t>(by_return.size() + by_call.size() + called.size() +
                                    slot.size() + distinct_op.size() + table_.size());
  }

  // Recomputes all tables for the operations in `partition`.
  void build(const Partition& partition) {
    std::span<const Op> ops = partition.ops;
    auto n = static_cast<int32_t>(ops.size());
    by_call.clear();
    classes.clear();
    distinct_op_of_class.clear();
    number_distinct_ops(ops);
    std::vector<int32_t> class_of(distinct_ops, -1);
    for (int32_t i = 0; i < n; i++) {
      if (ops[i].ret != NEVER) {
        by_call.push_back(i);
        continue;
      }
      int32_t& c = class_of[distinct_op[i]];
      if (c < 0) {
        c = static_cast<int32_t>(classes.size());
        classes.emplace_back();
        distinct_op_of_class.push_back(distinct_op[i]);
      }
      classes[c].push_back(i);
    }
    by_return = by_call;
    sort_by_rank(by_return, [&](int32_t i) { return ops[i].ret; });
    called.resize(by_return.size());
    size_t calls = 0;
    for (size_t j = 0; j < by_return.size(); j++) {
      while (calls < by_call.size() && ops[by_call[calls]].call < ops[by_return[j]].ret) calls++;
      called[j] = static_cast<int32_t>(calls);
    }
    // Give concurrent operations different bit indexes (slots), by greedy interval colouring: each
    // call takes the lowest free slot, and each return frees one.
    slot.resize(n);
    slots = 0;
    std::priority_queue<int32_t, std::vector<int32_t>, std::greater<>> free;
    calls = 0;
    for (size_t j = 0; j < by_return.size(); j++) {
      for (; calls < static_cast<size_t>(called[j]); calls++) {
        if (free.empty()) {
          slot[by_call[calls]] = slots++;
        } else {
          slot[by_call[calls]] = free.top();
          free.pop();
        }
      }
      free.push(slot[by_return[j]]);
    }
  }

 private:
  // The hash table of `number_distinct_ops`.
  std::vector<int32_t> table_;

  // Fills `distinct_op`, so that operations with the same (required, installed) have the same id.
  void number_distinct_ops(std::span<const Op> ops) {
    size_t size = 16;
    while (size < 2 * ops.size()) size *= 2;
    table_.assign(size, -1);
    distinct_op.resize(ops.size());
    distinct_ops = 0;
    for (size_t i = 0; i < ops.size(); i++) {
      uint64_t both = static_cast<uint64_t>(static_cast<uint32_t>(ops[i].required)) << 32 |
                      static_cast<uint32_t>(ops[i].installed);
      for (size_t at = mix_bits(both) & (size - 1);; at = (at + 1) & (size - 1)) {
        int32_t other = table_[at];
        if (other < 0) {
          table_[at] = static_cast<int32_t>(i);
          distinct_op[i] = distinct_ops++;
          break;
        }
        if (ops[other].required == ops[i].required && ops[other].installed == ops[i].installed) {
          distinct_op[i] = distinct_op[other];
          break;
        }
      }
    }
  }
};

}  // namespace harness
