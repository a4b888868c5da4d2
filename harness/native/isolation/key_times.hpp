// Per-key real-time order: a transaction precedes those that access the same key and begin after it
// has ended. Two transactions that only read the same version are not ordered.
//
// A junction (see dependencies.hpp) follows all transactions that have ended and precedes all that
// begin later, so the number of edges is linear in the number of steps. Readers of a version that
// is read again later must not precede those later readers, so they get a separate junction until
// the last such read. Two such versions at the same time are already a contradiction, so edges from
// one of them are enough to show it.
//
// Example: T1 writes x=1 and ends. Then T2 reads x=1 and ends, and then T3 reads x=1. T1 precedes
// both readers through one junction. T2 does not precede T3, because both only read x=1.
#pragma once
#include <map>

#include "isolation/versions.hpp"

namespace harness::transactions {

// Returns whether the serial execution `order`, of all transactions, respects per-key real time.
inline bool respects_per_key_real_time(const Steps& steps, const Versions& versions,
                                       std::span<const int32_t> order) {
  // By key, over the transactions later in the order: `earliest_end` covers the next writer and
  // everything after it, and `readers` covers the readers before that writer.
  std::vector<int64_t> earliest_end(steps.keys(), FOREVER), readers(steps.keys(), FOREVER);
  std::vector<int32_t> wrote(steps.keys(), -1);
  for (size_t i = order.size(); i-- > 0;) {
    int32_t t = order[i];
    auto each = [&](bool writes, auto visit) {
      for (uint32_t step = steps.first[t]; step < steps.first[t + 1]; step++)
        if (writes == (steps.what[step] == Step::write || steps.what[step] == Step::append))
          visit(steps.key[step], versions.version[step]);
    };
    bool respected = true;
    each(true, [&](int32_t key, int32_t) {
      wrote[key] = t;
      earliest_end[key] = std::min(earliest_end[key], std::exchange(readers[key], FOREVER));
      respected &= earliest_end[key] >= steps.began[t];
    });
    each(true, [&](int32_t key, int32_t) {
      earliest_end[key] = std::min(earliest_end[key], steps.ended[t]);
    });
    each(false, [&](int32_t key, int32_t version) {
      if (wrote[key] == t || version == NOT_EXTERNAL) return;
      respected &= earliest_end[key] >= steps.began[t];
      readers[key] = std::min(readers[key], steps.ended[t]);
    });
    if (!respected) return false;
  }
  return true;
}

// Generates the edges of per-key real-time order. The constructor does all the work.
template <typename Add>
class PerKeyRealTimeEdges {
 public:
  // `nodes` is the next free node id, and is incremented for each auxiliary node that is added.
  // `add` receives each edge.
  PerKeyRealTimeEdges(const Steps& steps, const Versions& versions, int32_t& nodes, Add add)
      : steps_(steps),
        versions_(versions),
        nodes_(nodes),
        add_(add),
        last_read_index_(versions.writer.size() + steps.keys()) {
    std::vector<KeyAccess> accesses = sort_by_key(collect_accesses());
    for (size_t begin = 0, end; begin < accesses.size(); begin = end) {
      for (end = begin; end < accesses.size() && accesses[end].key == accesses[begin].key;) end++;
      add_edges_for_key(std::span(accesses).subspan(begin, end - begin));
    }
  }

 private:
  // In `KeyAccess::version`: the transaction wrote the key, rather than only reading it.
  static constexpr int32_t WROTE_KEY = NOT_EXTERNAL;

  // One transaction's access to a key. `version` is the version read, or WROTE_KEY for a write.
  struct KeyAccess {
    int32_t key, transaction, version;
  };

  // A chain of auxiliary graph nodes that links ended transactions to those that begin later.
  // `node` is its last node, or -1 if the chain is empty.
  struct Junction {
    int32_t node = -1;
    bool has_successor = false;  // if set, further predecessors need a new auxiliary node
  };

  const Steps& steps_;
  const Versions& versions_;
  int32_t& nodes_;
  Add add_;
  std::vector<uint32_t> last_read_index_;  // by version: the index of its last read-only access

