// Graphs of what precedes what, as arrays: an edge is a number, and a node knows where its edges
// are.
#pragma once
#include <algorithm>
#include <cstdint>
#include <functional>
#include <queue>
#include <span>
#include <vector>

namespace harness {

// Edges have kinds, which are bits: a question is about edges of some kinds only.
struct Edge {
  int32_t from, to;
  uint8_t kinds;
};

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

  template <typename Visit>  // called with a successor and the kinds of the edge
  void each(int32_t node, Visit visit) const {
    for (uint32_t at = first_[node]; at < first_[node + 1]; at++) visit(to_[at], kinds_[at]);
  }

  // Return the nodes in an order in which edges of some kinds point forward. It is shorter than the
  // graph if there is a cycle: then what is in a cycle, or follows one, is missing. Ready nodes
  // come as in a queue, so that the order stays near that of the numbers.
  std::vector<int32_t> sorted(uint8_t kinds) const {
    std::vector<int32_t> needs(size()), order;
    order.reserve(size());
    for (size_t at = 0; at < to_.size(); at++) needs[to_[at]] += (kinds_[at] & kinds) != 0;
    for (int32_t node = 0; node < size(); node++)
      if (!needs[node]) order.push_back(node);
    for (size_t done = 0; done < order.size(); done++)
      each(order[done], [&](int32_t to, uint8_t its) {
        if (its & kinds && --needs[to] == 0) order.push_back(to);
      });
    return order;
  }

  // Return such an order, in which the ready node of the lowest rank comes next.
  std::vector<int32_t> sorted(uint8_t kinds, std::span<const int32_t> rank) const {
    std::vector<int32_t> needs(size()), order;
    order.reserve(size());
    for (size_t at = 0; at < to_.size(); at++) needs[to_[at]] += (kinds_[at] & kinds) != 0;
    std::priority_queue<std::pair<int32_t, int32_t>, std::vector<std::pair<int32_t, int32_t>>,
                        std::greater<>>
        ready;
    for (int32_t node = 0; node < size(); node++)
      if (!needs[node]) ready.push({rank[node], node});
    while (!ready.empty()) {
      int32_t node = ready.top().second;
      ready.pop();
      order.push_back(node);
      each(node, [&](int32_t to, uint8_t its) {
        if (its & kinds && --needs[to] == 0) ready.push({rank[to], to});
      });
    }
    return order;
  }

  // Return the strongly connected components of more than one node, by edges of some kinds (Tarjan
  // 1972), one after the other: for each node the number of its component, or -1.
  std::vector<int32_t> components(uint8_t kinds) const {
    std::vector<int32_t> found(size(), -1);
    std::vector<int32_t> index(size()), low(size()), stack;
    std::vector<std::pair<int32_t, uint32_t>> work;
    for (int32_t node : sorted(kinds)) index[node] = -1;  // in no cycle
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
        bool many = stack.back() != done;
        for (int32_t member = -1; member != done; stack.pop_back()) {
          member = stack.back();
          index[member] = -1;
          if (many) found[member] = number;
        }
        number += many;
      }
    }
    return found;
  }

 private:
  std::vector<uint32_t> first_;  // of each node's edges; one more at the end
  std::vector<int32_t> to_;
  std::vector<uint8_t> kinds_;
};

}  // namespace harness
