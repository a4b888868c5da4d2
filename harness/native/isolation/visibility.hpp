// Checks the levels that visibility axioms define, which need no backtracking: monotonic atomic
// view, the same with session order (Biswas & Enea's read committed), read atomic, and causal
// consistency.
//
// The axioms are from Biswas & Enea 2019: if a transaction reads one version of a key while another
// version is visible to it, the other version must be earlier. A level holds if these implied edges
// create no cycle. The levels differ in which writers are visible:
// - monotonic atomic view: those that the transaction has read from so far;
// - read atomic: all that it reads from, and its session predecessors;
// - causal: its whole causal past.
// A read of a list reads from every transaction that appended to it.
//
// Example: T1 writes x=1 and y=1. T2, later in the same session, writes x=2 and y=2. T3 reads x=1,
// then y=2. Under read atomic, T2 is visible to the read of x=1, which implies T2 -> T1. That
// closes a cycle with the session edge T1 -> T2: a fractured read. Monotonic atomic view allows it,
// because T3 had not yet read from T2.
//
// `RegisterWriteOrder` finds the implied edges for registers, and `CausalWriteOrder` for the causal
// level. For lists at the other levels there would be one edge per element read, so edges are added
// lazily. The check guesses a topological order close to an execution that explains most reads.
// Only a version that lies between the version read and its reader can contradict that order, and
// usually there is none. Each contradiction becomes an edge, until none is left. If many versions
// lie in between, the check iterates over the visible writers instead.
#pragma once
#include <unordered_map>

#include "isolation/causal_write_order.hpp"
#include "isolation/cycles.hpp"
#include "isolation/dependencies.hpp"
#include "isolation/register_write_order.hpp"

namespace harness::transactions {

// The levels that `VisibilityChecker` checks. The order must match `LEVEL_NAMES` in bindings.cpp.
enum class VisibilityLevel : uint8_t {
  monotonic_atomic_view,
  session_read_committed,
  read_atomic,
  causal
};

// Checks an isolation level by adding the write order that it implies, and searching for a cycle.
class VisibilityChecker {
 public:
  VisibilityChecker(const Steps& steps, const Versions& versions)
      : steps_(steps),
        versions_(versions),
        edges_(DependencyGraphBuilder(steps, versions, WW | WR | SESSION).edges),
        nodes_(steps.size()) {
    if (std::ranges::count(steps.appended, 1)) add_list_junctions();
  }

  // Returns the transactions that violate `level`, or an empty vector if it holds.
  std::vector<int32_t> find_counterexample(VisibilityLevel level) {
    size_t known = edges_.size();
    implied_.clear();
    direct_conflict_.clear();
    respected_ = level == VisibilityLevel::monotonic_atomic_view ? ALL & ~SESSION : ALL;
    bool is_local = level != VisibilityLevel::causal && nodes_ == steps_.size();  // no lists
    if (!is_local && !sessions_) sessions_.emplace(steps_, versions_);
    std::vector<int32_t> found = is_local                           ? check_registers(level)
                                 : level == VisibilityLevel::causal ? check_causal()
                                                                    : check_by_saturation(level);
    edges_.resize(known);
    return found;
  }

  // Returns the nodes in a commit order that satisfies the level, if `find_counterexample` found
  // that it holds.
  const std::vector<int32_t>& commit_order() const { return commit_order_; }

 private:
  // Edge kind: an append is part of a list that was read.
  static constexpr uint8_t IN_LIST_READ = 128;
  // CAUSES: the edge kinds that define causal order. ALL: every edge kind in this graph.
  static constexpr uint8_t CAUSES = WR | SESSION | IN_LIST_READ, ALL = CAUSES | WW | IMPLIED;

  // Above this many steps, versions or sessions, the check switches to a method that scales better.
  static constexpr uint32_t SCAN_LIMIT = 16;

  // An edge between two writers that a read implies, and the transaction that made the read.
  struct ImpliedEdge {
    int32_t from, to, reader;
  };

