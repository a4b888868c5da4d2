// Levels by axioms, whose check needs no guesses: monotonic atomic view, the same with sessions
// (read committed, as Biswas & Enea call it), read atomic and causal.
//
// The axioms are those of Biswas & Enea 2019: if a transaction reads a version of a key, and
// another version is visible to it, then that one is earlier. Each level says what is visible: what
// the transaction has read before; all that it reads, and what its session wrote; or all that
// precedes it. It holds if the orders that follow have no cycle. Who reads a list sees all appends
// in it.
//
// `Earlier` finds these orders for registers, and `Preceding` for the causal level. For the other
// levels of lists they would be as many as the elements that were read. So a topological order is
// made first, near an execution that explains most reads. Only a version that stands between the
// one that was read and its reader may contradict it: mostly there are none. What contradicts it
// becomes an edge, until nothing does. Where many versions stand there, the writers that are
// visible are gone through instead.
#pragma once
#include <unordered_map>

#include "isolation/cycles.hpp"
#include "isolation/dependencies.hpp"
#include "isolation/earlier.hpp"
#include "isolation/preceding.hpp"

namespace harness::transactions {

enum class Level : uint8_t { monotonic_atomic_view, session_read_committed, read_atomic, causal };

class Visible {
 public:
  Visible(const Steps& steps, const Versions& versions)
      : steps_(steps),
        versions_(versions),
        edges_(Dependencies(steps, versions, WW | WR | SESSION).edges),
        nodes_(steps.size()) {
    if (std::ranges::count(steps.appended, 1)) add_lists();
  }

  // Return the transactions that contradict a level; none if it holds.
  std::vector<int32_t> contradiction(Level level) {
    size_t known = edges_.size();
    implied_.clear();
    against_.clear();
    respected_ = level == Level::monotonic_atomic_view ? ALL & ~SESSION : ALL;
    bool is_local = level != Level::causal && nodes_ == steps_.size();  // no lists
    if (!is_local && !sessions_) sessions_.emplace(steps_, versions_);
    std::vector<int32_t> found = is_local                 ? of_registers(level)
                                 : level == Level::causal ? causal()
                                                          : saturate(level);
    edges_.resize(known);
    return found;
  }

 private:
  static constexpr uint8_t SEEN = 128;  // an append is in a list that was read
  static constexpr uint8_t CAUSES = WR | SESSION | SEEN, ALL = CAUSES | WW | IMPLIED;

  static constexpr uint32_t FEW = 16;  // steps or versions that are gone through one by one

  struct Implied {
    int32_t from, to, reader;
  };

  const Steps& steps_;
  const Versions& versions_;
  std::vector<Edge> edges_;
  int32_t nodes_;
  uint8_t respected_ = ALL;  // the kinds of the edges that the level respects
  std::vector<Implied> implied_;
  std::vector<int32_t> rank_;     // of each node: where to look for it in an order
  std::vector<int32_t> place_;    // of each node in a topological order
  std::vector<int32_t> sorted_;   // versions of each key, from `versions_.first` on
  std::vector<uint32_t> at_;      // by version: where it stands there
  std::vector<uint32_t> end_;     // by key
  std::vector<int32_t> against_;  // the reader and the writer of a direct contradiction
  std::optional<CausalSessions> sessions_;
  std::unordered_map<int32_t, std::vector<int32_t>> by_session_;  // by key, see `by_session`

  uint8_t causes() const { return CAUSES & respected_; }

  // A transaction that many others precede came late: in an order by the longest way to each,
  // little contradicts the reads.
  void rank(const Digraph& graph) {
    rank_.assign(nodes_, 0);
    for (int32_t node : graph.sorted(ALL))
      graph.each(node, [&](int32_t to, uint8_t) {
        rank_[to] = std::max(rank_[to], rank_[node] + (to < steps_.size()));
      });
  }

