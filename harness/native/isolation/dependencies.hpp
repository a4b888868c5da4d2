// Why one transaction precedes another, as edges: it wrote an earlier version (ww), wrote what the
// other read (wr), read what the other overwrote (rw), its session executed it before the other, or
// it had ended before the other began. Vocabulary: Adya 1999; Kingsbury & Alvaro 2020 (Elle).
//
// An edge for each pair of which one had ended before the other began would be quadratic, and so
// would be one from each reader of a version to each later writer. Such sets meet at a point
// instead: a node that is no transaction, with an edge from each of the first and to each of the
// second.
#pragma once
#include "isolation/digraph.hpp"
#include "isolation/key_times.hpp"

namespace harness::transactions {

// KEYTIME: the order of real time, between transactions that use the same key.
enum Kind : uint8_t {
  WW = 1,
  WR = 2,
  RW = 4,
  SESSION = 8,
  REALTIME = 16,
  IMPLIED = 32,
  KEYTIME = 64
};
constexpr uint8_t ANY_KIND = 255;

class Dependencies {
 public:
  std::vector<Edge> edges;
  int32_t nodes;  // the transactions, then the points

  // `kinds`: of the edges to find.
  Dependencies(const Steps& steps, const Versions& versions, uint8_t kinds)
      : nodes(steps.size()), steps_(steps), versions_(versions), kinds_(kinds) {
    edges.reserve(2 * steps.what.size() + steps.size());  // pages that are not used cost nothing
    behind_.assign(steps.keys(), -1);
    ahead_.assign(steps.keys(), -1);
    for (int32_t t = 0; t < steps.size(); t++)
      if (versions.took_effect[t]) order_reads(t);
    for (int32_t key = 0; key < steps.keys(); key++)
      if (steps.appended[key]) order_appends(key);
    if (kinds & SESSION) order_sessions();
    if (kinds & REALTIME) order_by_time();
    if (kinds & KEYTIME)
      KeyTimes(steps, versions, nodes, [&](int32_t from, int32_t to) { add(from, to, KEYTIME); });
  }

 private:
  const Steps& steps_;
  const Versions& versions_;
  uint8_t kinds_;
  std::vector<int32_t> behind_;  // by key: the point before all that follow what is known, or -1
  std::vector<int32_t> ahead_;   // by key: the last transaction with edges of its own to these

  void add(int32_t from, int32_t to, Kind kind) {
    if (from != to && (kind & kinds_)) edges.push_back({from, to, kind});
  }

  void order_reads(int32_t t) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if (steps_.what[step] == Step::write || steps_.what[step] == Step::append ||
          version == NOTHING_NEW)
        continue;
      if (version != INITIAL) add(versions_.writer[version], t, WR);
      if (!(kinds_ & RW)) continue;
      int32_t overwriter = versions_.overwriter(key, version);
      if (steps_.appended[key]) {
        if (int32_t next = next_append(key, version == INITIAL ? -1 : versions_.place[version]);
            next >= 0)
          add(t, next, RW);
        else
          precede_others(t, key, overwriter);
      } else if (version == INITIAL) {
        precede_others(t, key, overwriter);
      } else if (overwriter >= 0) {
        add(t, overwriter, RW);
      }
    }
  }

  // The transaction that appended the next element that was read, or -1.
  int32_t next_append(int32_t key, int32_t place) const {
    const std::vector<int32_t>& order = versions_.order[key];
    for (size_t i = place + 1; i < order.size(); i++)
      if (order[i] != NOBODY && versions_.took_effect[versions_.writer[order[i]]])
        return versions_.writer[order[i]];
    return -1;
  }

  // A transaction precedes the others that wrote a key, but those whose appends were read.
  // `overwriter`: the one that had read the same version before it wrote; it has edges of its own,
  // as it is behind the point.
  void precede_others(int32_t t, int32_t key, int32_t overwriter) {
    if (t == overwriter) {
      if (std::exchange(ahead_[key], t) != t)
        each_later(key, [&](int32_t writer) { add(t, writer, RW); });
      return;
    }
    if (versions_.wrote(t, key) >= 0) return;  // a lost update, which is an anomaly of its own
    if (behind_[key] < 0) {
      behind_[key] = nodes++;
      each_later(key, [&](int32_t writer) { add(behind_[key], writer, RW); });
    }
    add(t, behind_[key], RW);
  }

  template <typename Visit>
  void each_later(int32_t key, Visit visit) const {
    for (uint32_t each = versions_.first[key]; each < versions_.first[key + 1]; each++)
      if (versions_.place[each] == UNSEEN && versions_.took_effect[versions_.writer[each]])
        visit(versions_.writer[each]);
  }

  void order_appends(int32_t key) {
    int32_t last = -1;
    for (int32_t each : versions_.order[key]) {
      if (each == NOBODY || !versions_.took_effect[versions_.writer[each]]) continue;
      if (last >= 0) add(last, versions_.writer[each], WW);
      last = versions_.writer[each];
    }
    if (last >= 0) each_later(key, [&](int32_t writer) { add(last, writer, WW); });
  }

  // One of unknown outcome may take effect later, so it precedes none of its session.
  void order_sessions() {
    std::vector<int32_t> last;
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      size_t session = steps_.session[t];
      if (session >= last.size()) last.resize(session + 1, -1);
      if (last[session] >= 0) add(last[session], t, SESSION);
      if (steps_.has_ended(t)) last[session] = t;
    }
  }

  // Points follow each other in time; transactions begin after one and end before another.
  void order_by_time() {
    std::vector<std::pair<int64_t, int32_t>> begins, ends;
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      begins.push_back({steps_.began[t], t});
      if (steps_.has_ended(t)) ends.push_back({steps_.ended[t], t});
    }
    std::sort(begins.begin(), begins.end());
    std::sort(ends.begin(), ends.end());
    int32_t point = nodes++;
    bool used = false;  // it precedes a transaction
    size_t ended = 0;
    for (auto [began, t] : begins) {
      for (; ended < ends.size() && ends[ended].first < began; ended++) {
        if (used) {
          add(point, nodes, REALTIME);
          point = nodes++;
          used = false;
        }
        add(ends[ended].second, point, REALTIME);
      }
      add(point, t, REALTIME);
      used = true;
    }
  }
};

}  // namespace harness::transactions
