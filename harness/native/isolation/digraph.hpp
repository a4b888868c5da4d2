// An immutable directed graph in compressed sparse row form.
#pragma once
#include <algorithm>
#include <cstdint>
#include <functional>
#include <queue>
#include <span>
#include <vector>

namespace harness {

// A directed edge. `kinds` is a bit set of its dependency types; graph queries take a mask, and
// ignore the edges that do not match it.
struct Edge {
  int32_t from, to;
  uint8_t kinds;
};

// A directed graph whose nodes are numbered from 0, with each node's edges stored contiguously.
class Digraph {
 public:
  Digraph(int32_t nodes, std::span<const Edge> edges)
      : first_(nodes + 1), to_(edges.size()), kinds_(edges.size()) {
    for (const Edge& edge : edges) first_[edge.from + 1]++;
    for (int32_t node = 0; node < nodes; node++) first_[node + 1] += first_[node];
    std::vector<uint32_t> next(first_.begin(), first_.end() - 1);
    for (const Edge& edge : edges) {
      uint32_t at = next[edge.from]++;
      to_[at] = edge.to;
      kinds_[at] = edge.kinds;
    }
  }

  int32_t size() const { return static_cast<int32_t>(first_.size()) - 1; }

  // Calls `visit(successor, kinds of the edge)` for each edge that leaves `node`.
  template <typename Visit>
  void for_each_edge(int32_t node, Visit visit) const {
    for (uint32_t at = first_[node]; at < first_[node + 1]; at++) visit(to_[at], kinds_[at]);
  }

  // Returns a topological order over edges of the given `kinds` (Kahn's algorithm). Nodes on or
  // after a cycle are omitted, so a short result means that there is a cycle. Ready nodes are taken
  // first in, first out, which keeps the order close to the node numbering.
  std::vector<int32_t> topological_order(uint8_t kinds) const {
    std::vector<int32_t> in_degree(size()), order(size() + 1);
    for (size_t at = 0; at < to_.size(); at++) in_degree[to_[at]] += (kinds_[at] & kinds) != 0;
    size_t ready = 0;
    for (int32_t node = 0; node < size(); node++)
      if (!in_degree[node]) order[ready++] = node;
    for (size_t done = 0; done < ready; done++)
      for_each_edge(order[done], [&](int32_t to, uint8_t edge_kinds) {
        if (!(edge_kinds & kinds)) return;
        // Storing the node even if it is not ready avoids an unpredictable branch.
        order[ready] = to;
        ready += --in_degree[to] == 0;
      });
    order.resize(ready);
    return order;
  }

  // Like `topological_order(kinds)`, but always takes the ready node with the lowest rank.
  std::vector<int32_t> topological_order(uint8_t kinds, std::span<const int32_t> rank) const {
    std::vector<int32_t> in_degree(size()), order;
    order.reserve(size());
    for (size_t at = 0; at < to_.size(); at++) in_degree[to_[at]] += (kinds_[at] & kinds) != 0;
    std::priority_queue<std::pair<int32_t, int32_t>, std::vector<std::pair<int32_t, int32_t>>,
                        std::greater<>>
        ready;
    for (int32_t node = 0; node < size(); node++)
      if (!in_degree[node]) ready.push({rank[node], node});
    while (!ready.empty()) {
      int32_t node = ready.top().second;
      ready.pop();
      order.push_back(node);
      for_each_edge(node, [&](int32_t to, uint8_t edge_kinds) {
        if (edge_kinds & kinds && --in_degree[to] == 0) ready.push({rank[to], to});
      });
    }
    return order;
  }

  // Finds the strongly connected components over edges of the given `kinds` (Tarjan 1972). Returns
  // the component id of each node, or -1 for a node that is alone in its component.
  std::vector<int32_t> strongly_connected_components(uint8_t kinds) const {
    std::vector<int32_t> found(size(), -1);
    std::vector<int32_t> index(size()), low(size()), stack;
    // An explicit stack of (node, next edge) replaces recursion, because paths can be very long.
    std::vector<std::pair<int32_t, uint32_t>> work;
    for (int32_t node : topological_order(kinds)) index[node] = -1;  // not on a cycle
    int32_t count = 0, number = 0;
    for (int32_t root = 0; root < size(); root++) {
      if (index[root]) continue;
      work.push_back({root, first_[root]});
      index[root] = low[root] = ++count;
      stack.push_back(root);
      while (!work.empty()) {
        auto& [node, at] = work.back();
        if (at < first_[node + 1]) {
          int32_t to = to_[at];
          if (!(kinds_[at++] & kinds) || index[to] < 0) continue;
          if (!index[to]) {
            index[to] = low[to] = ++count;
            stack.push_back(to);
            work.push_back({to, first_[to]});
          } else {
            low[node] = std::min(low[node], index[to]);
          }
          continue;
        }
        int32_t done = node;
        work.pop_back();
        if (!work.empty()) low[work.back().first] = std::min(low[work.back().first], low[done]);
        if (low[done] != index[done]) continue;
        bool is_cyclic = stack.back() != done;
        for (int32_t member = -1; member != done; stack.pop_back()) {
          member = stack.back();
          index[member] = -1;
          if (is_cyclic) found[member] = number;
        }
        number += is_cyclic;
      }
    }
    return found;
  }

 private:
  std::vector<uint32_t> first_;  // by node: the index of its first edge, plus an end sentinel
  std::vector<int32_t> to_;
  std::vector<uint8_t> kinds_;
};

}  // namespace harness