  // Points behind the appends of each list, from which its readers see all of them.
  void add_lists() {
    std::vector<std::vector<int32_t>> points(steps_.keys());
    for (int32_t key = 0; key < steps_.keys(); key++)
      for (int32_t each : versions_.order[key]) {
        int32_t before = points[key].empty() ? -1 : points[key].back();
        points[key].push_back(nodes_++);
        if (before >= 0) edges_.push_back({before, points[key].back(), SEEN});
        if (each != NOBODY && versions_.took_effect[versions_.writer[each]])
          edges_.push_back({versions_.writer[each], points[key].back(), SEEN});
      }
    for (int32_t t = 0; t < steps_.size(); t++)
      versions_.each_read(t, [&](uint32_t step) {
        int32_t version = versions_.version[step], key = steps_.key[step];
        if (steps_.appended[key] && version != INITIAL && versions_.place[version] > 0)
          edges_.push_back({points[key][versions_.place[version] - 1], t, SEEN});
      });
  }

  std::vector<int32_t> of_registers(Level level) {
    Earlier earlier(steps_, versions_, level == Level::read_atomic);
    earlier.each([&](int32_t from, int32_t to, int32_t reader) {
      if (to == INITIAL) return against_.assign({reader, from});
      edges_.push_back({from, to, IMPLIED});
    });
    Digraph graph(nodes_, edges_);
    if (!against_.empty()) return with_path(graph, against_[1], against_[0]);
    if (static_cast<int32_t>(graph.sorted(respected_).size()) == nodes_) return {};
    earlier.each(
        [&](int32_t from, int32_t to, int32_t reader) { implied_.push_back({from, to, reader}); });
    return cycle(graph);
  }

  // Clocks cost as much as there are sessions. Where these are many, an order is tried first.
  std::vector<int32_t> causal() {
    Digraph graph(nodes_, edges_);
    bool are_many = sessions_->count > static_cast<int32_t>(FEW);
    std::vector<int32_t> order = are_many ? guess(graph) : graph.sorted(respected_);
    if (static_cast<int32_t>(order.size()) < nodes_) return cycle(graph);
    if (are_many && !has_doubts()) return {};
    Preceding(steps_, versions_, *sessions_, graph, CAUSES)
        .each(order, [&](int32_t t, uint32_t step, int32_t version) { note(t, step, version); });
    if (!against_.empty()) return with_path(graph, against_[1], against_[0]);
    if (implied_.empty()) return {};
    graph = Digraph(nodes_, edges_);
    if (static_cast<int32_t>(graph.sorted(respected_).size()) == nodes_) return {};
    return cycle(graph);
  }

  std::vector<int32_t> saturate(Level level) {
    while (true) {
      Digraph graph(nodes_, edges_);
      if (static_cast<int32_t>(guess(graph).size()) < nodes_) return cycle(graph);
      size_t known = edges_.size();
      read_or_written(level);
      if (!against_.empty()) return with_path(graph, against_[1], against_[0]);
      if (edges_.size() == known) return {};
    }
  }

  // Return a topological order by rank, and place nodes and versions as they stand in it. With a
  // cycle it is shorter than the graph, and nothing is placed.
  std::vector<int32_t> guess(const Digraph& graph) {
    if (rank_.empty()) rank(graph);
    std::vector<int32_t> order = graph.sorted(respected_, rank_);
    if (static_cast<int32_t>(order.size()) < nodes_) return order;
    place_.resize(nodes_);
    for (int32_t i = 0; i < nodes_; i++) place_[order[i]] = i;
    sort_writes(order);
    return order;
  }

  // Sort the last versions of each key that a transaction wrote as those stand in the order.
  void sort_writes(const std::vector<int32_t>& order) {
    end_.assign(versions_.first.begin(), versions_.first.end() - 1);
    sorted_.resize(versions_.writer.size());
    at_.resize(versions_.writer.size());
    for (int32_t t : order) {
      if (t >= steps_.size()) continue;
      versions_.each_write(t, [&](uint32_t step) {
        int32_t version = versions_.version[step];
        at_[version] = end_[steps_.key[step]];
        if (versions_.last[version]) sorted_[end_[steps_.key[step]]++] = version;
      });
    }
  }

