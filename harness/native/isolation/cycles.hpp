// Finds a short cycle in a graph that may have millions of nodes on cycles.
//
// Every cycle has an edge that points backward in the node numbering. Nodes are numbered in time
// order, so an edge that contradicts time points far back. The search starts from the nodes with
// the longest backward edges.
//
// Example: the edges are 0 -> 1 -> 2 -> 3, 3 -> 0 and 2 -> 1. The search starts at node 3, whose
// backward edge is the longest, and finds the cycle 3, 0, 1, 2. It then starts at node 2 and finds
// the cycle 2, 1. No cycle is shorter than two nodes, so it stops.
#pragma once
#include <deque>

#include "isolation/digraph.hpp"

namespace harness {

// Finds short cycles and shortest paths by breadth-first search. The number of start nodes is
// limited, so a cycle is not always the shortest in the graph.
class ShortCycleSearch {
 public:
  // Only nodes below `counted` contribute to a cycle's length. The rest are auxiliary nodes.
  ShortCycleSearch(const Digraph& graph, int32_t counted) : graph_(graph), counted_(counted) {}

  // Returns the nodes of a short cycle over edges of the given `kinds`, including auxiliary nodes.
  // The result is empty if there is no cycle.
  std::vector<int32_t> find(uint8_t kinds) {
    std::vector<int32_t> component = graph_.strongly_connected_components(kinds);
    std::vector<std::pair<int32_t, int32_t>> starts;  // (-length of the longest back edge, node)
    for (int32_t node = 0; node < counted_; node++) {
      if (component[node] < 0) continue;
      int32_t back = 0;
      graph_.for_each_edge(node, [&](int32_t to, uint8_t edge_kinds) {
        if (edge_kinds & kinds && component[to] == component[node] && to < counted_)
          back = std::max(back, node - to);
      });
      starts.push_back({-back, node});
    }
    std::vector<int32_t> best;
    size_t tried = std::min<size_t>(starts.size(), MAX_START_NODES);
    std::partial_sort(starts.begin(), starts.begin() + tried, starts.end());
    int64_t work = 0;
    for (size_t i = 0; i < tried && (best.empty() || work < MAX_VISITED_EDGES); i++) {
      int32_t start = starts[i].second;
      auto inside = [&](int32_t node) { return component[node] == component[start]; };
      std::vector<int32_t> found = shortest_path(start, start, kinds, inside, work);
      if (best.empty() || counted_length(found) < counted_length(best)) best = found;
      if (counted_length(best) == 2) break;
    }
    return best;
  }

  // Returns the nodes of a shortest path, excluding `end`, or an empty vector if there is no path.
  // The path uses only nodes for which `inside` is true. This is a 0-1 breadth-first search.
  template <typename Inside>
  std::vector<int32_t> shortest_path(int32_t start, int32_t end, uint8_t kinds, Inside inside,
                                     int64_t& work) {
    if (parent_.empty()) parent_.resize(graph_.size(), -1);
    std::deque<int32_t> queue{start};
    std::vector<int32_t> seen;
    bool arrived = false;
    while (!queue.empty() && !arrived) {
      int32_t node = queue.front();
      queue.pop_front();
      graph_.for_each_edge(node, [&](int32_t to, uint8_t edge_kinds) {
        work++;
        if (arrived || !(edge_kinds & kinds) || parent_[to] >= 0 || !inside(to)) return;
        parent_[to] = node;
        seen.push_back(to);
        arrived = to == end;
        // Auxiliary nodes add no length, so they go to the front of the queue.
        to < counted_ ? queue.push_back(to) : queue.push_front(to);
      });
    }
    std::vector<int32_t> nodes;
    for (int32_t node = end; arrived;) {
      node = parent_[node];
      nodes.push_back(node);
      if (node == start) break;
    }
    std::reverse(nodes.begin(), nodes.end());
    for (int32_t node : seen) parent_[node] = -1;
    return nodes;
  }

 private:
  static constexpr size_t MAX_START_NODES = 200;
  static constexpr int64_t MAX_VISITED_EDGES = 5'000'000;

  const Digraph& graph_;
  int32_t counted_;
  std::vector<int32_t> parent_;  // by node: its predecessor in the current search, or -1

  size_t counted_length(const std::vector<int32_t>& nodes) const {
    return std::count_if(nodes.begin(), nodes.end(), [&](int32_t node) { return node < counted_; });
  }
};

}  // namespace harness
