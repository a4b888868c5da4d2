// An order of nodes that is kept right while edges are added and the last ones are taken back
// (Pearce & Kelly 2007): an edge that points backward moves only nodes between its ends.
#pragma once
#include "isolation/digraph.hpp"

namespace harness {

class Topological {
 public:
  // `order`: in which the edges of `graph` of some kinds, which stay, point forward.
  Topological(std::span<const Edge> edges, const Digraph& graph, uint8_t kinds,
              std::vector<int32_t> order)
      : graph_(graph),
        back_(graph.size(), reversed(edges)),
        kinds_(kinds),
        at_(std::move(order)),
        place_(graph.size()),
        out_(graph.size()),
        in_(graph.size()),
        came_(graph.size(), -1) {
    for (size_t i = 0; i < at_.size(); i++) place_[at_[i]] = static_cast<int32_t>(i);
  }

  const std::vector<int32_t>& order() const { return at_; }
  int32_t place(int32_t node) const { return place_[node]; }
  size_t added() const { return added_.size(); }
  int64_t work() const { return work_; }  // nodes that were looked at

  // A node on a path, and what caused the edge from there to the next one; -1: it was there before.
  struct Passed {
    int32_t node, cause;
  };

  // Add an edge. Where it would close a cycle it is not added, and the path back is returned.
  std::vector<Passed> add(int32_t from, int32_t to, int32_t cause) {
    if (from == to) return {{from, cause}};
    if (place_[from] > place_[to]) {
      std::vector<int32_t> after, before;
      bool is_cyclic = reach(to, from, place_[from], after);
      work_ += static_cast<int64_t>(after.size());
      if (is_cyclic) return path(to, from, after);
      for (int32_t node : after) came_[node] = -1;
      reach_back(from, place_[to], before);
      work_ += static_cast<int64_t>(before.size());
      move(before, after);
    }
    out_[from].push_back({to, cause});
    in_[to].push_back({from, cause});
    added_.push_back({from, to});
    return {};
  }

  // Take back all edges but the first ones that were added. The order stays: it is right for fewer.
  void keep(size_t count) {
    for (; added_.size() > count; added_.pop_back()) {
      out_[added_.back().first].pop_back();
      in_[added_.back().second].pop_back();
    }
  }

 private:
  struct Extra {
    int32_t node, cause;
  };

  const Digraph& graph_;
  Digraph back_;
  uint8_t kinds_;
  std::vector<int32_t> at_, place_;
  std::vector<std::vector<Extra>> out_, in_;
  std::vector<std::pair<int32_t, int32_t>> added_;
  int64_t work_ = 0;
  std::vector<int32_t> came_;  // while a path is looked for: from where

  static std::vector<Edge> reversed(std::span<const Edge> edges) {
    std::vector<Edge> found;
    found.reserve(edges.size());
    for (const Edge& edge : edges) found.push_back({edge.to, edge.from, edge.kinds});
    return found;
  }

  // Collect what follows a node up to a place; return whether that has `end`.
  bool reach(int32_t start, int32_t end, int32_t until, std::vector<int32_t>& found) {
    came_[start] = start;
    found.push_back(start);
    for (size_t i = 0; i < found.size(); i++) {
      int32_t node = found[i];
      bool arrived = false;
      auto visit = [&](int32_t to) {
        if (place_[to] > until || came_[to] >= 0) return;
        came_[to] = node;
        found.push_back(to);
        arrived |= to == end;
      };
      graph_.each(node, [&](int32_t to, uint8_t kinds) {
        if (kinds & kinds_) visit(to);
      });
      for (const Extra& extra : out_[node]) visit(extra.node);
      if (arrived) return true;
    }
    return false;
  }

  void reach_back(int32_t start, int32_t from, std::vector<int32_t>& found) {
    came_[start] = start;
    found.push_back(start);
    for (size_t i = 0; i < found.size(); i++) {
      auto visit = [&](int32_t to) {
        if (place_[to] < from || came_[to] >= 0) return;
        came_[to] = to;
        found.push_back(to);
      };
      back_.each(found[i], [&](int32_t to, uint8_t kinds) {
        if (kinds & kinds_) visit(to);
      });
      for (const Extra& extra : in_[found[i]]) visit(extra.node);
    }
    for (int32_t node : found) came_[node] = -1;
  }

  // Put some nodes before others, into the places that they all have now.
  void move(std::vector<int32_t>& before, std::vector<int32_t>& after) {
    auto earlier = [&](int32_t a, int32_t b) { return place_[a] < place_[b]; };
    std::sort(before.begin(), before.end(), earlier);
    std::sort(after.begin(), after.end(), earlier);
    std::vector<int32_t> nodes = before, places;
    nodes.insert(nodes.end(), after.begin(), after.end());
    for (int32_t node : nodes) places.push_back(place_[node]);
    std::sort(places.begin(), places.end());
    for (size_t i = 0; i < nodes.size(); i++) {
      place_[nodes[i]] = places[i];
      at_[places[i]] = nodes[i];
    }
  }

  std::vector<Passed> path(int32_t start, int32_t end, const std::vector<int32_t>& seen) {
    std::vector<Passed> found{{end, -1}};
    for (int32_t node = end; node != start; node = came_[node])
      found.push_back({came_[node], cause(came_[node], node)});
    for (int32_t node : seen) came_[node] = -1;
    return found;
  }

  int32_t cause(int32_t from, int32_t to) const {
    bool was_there = false;
    graph_.each(from,
                [&](int32_t node, uint8_t kinds) { was_there |= node == to && (kinds & kinds_); });
    if (was_there) return -1;
    for (const Extra& extra : out_[from])
      if (extra.node == to) return extra.cause;
    return -1;
  }
};

}  // namespace harness