  // Returns one entry for each transaction and each key that it accessed, in transaction order.
  //
  // If reads are ambiguous, the reads of one value count as reads of one version. That omits only
  // the edges between two readers of equal values.
  std::vector<KeyAccess> collect_accesses() const {
    std::map<std::pair<int32_t, Token>, int32_t> version_of_value;
    if (!versions_.ambiguous_reads.empty())
      for (uint32_t step = 0; step < steps_.what.size(); step++)
        if (steps_.what[step] == Step::write && steps_.value[step] != NIL)
          version_of_value[{steps_.key[step], steps_.value[step]}] = versions_.version[step];
    std::vector<KeyAccess> found;
    std::vector<size_t> last_access(steps_.keys());  // by key: 1 + the index of its last access
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        int32_t key = steps_.key[step];
        bool writes = steps_.what[step] == Step::write || steps_.what[step] == Step::append;
        int32_t version = writes ? WROTE_KEY : versions_.version[step];
        if (steps_.what[step] == Step::read && !steps_.is_range_miss(step) &&
            !versions_.ambiguous_reads.empty()) {
          auto same = version_of_value.find({key, steps_.value[step]});
          if (same != version_of_value.end()) version = same->second;
          if (steps_.value[step] == NIL) version = INITIAL;
        }
        if (!writes && (version == NOT_EXTERNAL || steps_.outcome[t] != Outcome::committed))
          continue;
        if (last_access[key] > 0 && found[last_access[key] - 1].transaction == t) {
          if (writes) found[last_access[key] - 1].version = WROTE_KEY;
          continue;
        }
        found.push_back({key, t, version});
        last_access[key] = found.size();
      }
    }
    return found;
  }

  // Returns `accesses` sorted by key, with a stable counting sort.
  std::vector<KeyAccess> sort_by_key(const std::vector<KeyAccess>& accesses) const {
    std::vector<uint32_t> next(steps_.keys() + 1);
    for (const KeyAccess& access : accesses) next[access.key + 1]++;
    for (int32_t key = 0; key < steps_.keys(); key++) next[key + 1] += next[key];
    std::vector<KeyAccess> found(accesses.size());
    for (const KeyAccess& access : accesses) found[next[access.key]++] = access;
    return found;
  }

  // Returns the index of the last access that only read the same version as `access`.
  uint32_t& last_read_index(const KeyAccess& access) {
    return last_read_index_[access.version == INITIAL ? versions_.writer.size() + access.key
                                                      : access.version];
  }

  // Adds the edges for one key. `accesses` is in the order in which the transactions began.
  void add_edges_for_key(std::span<const KeyAccess> accesses) {
    std::vector<std::pair<int64_t, uint32_t>> ends;
    for (uint32_t i = 0; i < accesses.size(); i++) {
      if (accesses[i].version != WROTE_KEY) last_read_index(accesses[i]) = i;
      if (steps_.has_ended(accesses[i].transaction))
        ends.push_back({steps_.ended[accesses[i].transaction], i});
    }
    std::sort(ends.begin(), ends.end());
    Junction past;
    std::map<int32_t, Junction> read_again;  // by version
    size_t ended = 0;
    for (uint32_t i = 0; i < accesses.size(); i++) {
      const KeyAccess& now = accesses[i];
      for (; ended < ends.size() && ends[ended].first < steps_.began[now.transaction]; ended++) {
        const KeyAccess& before = accesses[ends[ended].second];
        bool again = before.version != WROTE_KEY && last_read_index(before) >= i;
        link_to_junction(before.transaction, again ? read_again[before.version] : past);
      }
      link_from_junction(now.transaction, past);
      for (auto& [version, junction] : read_again) {
        if (version == now.version) continue;
        link_from_junction(now.transaction, junction);
        break;
      }
      auto entry = read_again.find(now.version);
      if (entry == read_again.end() || last_read_index(now) != i) continue;
      link_to_junction(entry->second.node, past);
      read_again.erase(entry);
    }
  }

  // Adds an edge from `node`, which has ended, to the auxiliary node that precedes the transactions
  // that begin later.
  void link_to_junction(int32_t node, Junction& junction) {
    if (junction.node < 0 || junction.has_successor) {
      int32_t next = nodes_++;
      if (junction.node >= 0) add_(junction.node, next);
      junction = {next, false};
    }
    add_(node, junction.node);
  }

  // Adds an edge to `transaction`, which begins, from the auxiliary node that follows the ended
  // transactions.
  void link_from_junction(int32_t transaction, Junction& junction) {
    if (junction.node < 0) return;
    add_(junction.node, transaction);
    junction.has_successor = true;
  }
};

}  // namespace harness::transactions
