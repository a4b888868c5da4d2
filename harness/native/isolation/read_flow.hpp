// Decides read committed for ambiguous reads without backtracking.
//
// The level needs an order in which every read follows some write of its value. Placing a
// transaction never blocks another, so it is safe to place each one as soon as its predecessors and
// one candidate of each of its reads are placed. If transactions remain, they wait for each other
// whichever writes they saw.
#pragma once
#include "isolation/execution_graph.hpp"

namespace harness::transactions {

// Orders the nodes of a graph so that each ambiguous read follows one of its candidates.
class ReadFlow {
 public:
  Versions assigned;           // the versions, with a candidate for each read that was placed
  std::vector<int32_t> order;  // the nodes that were placed

  // `graph` must have one node for each transaction.
  ReadFlow(const Steps& steps, const Versions& versions, const ExecutionGraph& graph)
      : assigned(versions), graph_(graph), missing_(graph.nodes) {
    std::map<std::pair<int32_t, Token>, std::vector<uint32_t>> waiting;  // by key and value
    for (uint32_t step : versions.ambiguous_reads) {
      if (versions.may_have_read(step, INITIAL)) continue;
      waiting[{steps.key[step], steps.value[step]}].push_back(step);
      missing_[steps.transaction_of(step)]++;
    }
    for (const Edge& edge : graph.edges) missing_[edge.to]++;
    for (int32_t node = 0; node < graph.nodes; node++)
      if (!missing_[node]) order.push_back(node);
    Digraph successors(graph.nodes, graph.edges);
    auto release = [&](int32_t node, uint8_t = 0) {
      if (!--missing_[node]) order.push_back(node);
    };
    for (size_t i = 0; i < order.size(); i++) {
      int32_t t = order[i];
      successors.for_each_edge(t, release);
      if (t >= steps.size()) continue;
      versions.for_each_write(t, [&](uint32_t write) {
        if (!versions.last[versions.version[write]]) return;
        auto reads = waiting.extract({steps.key[write], steps.value[write]});
        if (!reads) return;
        for (uint32_t step : reads.mapped()) {
          assigned.version[step] = versions.version[write];
          release(steps.transaction_of(step));
        }
      });
    }
  }

  // Returns transactions that wait only for each other, or an empty vector if all were placed.
  std::vector<int32_t> find_counterexample() const {
    auto first = std::ranges::find_if(missing_, [](int32_t count) { return count > 0; });
    if (first == missing_.end()) return {};
    std::vector<int32_t> blocker(graph_.nodes, -1), found;
    for (const Edge& edge : graph_.edges)
      if (missing_[edge.from]) blocker[edge.to] = edge.from;
    std::vector<uint8_t> is_found(graph_.nodes);
    auto add = [&](int32_t t) {
      if (!std::exchange(is_found[t], 1)) found.push_back(t);
    };
    add(static_cast<int32_t>(first - missing_.begin()));
    for (size_t i = 0; i < found.size(); i++) {
      int32_t t = found[i];
      bool is_explained = blocker[t] >= 0;
      if (is_explained) add(blocker[t]);
      assigned.for_each_ambiguous_read(t, [&](uint32_t step) {
        if (is_explained || assigned.version[step] >= 0 || assigned.may_have_read(step, INITIAL))
          return;
        is_explained = true;
        assigned.for_each_candidate(t, step, [&](int32_t each) { add(assigned.writer[each]); });
      });
    }
    std::ranges::sort(found);
    return found;
  }

 private:
  const ExecutionGraph& graph_;
  std::vector<int32_t> missing_;  // by node: the predecessors and reads that it still waits for
};

}  // namespace harness::transactions