  const Steps& steps_;
  const Versions& versions_;
  std::vector<Edge> edges_;
  int32_t nodes_;
  uint8_t respected_ = ALL;  // the edge kinds that the level respects
  std::vector<ImpliedEdge> implied_;
  std::vector<int32_t> commit_order_;  // the latest topological order
  std::vector<int32_t> rank_;          // by node: its priority when a commit order is guessed
  std::vector<int32_t> position_;      // by node: its index in the guessed commit order
  // Each key's versions in the guessed commit order. Those of a key start at
  // `versions_.first[key]`.
  std::vector<int32_t> sorted_;
  std::vector<uint32_t> sorted_index_;    // by version: its index in `sorted_`
  std::vector<uint32_t> end_;             // by key: the end of its versions in `sorted_`
  std::vector<int32_t> direct_conflict_;  // (reader, writer) of a violation that needs no cycle
  std::optional<CausalSessions> sessions_;
  // Caches the results of `versions_by_session`.
  std::unordered_map<int32_t, std::vector<int32_t>> by_session_;

  uint8_t causal_edge_kinds() const { return CAUSES & respected_; }

  // Sets `commit_order_` to a topological order. Returns false if the graph has a cycle.
  bool sort_commits(const Digraph& graph) {
    commit_order_ = graph.topological_order(respected_);
    return static_cast<int32_t>(commit_order_.size()) == nodes_;
  }

  // Ranks each node by the longest path to it. A transaction with many predecessors probably ran
  // late, so this order contradicts few reads.
  void rank_by_depth(const Digraph& graph) {
    rank_.assign(nodes_, 0);
    for (int32_t node : graph.topological_order(ALL))
      graph.for_each_edge(node, [&](int32_t to, uint8_t) {
        rank_[to] = std::max(rank_[to], rank_[node] + (to < steps_.size()));
      });
  }

  // Adds a chain of auxiliary nodes along each list, one per element, so that one edge makes a
  // whole prefix visible to a reader.
  void add_list_junctions() {
    std::vector<std::vector<int32_t>> junctions(steps_.keys());
    for (int32_t key = 0; key < steps_.keys(); key++)
      for (int32_t each : versions_.order[key]) {
        int32_t before = junctions[key].empty() ? -1 : junctions[key].back();
        junctions[key].push_back(nodes_++);
        if (before >= 0) edges_.push_back({before, junctions[key].back(), IN_LIST_READ});
        if (each != NEVER_WRITTEN && versions_.took_effect[versions_.writer[each]])
          edges_.push_back({versions_.writer[each], junctions[key].back(), IN_LIST_READ});
      }
    for (int32_t t = 0; t < steps_.size(); t++)
      versions_.for_each_read(t, [&](uint32_t step) {
        int32_t version = versions_.version[step], key = steps_.key[step];
        if (steps_.appended[key] && version != INITIAL && versions_.position[version] > 0)
          edges_.push_back({junctions[key][versions_.position[version] - 1], t, IN_LIST_READ});
      });
  }

  // Checks a level below causal consistency, on a history in which no list element was read.
  std::vector<int32_t> check_registers(VisibilityLevel level) {
    RegisterWriteOrder write_order(steps_, versions_, level == VisibilityLevel::read_atomic);
    write_order.for_each_implied_edge([&](int32_t from, int32_t to, int32_t reader) {
      if (to == INITIAL) return direct_conflict_.assign({reader, from});
      edges_.push_back({from, to, IMPLIED});
    });
    Digraph graph(nodes_, edges_);
    if (!direct_conflict_.empty())
      return conflict_counterexample(graph, direct_conflict_[1], direct_conflict_[0]);
    if (sort_commits(graph)) return {};
    // Only a counterexample needs to know which reader implies each edge, so the readers are
    // collected only now.
    write_order.for_each_implied_edge(
        [&](int32_t from, int32_t to, int32_t reader) { implied_.push_back({from, to, reader}); });
    return cycle_counterexample(graph);
  }

