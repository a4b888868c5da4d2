// Finds a short cycle in a graph that may have millions of nodes in cycles.
//
// Every cycle has an edge that points backward in any order of the nodes. Nodes are numbered as
// time went, so one that contradicts time points back far: cycles are looked for from there first.
#pragma once
#include <deque>

#include "isolation/digraph.hpp"

namespace harness {

class ShortCycle {
 public:
  // Only nodes below `counted` count in the length of a cycle: the others are points.
  ShortCycle(const Digraph& graph, int32_t counted) : graph_(graph), counted_(counted) {}

  // Return the nodes of a short cycle by edges of some kinds, points included; none if there is
  // none.
  std::vector<int32_t> find(uint8_t kinds) {
    std::vector<int32_t> component = graph_.components(kinds);
    std::vector<std::pair<int32_t, int32_t>> starts;  // how far back they point
    for (int32_t node = 0; node < counted_; node++) {
      if (component[node] < 0) continue;
      int32_t back = 0;
      graph_.each(node, [&](int32_t to, uint8_t its) {
        if (its & kinds && component[to] == component[node] && to < counted_)
          back = std::max(back, node - to);
      });
      starts.push_back({-back, node});
    }
    std::vector<int32_t> best;
    size_t tried = std::min<size_t>(starts.size(), STARTS_MAX);
    std::partial_sort(starts.begin(), starts.begin() + tried, starts.end());
    int64_t work = 0;
    for (size_t i = 0; i < tried && (best.empty() || work < WORK_MAX); i++) {
      int32_t start = starts[i].second;
      auto inside = [&](int32_t node) { return component[node] == component[start]; };
      std::vector<int32_t> found = path(start, start, kinds, inside, work);
      if (best.empty() || length(found) < length(best)) best = found;
      if (length(best) == 2) break;
    }
    return best;
  }

  // Return the nodes of a shortest path, without its end; none if there is none. `inside`: which
  // nodes it may have.
  template <typename Inside>
  std::vector<int32_t> path(int32_t start, int32_t end, uint8_t kinds, Inside inside,
                            int64_t& work) {
    if (came_.empty()) came_.resize(graph_.size(), -1);
    std::deque<int32_t> queue{start};
    std::vector<int32_t> seen;
    bool arrived = false;
    while (!queue.empty() && !arrived) {
      int32_t node = queue.front();
      queue.pop_front();
      graph_.each(node, [&](int32_t to, uint8_t its) {
        work++;
        if (arrived || !(its & kinds) || came_[to] >= 0 || !inside(to)) return;
        came_[to] = node;
        seen.push_back(to);
        arrived = to == end;
        to < counted_ ? queue.push_back(to) : queue.push_front(to);
      });
    }
    std::vector<int32_t> nodes;
    for (int32_t node = end; arrived;) {
      node = came_[node];
      nodes.push_back(node);
      if (node == start) break;
    }
    std::reverse(nodes.begin(), nodes.end());
    for (int32_t node : seen) came_[node] = -1;
    return nodes;
  }

 private:
  static constexpr size_t STARTS_MAX = 200;
  static constexpr int64_t WORK_MAX = 5'000'000;  // edges that are followed

  const Digraph& graph_;
  int32_t counted_;
  std::vector<int32_t> came_;  // from which node each was reached

  size_t length(const std::vector<int32_t>& nodes) const {
    return std::count_if(nodes.begin(), nodes.end(), [&](int32_t node) { return node < counted_; });
  }
};

}  // namespace harness