  // Call `visit` with each version between the one that a step read and its reader.
  template <typename Visit>
  void each_between(int32_t t, uint32_t step, Visit visit) const {
    int32_t key = steps_.key[step], seen = versions_.version[step];
    for (uint32_t at = seen == INITIAL ? versions_.first[key] : at_[seen] + 1;
         at < end_[key] && place_[versions_.writer[sorted_[at]]] < place_[t]; at++)
      visit(sorted_[at]);
  }

  // Return whether more than so many versions stand between the one that a step read and its
  // reader.
  bool has_between(int32_t t, uint32_t step, size_t count) const {
    int32_t key = steps_.key[step], seen = versions_.version[step];
    size_t at = count + (seen == INITIAL ? versions_.first[key] : at_[seen] + 1);
    return at < end_[key] && place_[versions_.writer[sorted_[at]]] < place_[t];
  }

  // Note a version that is visible to a read, if it stands between the one that was read and the
  // reader.
  void note_between(int32_t t, uint32_t step, int32_t version) {
    int32_t seen = versions_.version[step];
    bool is_later = seen == INITIAL || at_[version] > at_[seen];
    if (is_later && place_[versions_.writer[version]] < place_[t]) note(t, step, version);
  }

  int32_t session_of(int32_t version) const { return sessions_->of[versions_.writer[version]]; }

  // Return the last versions of a key that transactions wrote, session by session.
  std::span<const int32_t> by_session(int32_t key) {
    auto [at, is_new] = by_session_.try_emplace(key);
    std::vector<int32_t>& its = at->second;
    if (!is_new) return its;
    its.assign(sorted_.begin() + versions_.first[key], sorted_.begin() + end_[key]);
    std::sort(its.begin(), its.end(), [&](int32_t one, int32_t other) {
      return std::pair(session_of(one), one) < std::pair(session_of(other), other);
    });
    return its;
  }

  // Note the last version that a session wrote among those that a read sees; the others precede
  // that one. `sees`: whether it sees a transaction. Return the versions of later sessions.
  template <typename Sees>
  std::span<const int32_t> note_last(int32_t t, uint32_t step, std::span<const int32_t> versions,
                                     int32_t session, Sees sees) {
    auto end = std::partition_point(versions.begin(), versions.end(),
                                    [&](int32_t each) { return session_of(each) <= session; });
    auto unseen = std::partition_point(versions.begin(), end, [&](int32_t each) {
      return session_of(each) < session || sees(versions_.writer[each]);
    });
    if (unseen != versions.begin() && session_of(unseen[-1]) == session)
      note_between(t, step, unseen[-1]);
    return {end, versions.end()};
  }

  std::vector<int32_t> cycle(const Digraph& graph) {
    ShortCycle search(graph, steps_.size());
    std::vector<int32_t> nodes = search.find(respected_), found;
    std::vector<int32_t> next(nodes_, -1), reader(nodes_, -1);  // in the cycle, and who implies it
    for (size_t i = 0; i < nodes.size(); i++) next[nodes[i]] = nodes[(i + 1) % nodes.size()];
    for (const Implied& each : implied_)
      if (next[each.from] == each.to && reader[each.from] < 0) reader[each.from] = each.reader;
    int64_t work = 0;
    for (int32_t from : nodes) {
      if (from < steps_.size()) found.push_back(from);
      if (reader[from] < 0) continue;
      for (int32_t node :
           search.path(from, reader[from], causes(), [](int32_t) { return true; }, work))
        if (node < steps_.size()) found.push_back(node);
      found.push_back(reader[from]);
    }
    return found;
  }

  std::vector<int32_t> with_path(const Digraph& graph, int32_t from, int32_t to) {
    int64_t work = 0;
    std::vector<int32_t> found{to};
    ShortCycle search(graph, steps_.size());
    for (int32_t node : search.path(from, to, causes(), [](int32_t) { return true; }, work))
      if (node < steps_.size()) found.push_back(node);
    return found;
  }