  // Checks causal consistency. The cost of vector clocks grows with the number of sessions, so with
  // many sessions it first tests whether a guessed commit order explains all reads.
  std::vector<int32_t> check_causal() {
    Digraph graph(nodes_, edges_);
    bool many_sessions = sessions_->count > static_cast<int32_t>(SCAN_LIMIT);
    commit_order_ = many_sessions ? guess_order(graph) : graph.topological_order(respected_);
    if (static_cast<int32_t>(commit_order_.size()) < nodes_) return cycle_counterexample(graph);
    if (many_sessions && !has_intervening_versions()) return {};
    CausalWriteOrder(steps_, versions_, *sessions_, graph, CAUSES)
        .for_each_visible_version(commit_order_, [&](int32_t t, uint32_t step, int32_t version) {
          add_implied_order(t, step, version);
        });
    if (!direct_conflict_.empty())
      return conflict_counterexample(graph, direct_conflict_[1], direct_conflict_[0]);
    if (implied_.empty()) return {};
    graph = Digraph(nodes_, edges_);
    if (sort_commits(graph)) return {};
    return cycle_counterexample(graph);
  }

  // Checks an isolation level lazily: guesses a commit order, adds the required write-order edges
  // that the guess violates, and repeats until there is a cycle or the guess violates none.
  std::vector<int32_t> check_by_saturation(VisibilityLevel level) {
    while (true) {
      Digraph graph(nodes_, edges_);
      commit_order_ = guess_order(graph);
      if (static_cast<int32_t>(commit_order_.size()) < nodes_) return cycle_counterexample(graph);
      size_t known = edges_.size();
      add_visible_versions(level);
      if (!direct_conflict_.empty())
        return conflict_counterexample(graph, direct_conflict_[1], direct_conflict_[0]);
      if (edges_.size() == known) return {};
    }
  }

  // Guesses a commit order: a topological order that prefers nodes with a low `rank_`. Indexes the
  // nodes and versions by that order. If there is a cycle, the order is incomplete and nothing is
  // indexed.
  std::vector<int32_t> guess_order(const Digraph& graph) {
    if (rank_.empty()) rank_by_depth(graph);
    std::vector<int32_t> order = graph.topological_order(respected_, rank_);
    if (static_cast<int32_t>(order.size()) < nodes_) return order;
    position_.resize(nodes_);
    for (int32_t i = 0; i < nodes_; i++) position_[order[i]] = i;
    sort_writes(order);
    return order;
  }

  // Sorts the writes of each key by the position of their transactions in `order`. Only a
  // transaction's last write of the key counts.
  void sort_writes(const std::vector<int32_t>& order) {
    end_.assign(versions_.first.begin(), versions_.first.end() - 1);
    sorted_.resize(versions_.writer.size());
    sorted_index_.resize(versions_.writer.size());
    for (int32_t t : order) {
      if (t >= steps_.size()) continue;
      versions_.for_each_write(t, [&](uint32_t step) {
        int32_t version = versions_.version[step];
        sorted_index_[version] = end_[steps_.key[step]];
        if (versions_.last[version]) sorted_[end_[steps_.key[step]]++] = version;
      });
    }
  }

  // Calls `visit` with each version that the guessed commit order places after the version that
  // `step` read, and before its reader `t`.
  template <typename Visit>
  void for_each_version_between(int32_t t, uint32_t step, Visit visit) const {
    int32_t key = steps_.key[step], seen = versions_.version[step];
    for (uint32_t at = seen == INITIAL ? versions_.first[key] : sorted_index_[seen] + 1;
         at < end_[key] && position_[versions_.writer[sorted_[at]]] < position_[t]; at++)
      visit(sorted_[at]);
  }

  // Returns whether the guessed commit order places more than `count` versions between the version
  // that `step` read and its reader `t`.
  bool has_versions_between(int32_t t, uint32_t step, size_t count) const {
    int32_t key = steps_.key[step], seen = versions_.version[step];
    size_t at = count + (seen == INITIAL ? versions_.first[key] : sorted_index_[seen] + 1);
    return at < end_[key] && position_[versions_.writer[sorted_[at]]] < position_[t];
  }

  // Requires that `version`, which is visible to the read `step`, precedes the version that was
  // read. Does so only if the guessed commit order places it between that version and the reader
  // `t`.
  void add_if_between(int32_t t, uint32_t step, int32_t version) {
    int32_t seen = versions_.version[step];
    bool is_later = seen == INITIAL || sorted_index_[version] > sorted_index_[seen];
    if (is_later && position_[versions_.writer[version]] < position_[t])
      add_implied_order(t, step, version);
  }

