// The evidence for a valid verdict, in a form that a simple replay can confirm.
#pragma once
#include "isolation/execution_graph.hpp"

namespace harness::transactions {

// An execution that a search found.
struct FoundExecution {
  std::vector<int32_t> order;  // the transactions that took effect, in commit order
  // Under snapshot isolation, by index in `order`: the number of commits in that snapshot.
  std::vector<int32_t> snapshots;
  // For the levels up to causal consistency, by ambiguous read: (its transaction, its index among
  // that transaction's steps, the transaction that it read from or INITIAL).
  std::vector<std::array<int32_t, 3>> writers;

  // Returns the execution for a topological order of `graph`.
  static FoundExecution of_nodes(const Versions& versions, const ExecutionGraph& graph,
                                 std::span<const int32_t> nodes) {
    FoundExecution found;
    std::vector<int32_t> began(graph.transactions);
    for (int32_t node : nodes) {
      int32_t t = graph.transaction_of(node);
      if (t < 0 || !versions.took_effect[t]) continue;
      if (node == graph.begin_node(t)) began[t] = static_cast<int32_t>(found.order.size());
      if (node != graph.commit_node(t)) continue;
      found.order.push_back(t);
      if (graph.snapshots) found.snapshots.push_back(began[t]);
    }
    return found;
  }

  // Returns the execution for a commit order, which may include auxiliary nodes, and the versions
  // that `assigned` has for its ambiguous reads. A read without a version saw the initial state.
  static FoundExecution of_reads(const Steps& steps, const Versions& assigned,
                                 std::span<const int32_t> nodes) {
    FoundExecution found;
    for (int32_t t : nodes) {
      if (t >= steps.size() || !assigned.took_effect[t]) continue;
      found.order.push_back(t);
      assigned.for_each_ambiguous_read(t, [&](uint32_t step) {
        int32_t version = assigned.version[step];
        found.writers.push_back({t, static_cast<int32_t>(step - steps.first[t]),
                                 version < 0 ? INITIAL : assigned.writer[version]});
      });
    }
    return found;
  }
};

}  // namespace harness::transactions
