// Maintains a topological order while edges are added, and removed in reverse order (Pearce & Kelly
// 2007). An edge that points backward moves only nodes between its endpoints.
//
// Example: the order is A, B, C, D, and the only edge is A -> B. Adding D -> A points backward. The
// forward search from A finds {A, B}, and the backward search from D finds {D}. These nodes are
// rearranged within the positions that they occupy, which gives the order D, A, C, B.
#pragma once
#include "isolation/digraph.hpp"

namespace harness {

// A topological order of a fixed graph plus a stack of added edges. It rejects edges that would
// close a cycle.
class TopologicalOrder {
 public:
  // `order` must be a topological order for the edges of `graph` that match `kinds`. Those edges
  // are permanent.
  TopologicalOrder(std::span<const Edge> edges, const Digraph& graph, uint8_t kinds,
                   std::vector<int32_t> order)
      : graph_(graph),
        reversed_(graph.size(), reverse_edges(edges)),
        kinds_(kinds),
        order_(std::move(order)),
        position_(graph.size()),
        out_(graph.size()),
        in_(graph.size()),
        parent_(graph.size(), -1) {
    for (size_t i = 0; i < order_.size(); i++) position_[order_[i]] = static_cast<int32_t>(i);
  }

  const std::vector<int32_t>& order() const { return order_; }
  int32_t position(int32_t node) const { return position_[node]; }
  // The number of added edges.
  size_t added_edge_count() const { return added_.size(); }
  int64_t work() const { return work_; }  // nodes visited so far

  // A node on a path, and the `cause` that was passed to `add` for the edge that leaves the node.
  // The cause is -1 for a permanent edge.
  struct PathStep {
    int32_t node, cause;
  };

  // Adds an edge and returns an empty vector. If the edge would close a cycle, it is not added, and
  // the rest of the cycle is returned. `cause` is the caller's label for the edge.
  std::vector<PathStep> add(int32_t from, int32_t to, int32_t cause) {
    if (from == to) return {{from, cause}};
    if (position_[from] > position_[to]) {
      std::vector<int32_t> after, before;
      bool is_cyclic = search_forward(to, from, position_[from], after);
      work_ += static_cast<int64_t>(after.size());
      if (is_cyclic) return trace_path(to, from, after);
      for (int32_t node : after) parent_[node] = -1;
      search_backward(from, position_[to], before);
      work_ += static_cast<int64_t>(before.size());
      reorder(before, after);
    }
    out_[from].push_back({to, cause});
    in_[to].push_back({from, cause});
    added_.push_back({from, to});
    return {};
  }

  // Removes all but the first `count` added edges. The order remains valid for the smaller graph.
  void truncate(size_t count) {
    for (; added_.size() > count; added_.pop_back()) {
      out_[added_.back().first].pop_back();
      in_[added_.back().second].pop_back();
    }
  }

 private:
  // The other endpoint of an added edge, and the caller's label for the edge.
  struct AddedEdge {
    int32_t node, cause;
  };

  const Digraph& graph_;
  Digraph reversed_;
  uint8_t kinds_;
  std::vector<int32_t> order_, position_;
  std::vector<std::vector<AddedEdge>> out_, in_;
  std::vector<std::pair<int32_t, int32_t>> added_;
  int64_t work_ = 0;
  std::vector<int32_t> parent_;  // by node: its predecessor in the current search, or -1

  static std::vector<Edge> reverse_edges(std::span<const Edge> edges) {
    std::vector<Edge> found;
    found.reserve(edges.size());
    for (const Edge& edge : edges) found.push_back({edge.to, edge.from, edge.kinds});
    return found;
  }

  // Collects in `found` the nodes reachable from `start`, up to position `until`. Returns whether
  // `end` is among them, and stops early if so.
  bool search_forward(int32_t start, int32_t end, int32_t until, std::vector<int32_t>& found) {
    parent_[start] = start;
    found.push_back(start);
    for (size_t i = 0; i < found.size(); i++) {
      int32_t node = found[i];
      bool arrived = false;
      auto visit = [&](int32_t to) {
        if (position_[to] > until || parent_[to] >= 0) return;
        parent_[to] = node;
        found.push_back(to);
        arrived |= to == end;
      };
      graph_.for_each_edge(node, [&](int32_t to, uint8_t kinds) {
        if (kinds & kinds_) visit(to);
      });
      for (const AddedEdge& edge : out_[node]) visit(edge.node);
      if (arrived) return true;
    }
    return false;
  }

  // Collects in `found` the nodes from which `start` is reachable, down to position `from`.
  void search_backward(int32_t start, int32_t from, std::vector<int32_t>& found) {
    parent_[start] = start;
    found.push_back(start);
    for (size_t i = 0; i < found.size(); i++) {
      auto visit = [&](int32_t to) {
        if (position_[to] < from || parent_[to] >= 0) return;
        parent_[to] = to;
        found.push_back(to);
      };
      reversed_.for_each_edge(found[i], [&](int32_t to, uint8_t kinds) {
        if (kinds & kinds_) visit(to);
      });
      for (const AddedEdge& edge : in_[found[i]]) visit(edge.node);
    }
    for (int32_t node : found) parent_[node] = -1;
  }

  // Moves the nodes in `before` ahead of those in `after`, reusing the positions that they occupy.
  void reorder(std::vector<int32_t>& before, std::vector<int32_t>& after) {
    auto earlier = [&](int32_t a, int32_t b) { return position_[a] < position_[b]; };
    std::sort(before.begin(), before.end(), earlier);
    std::sort(after.begin(), after.end(), earlier);
    std::vector<int32_t> nodes = before, positions;
    nodes.insert(nodes.end(), after.begin(), after.end());
    for (int32_t node : nodes) positions.push_back(position_[node]);
    std::sort(positions.begin(), positions.end());
    for (size_t i = 0; i < nodes.size(); i++) {
      position_[nodes[i]] = positions[i];
      order_[positions[i]] = nodes[i];
    }
  }

  // Returns the path from `start` to `end` that `search_forward` found, in reverse order, and
  // resets the search marks of the nodes in `seen`.
  std::vector<PathStep> trace_path(int32_t start, int32_t end, const std::vector<int32_t>& seen) {
    std::vector<PathStep> found{{end, -1}};
    for (int32_t node = end; node != start; node = parent_[node])
      found.push_back({parent_[node], edge_cause(parent_[node], node)});
    for (int32_t node : seen) parent_[node] = -1;
    return found;
  }

  // Returns the label that the caller passed to `add` for the edge between two nodes, or -1 if the
  // edge belongs to the initial graph.
  int32_t edge_cause(int32_t from, int32_t to) const {
    bool is_fixed = false;
    graph_.for_each_edge(
        from, [&](int32_t node, uint8_t kinds) { is_fixed |= node == to && (kinds & kinds_); });
    if (is_fixed) return -1;
    for (const AddedEdge& edge : out_[from])
      if (edge.node == to) return edge.cause;
    return -1;
  }
};

}  // namespace harness