  int32_t session_of(int32_t version) const {
    return sessions_->by_transaction[versions_.writer[version]];
  }

  // Returns the versions of `key`, sorted by session. Only a transaction's last write of the key
  // counts.
  std::span<const int32_t> versions_by_session(int32_t key) {
    auto [at, is_new] = by_session_.try_emplace(key);
    std::vector<int32_t>& versions = at->second;
    if (!is_new) return versions;
    versions.assign(sorted_.begin() + versions_.first[key], sorted_.begin() + end_[key]);
    std::sort(versions.begin(), versions.end(), [&](int32_t one, int32_t other) {
      return std::pair(session_of(one), one) < std::pair(session_of(other), other);
    });
    return versions;
  }

  // Handles the last version from `session` that is visible to a read, since the session's other
  // versions precede it. `sees(writer)` returns whether a writer is visible. Returns the versions
  // of the later sessions.
  template <typename Sees>
  std::span<const int32_t> add_last_write_of_session(int32_t t, uint32_t step,
                                                     std::span<const int32_t> versions,
                                                     int32_t session, Sees sees) {
    auto end = std::partition_point(versions.begin(), versions.end(),
                                    [&](int32_t each) { return session_of(each) <= session; });
    auto unseen = std::partition_point(versions.begin(), end, [&](int32_t each) {
      return session_of(each) < session || sees(versions_.writer[each]);
    });
    if (unseen != versions.begin() && session_of(unseen[-1]) == session)
      add_if_between(t, step, unseen[-1]);
    return {end, versions.end()};
  }

  // Returns a counterexample for a cyclic graph: the transactions on a short cycle and, for each
  // implied edge on it, the reader and the path that made the write visible to that reader.
  std::vector<int32_t> cycle_counterexample(const Digraph& graph) {
    ShortCycleSearch search(graph, steps_.size());
    std::vector<int32_t> nodes = search.find(respected_), found;
    // By node: its successor on the cycle, and the reader that implies that edge.
    std::vector<int32_t> next(nodes_, -1), reader(nodes_, -1);
    for (size_t i = 0; i < nodes.size(); i++) next[nodes[i]] = nodes[(i + 1) % nodes.size()];
    for (const ImpliedEdge& each : implied_)
      if (next[each.from] == each.to && reader[each.from] < 0) reader[each.from] = each.reader;
    int64_t work = 0;
    for (int32_t from : nodes) {
      if (from < steps_.size()) found.push_back(from);
      if (reader[from] < 0) continue;
      for (int32_t node : search.shortest_path(
               from, reader[from], causal_edge_kinds(), [](int32_t) { return true; }, work))
        if (node < steps_.size()) found.push_back(node);
      found.push_back(reader[from]);
    }
    return found;
  }

  // Returns a counterexample for a read that missed a visible write known to be newer: the reader
  // `to`, and the causal path that leads to it from the writer `from`.
  std::vector<int32_t> conflict_counterexample(const Digraph& graph, int32_t from, int32_t to) {
    int64_t work = 0;
    std::vector<int32_t> found{to};
    ShortCycleSearch search(graph, steps_.size());
    for (int32_t node :
         search.shortest_path(from, to, causal_edge_kinds(), [](int32_t) { return true; }, work))
      if (node < steps_.size()) found.push_back(node);
    return found;
  }

  // Records that the version `visible` must precede the version that `read` saw: as an edge between
  // their writers, or as a violation in `direct_conflict_` if the opposite order is already known.
  void add_implied_order(int32_t t, uint32_t read, int32_t visible) {
    int32_t seen = versions_.version[read], writer = versions_.writer[visible];
    if (writer == t || (seen != INITIAL && versions_.writer[seen] == writer)) return;
    if (seen == INITIAL || versions_.position[visible] != versions_.position[seen]) {
      bool precedes = seen != INITIAL && versions_.position[visible] < versions_.position[seen];
      if (!precedes && direct_conflict_.empty()) direct_conflict_ = {t, writer};
      return;
    }
    int32_t to = versions_.writer[seen];
    edges_.push_back({writer, to, IMPLIED});
    implied_.push_back({writer, to, t});
  }

