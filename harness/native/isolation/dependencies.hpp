// Builds the dependency graph of a history (Adya 1999; Kingsbury & Alvaro 2020, Elle).
//
// There is an edge from transaction T to transaction U if:
// - ww: U overwrote a version that T wrote;
// - wr: U read a version that T wrote;
// - rw: U overwrote a version that T read;
// - session: the same session executed T before U;
// - real time: T ended before U began.
//
// Real-time edges, and rw edges from each reader of a version to each later writer, would be
// quadratic in number. Such all-to-all edges are routed through a junction instead: an auxiliary
// node with an edge from every source and to every target.
#pragma once
#include "isolation/digraph.hpp"
#include "isolation/key_times.hpp"

namespace harness::transactions {

// The kinds of dependency edges, as bits. IMPLIED is a write order that visibility.hpp infers.
// KEYTIME is real-time order, restricted to transactions that access the same key.
enum EdgeKind : uint8_t {
  WW = 1,
  WR = 2,
  RW = 4,
  SESSION = 8,
  REALTIME = 16,
  IMPLIED = 32,
  KEYTIME = 64
};
constexpr uint8_t ANY_KIND = 255;

// Builds the edge list of the dependency graph.
class DependencyGraphBuilder {
 public:
  std::vector<Edge> edges;
  int32_t nodes;  // the node count: transactions first, then auxiliary nodes

  // `kinds` selects the edges to build.
  DependencyGraphBuilder(const Steps& steps, const Versions& versions, uint8_t kinds)
      : nodes(steps.size()), steps_(steps), versions_(versions), kinds_(kinds) {
    edges.reserve(2 * steps.what.size() + steps.size());  // untouched pages cost no memory
    junction_.assign(steps.keys(), -1);
    direct_reader_.assign(steps.keys(), -1);
    for (int32_t t = 0; t < steps.size(); t++)
      if (versions.took_effect[t]) add_read_edges(t);
    for (int32_t key = 0; key < steps.keys(); key++)
      if (steps.appended[key]) add_append_edges(key);
    if (kinds & SESSION) add_session_edges();
    if (kinds & REALTIME) add_real_time_edges();
    if (kinds & KEYTIME)
      PerKeyRealTimeEdges(steps, versions, nodes,
                          [&](int32_t from, int32_t to) { add_edge(from, to, KEYTIME); });
  }

 private:
  const Steps& steps_;
  const Versions& versions_;
  uint8_t kinds_;
  // By key: the auxiliary node with an edge to each writer whose place in the key's version order
  // is unknown, or -1.
  std::vector<int32_t> junction_;
  // By key: the last reader that got its own rw edges to the key's writers, instead of one edge to
  // the auxiliary node in `junction_`.
  std::vector<int32_t> direct_reader_;

  void add_edge(int32_t from, int32_t to, EdgeKind kind) {
    if (from != to && (kind & kinds_)) edges.push_back({from, to, kind});
  }

  // Adds the wr and rw edges for the reads in which transaction `t` saw the initial state or
  // another transaction's write.
  void add_read_edges(int32_t t) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if (steps_.what[step] == Step::write || steps_.what[step] == Step::append ||
          version == NOT_EXTERNAL)
        continue;
      if (version != INITIAL) add_edge(versions_.writer[version], t, WR);
      if (!(kinds_ & RW)) continue;
      int32_t overwriter = versions_.overwriter(key, version);
      if (steps_.appended[key]) {
        if (int32_t next =
                next_appender(key, version == INITIAL ? -1 : versions_.position[version]);
            next >= 0)
          add_edge(t, next, RW);
        else
          add_edges_to_unordered_writers(t, key, overwriter);
      } else if (version == INITIAL) {
        add_edges_to_unordered_writers(t, key, overwriter);
      } else if (overwriter >= 0) {
        add_edge(t, overwriter, RW);
      }
    }
  }

  // Returns the transaction that appended the next observed element after `position`, or -1.
  int32_t next_appender(int32_t key, int32_t position) const {
    const std::vector<int32_t>& order = versions_.order[key];
    for (size_t i = position + 1; i < order.size(); i++)
      if (order[i] != NEVER_WRITTEN && versions_.took_effect[versions_.writer[order[i]]])
        return versions_.writer[order[i]];
    return -1;
  }

  // Adds rw edges from `t` to the key's unordered writers: all writers except those whose appends
  // were read. The edges normally pass through one auxiliary node per key.
  //
  // `overwriter` is the transaction that read the same version and then wrote the key. It is itself
  // a successor of that node, so it gets direct edges to avoid a false cycle.
  void add_edges_to_unordered_writers(int32_t t, int32_t key, int32_t overwriter) {
    if (t == overwriter) {
      if (std::exchange(direct_reader_[key], t) != t)
        for_each_unordered_writer(key, [&](int32_t writer) { add_edge(t, writer, RW); });
      return;
    }
    if (versions_.last_version_written_by(t, key) >= 0)
      return;  // a lost update, which is reported separately
    if (junction_[key] < 0) {
      junction_[key] = nodes++;
      for_each_unordered_writer(key, [&](int32_t writer) { add_edge(junction_[key], writer, RW); });
    }
    add_edge(t, junction_[key], RW);
  }

  // Calls `visit` with each writer of `key` that took effect, except those whose appends appear in
  // a list that was read.
  template <typename Visit>
  void for_each_unordered_writer(int32_t key, Visit visit) const {
    for (uint32_t each = versions_.first[key]; each < versions_.first[key + 1]; each++)
      if (versions_.position[each] == UNSEEN && versions_.took_effect[versions_.writer[each]])
        visit(versions_.writer[each]);
  }

  // Adds ww edges along the observed order of a list, and from its last element to the appends that
  // were never read.
  void add_append_edges(int32_t key) {
    int32_t last = -1;
    for (int32_t each : versions_.order[key]) {
      if (each == NEVER_WRITTEN || !versions_.took_effect[versions_.writer[each]]) continue;
      if (last >= 0) add_edge(last, versions_.writer[each], WW);
      last = versions_.writer[each];
    }
    if (last >= 0)
      for_each_unordered_writer(key, [&](int32_t writer) { add_edge(last, writer, WW); });
  }

  // Adds the session edges. A transaction of unknown outcome may take effect at any later time, so
  // it precedes no other transaction of its session.
  void add_session_edges() {
    std::vector<int32_t> last;
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      size_t session = steps_.session[t];
      if (session >= last.size()) last.resize(session + 1, -1);
      if (last[session] >= 0) add_edge(last[session], t, SESSION);
      if (steps_.has_ended(t)) last[session] = t;
    }
  }

  // Adds the real-time edges, through a chain of auxiliary nodes in time order. Each transaction
  // follows the last such node before its start, and precedes one after its end.
  void add_real_time_edges() {
    std::vector<std::pair<int64_t, int32_t>> begins, ends;
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      begins.push_back({steps_.began[t], t});
      if (steps_.has_ended(t)) ends.push_back({steps_.ended[t], t});
    }
    std::sort(begins.begin(), begins.end());
    std::sort(ends.begin(), ends.end());
    int32_t junction = nodes++;
    bool used = false;  // whether the latest auxiliary node has an edge to a transaction
    size_t ended = 0;
    for (auto [began, t] : begins) {
      for (; ended < ends.size() && ends[ended].first < began; ended++) {
        if (used) {
          add_edge(junction, nodes, REALTIME);
          junction = nodes++;
          used = false;
        }
        add_edge(ends[ended].second, junction, REALTIME);
      }
      add_edge(junction, t, REALTIME);
      used = true;
    }
  }
};

}  // namespace harness::transactions