  // Note that a version is visible to a transaction which read another one of its key.
  void note(int32_t t, uint32_t read, int32_t visible) {
    int32_t seen = versions_.version[read], writer = versions_.writer[visible];
    if (writer == t || (seen != INITIAL && versions_.writer[seen] == writer)) return;
    if (seen == INITIAL || versions_.place[visible] != versions_.place[seen]) {
      bool earlier = seen != INITIAL && versions_.place[visible] < versions_.place[seen];
      if (!earlier && against_.empty()) against_ = {t, writer};
      return;
    }
    int32_t to = versions_.writer[seen];
    edges_.push_back({writer, to, IMPLIED});
    implied_.push_back({writer, to, t});
  }

  // --- what is visible

  void read_or_written(Level level) {
    bool atomic = level == Level::read_atomic;
    for (int32_t t = 0; t < steps_.size(); t++) {
      bool is_short = steps_.first[t + 1] - steps_.first[t] <= FEW;
      std::optional<Sources> known;
      versions_.each_read(t, [&](uint32_t step) {
        if (!has_between(t, step, 0)) return;
        uint32_t until = atomic ? steps_.first[t + 1] : steps_.begin_of(step);
        if (!is_short || has_between(t, step, FEW)) {
          if (!known) known = sources(t);
          note_sources(t, step, *known, until);
          if (atomic)
            note_last(t, step, by_session(steps_.key[step]), steps_.session[t],
                      [&](int32_t writer) { return writer < t; });
          return;
        }
        each_between(t, step, [&](int32_t version) {
          int32_t writer = versions_.writer[version];
          bool is_own = atomic && writer < t && sessions_->of[writer] == steps_.session[t];
          if (is_own || has_read_from(t, writer, until)) note(t, step, version);
        });
      });
    }
  }

  // Whom a transaction has read from, each with the first step that did.
  using Sources = std::map<int32_t, uint32_t>;
  Sources sources(int32_t t) const {
    Sources found;
    versions_.each_read(t, [&](uint32_t step) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if (version == INITIAL) return;
      found.try_emplace(versions_.writer[version], step);
      for (int32_t i = 0; steps_.appended[key] && i < versions_.place[version]; i++)
        found.try_emplace(versions_.writer[versions_.order[key][i]], step);
    });
    return found;
  }

  // Note what those wrote that a transaction has read from before the step `until`. These or the
  // versions between are gone through, whichever are fewer.
  void note_sources(int32_t t, uint32_t step, const Sources& sources, uint32_t until) {
    if (has_between(t, step, sources.size())) {
      for (auto [writer, first] : sources)
        if (int32_t its = first < until ? versions_.wrote(writer, steps_.key[step]) : -1; its >= 0)
          note_between(t, step, its);
      return;
    }
    each_between(t, step, [&](int32_t version) {
      auto at = sources.find(versions_.writer[version]);
      if (at != sources.end() && at->second < until) note(t, step, version);
    });
  }

  // Return whether a transaction has read what another one wrote, before a step.
  bool has_read_from(int32_t t, int32_t writer, uint32_t until) const {
    for (uint32_t step = steps_.first[t]; step < until; step++) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if ((steps_.what[step] != Step::read && steps_.what[step] != Step::list) || version < 0)
        continue;
      if (versions_.writer[version] == writer) return true;
      if (!steps_.appended[key]) continue;
      int32_t other =
          versions_.wrote(writer, key);  // of which an earlier append may be in the list
      while (other >= 0 && other >= static_cast<int32_t>(versions_.first[key]) &&
             versions_.writer[other] == writer && versions_.place[other] > versions_.place[version])
        other--;
      if (other >= static_cast<int32_t>(versions_.first[key]) && versions_.writer[other] == writer)
        return true;
    }
    return false;
  }

  // Return whether a version stands between one that was read and its reader.
  bool has_doubts() const {
    bool found = false;
    for (int32_t t = 0; t < steps_.size() && !found; t++)
      versions_.each_read(t, [&](uint32_t step) { found |= has_between(t, step, 0); });
    return found;
  }
};

}  // namespace harness::transactions