  // --- what is visible

  // Adds an implied edge for each version that is visible to a read under `level`, and that the
  // guessed order places between the version read and the reader.
  void add_visible_versions(VisibilityLevel level) {
    bool atomic = level == VisibilityLevel::read_atomic;
    for (int32_t t = 0; t < steps_.size(); t++) {
      bool is_short = steps_.first[t + 1] - steps_.first[t] <= SCAN_LIMIT;
      std::optional<Sources> known;
      versions_.for_each_read(t, [&](uint32_t step) {
        if (!has_versions_between(t, step, 0)) return;
        uint32_t until = atomic ? steps_.first[t + 1] : steps_.statement_begin(step);
        if (!is_short || has_versions_between(t, step, SCAN_LIMIT)) {
          if (!known) known = find_sources(t);
          add_writes_of_sources(t, step, *known, until);
          if (atomic)
            add_last_write_of_session(t, step, versions_by_session(steps_.key[step]),
                                      steps_.session[t],
                                      [&](int32_t writer) { return writer < t; });
          return;
        }
        for_each_version_between(t, step, [&](int32_t version) {
          int32_t writer = versions_.writer[version];
          bool is_own =
              atomic && writer < t && sessions_->by_transaction[writer] == steps_.session[t];
          if (is_own || has_read_from(t, writer, until)) add_implied_order(t, step, version);
        });
      });
    }
  }

  // The transactions that a transaction read from, each with the first step that did so.
  using Sources = std::map<int32_t, uint32_t>;
  Sources find_sources(int32_t t) const {
    Sources found;
    versions_.for_each_read(t, [&](uint32_t step) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if (version == INITIAL) return;
      found.try_emplace(versions_.writer[version], step);
      for (int32_t i = 0; steps_.appended[key] && i < versions_.position[version]; i++)
        found.try_emplace(versions_.writer[versions_.order[key][i]], step);
    });
    return found;
  }

  // Orders the writes of the transactions that `t` read from before step `until` ahead of the
  // version that `step` read. Iterates over those transactions or over the versions between that
  // version and `t`, whichever are fewer.
  void add_writes_of_sources(int32_t t, uint32_t step, const Sources& sources, uint32_t until) {
    if (has_versions_between(t, step, sources.size())) {
      for (auto [writer, first] : sources)
        if (int32_t written =
                first < until ? versions_.last_version_written_by(writer, steps_.key[step]) : -1;
            written >= 0)
          add_if_between(t, step, written);
      return;
    }
    for_each_version_between(t, step, [&](int32_t version) {
      auto at = sources.find(versions_.writer[version]);
      if (at != sources.end() && at->second < until) add_implied_order(t, step, version);
    });
  }

  // Returns whether `t` read a write of `writer` before step `until`.
  bool has_read_from(int32_t t, int32_t writer, uint32_t until) const {
    for (uint32_t step = steps_.first[t]; step < until; step++) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if ((steps_.what[step] != Step::read && steps_.what[step] != Step::list) || version < 0)
        continue;
      if (versions_.writer[version] == writer) return true;
      if (!steps_.appended[key]) continue;
      // The list may contain only an earlier append of this writer.
      int32_t other = versions_.last_version_written_by(writer, key);
      while (other >= 0 && other >= static_cast<int32_t>(versions_.first[key]) &&
             versions_.writer[other] == writer &&
             versions_.position[other] > versions_.position[version])
        other--;
      if (other >= static_cast<int32_t>(versions_.first[key]) && versions_.writer[other] == writer)
        return true;
    }
    return false;
  }

  // Returns whether the guessed commit order places any version between a version that was read and
  // its reader.
  bool has_intervening_versions() const {
    bool found = false;
    for (int32_t t = 0; t < steps_.size() && !found; t++)
      versions_.for_each_read(t, [&](uint32_t step) { found |= has_versions_between(t, step, 0); });
    return found;
  }
};

}  // namespace harness::transactions
