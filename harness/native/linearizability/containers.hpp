// Checks the linearizability of queues, stacks and priority queues, one key at a time.
#pragma once
#include "linearizability/fifo.hpp"
#include "linearizability/priority.hpp"
#include "linearizability/rows_by_key.hpp"
#include "linearizability/stack.hpp"

namespace harness {

// Which value a container removes next: the oldest (queue), the newest (stack) or the smallest
// (priority queue). The values must match harness/models/base.py.
enum RemovalOrder : int32_t { FIRST, LAST, LEAST };

// Replaces the values of one key by their ranks, and returns the number of distinct values.
// `present` is a scratch buffer.
inline int32_t rank_values(std::span<ContainerOp> ops, std::vector<int32_t>& present) {
  present.clear();
  for (const ContainerOp& op : ops)
    if (op.value >= 0) present.push_back(op.value);
  std::sort(present.begin(), present.end());
  present.erase(std::unique(present.begin(), present.end()), present.end());
  for (ContainerOp& op : ops)
    if (op.value >= 0)
      op.value = static_cast<int32_t>(std::lower_bound(present.begin(), present.end(), op.value) -
                                      present.begin());
  return static_cast<int32_t>(present.size());
}

// Returns a verdict for every key of a history. Verdicts identify operations by their index in the
// input arrays.
//
// `value` holds a non-negative id, by which a priority queue compares values, or -1 for no value.
inline std::vector<Verdict> check_containers(RemovalOrder discipline, std::span<const int64_t> call,
                                             std::span<const int64_t> ret,
                                             std::span<const int32_t> key,
                                             std::span<const int32_t> kind,
                                             std::span<const int32_t> value, int32_t keys) {
  size_t n = call.size();
  TimestampRanks ranks(call, ret);
  RowsByKey<ContainerOp> grouped(
      key, keys, n, 1, [](size_t) { return true; },
      [&](size_t i) -> ContainerOp { return {ranks.call(i), ranks.ret(i), kind[i], value[i]}; });
  std::vector<Verdict> verdicts;
  StateMap values;
  std::vector<int32_t> present;
  FifoQueueChecker fifo;
  StackChecker stack;
  PriorityQueueChecker priority;
  for (int32_t k = 0; k < keys; k++) {
    std::span<ContainerOp> ops =
        std::span(grouped.items).subspan(grouped.begin[k], grouped.begin[k + 1] - grouped.begin[k]);
    int32_t value_count = 0;
    if (discipline == LEAST) {
      value_count = rank_values(ops, present);
    } else {
      values.start_partition();
      for (ContainerOp& op : ops)
        if (op.value >= 0) op.value = values.dense_id(op.value);
      value_count = values.size();
    }
    Verdict v = discipline == FIRST  ? fifo.check(ops, value_count)
                : discipline == LAST ? stack.check(ops, value_count)
                                     : priority.check(ops, value_count);
    for (int32_t& i : v.order) i = grouped.row[grouped.begin[k] + i];
    if (v.stuck >= 0) v.stuck = grouped.row[grouped.begin[k] + v.stuck];
    verdicts.push_back(std::move(v));
  }
  return verdicts;
}

}  // namespace harness
