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
inline bool keeps_key_times(const Steps& steps, const Versions& versions,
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
class KeyTimes {
 public:
  // `nodes` is the next free node id, and is incremented for each junction. `add` receives each
  // edge.
  KeyTimes(const Steps& steps, const Versions& versions, int32_t& nodes, Add add)
      : steps_(steps),
        versions_(versions),
        nodes_(nodes),
        add_(add),
        read_last_(versions.writer.size() + steps.keys()) {
    std::vector<Use> uses = by_key(all_uses());
    for (size_t begin = 0, end; begin < uses.size(); begin = end) {
      for (end = begin; end < uses.size() && uses[end].key == uses[begin].key;) end++;
      order(std::span(uses).subspan(begin, end - begin));
    }
  }

 private:
  // as a version: the transaction wrote the key
  static constexpr int32_t CHANGED = NOT_EXTERNAL;

  // One transaction's access to a key. `version` is the version read, or CHANGED for a write.
  struct Use {
    int32_t key, transaction, version;
  };

  // The last node of a chain of junctions, or -1 if the chain is empty.
  struct Junction {
    int32_t node = -1;
    bool has_successor = false;  // if set, further predecessors need a new junction
  };

  const Steps& steps_;
  const Versions& versions_;
  int32_t& nodes_;
  Add add_;
  std::vector<uint32_t> read_last_;  // by version: the index of its last read-only use

  // Returns one entry for each transaction and each key that it accessed, in transaction order.
  std::vector<Use> all_uses() const {
    std::vector<Use> found;
    std::vector<size_t> last_use(steps_.keys());  // by key: 1 + the index of its last use
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        int32_t key = steps_.key[step];
        bool writes = steps_.what[step] == Step::write || steps_.what[step] == Step::append;
        int32_t version = writes ? CHANGED : versions_.version[step];
        if (!writes && (version == NOT_EXTERNAL || steps_.outcome[t] != Outcome::committed))
          continue;
        if (last_use[key] > 0 && found[last_use[key] - 1].transaction == t) {
          if (writes) found[last_use[key] - 1].version = CHANGED;
          continue;
        }
        found.push_back({key, t, version});
        last_use[key] = found.size();
      }
    }
    return found;
  }

  // Returns `uses` sorted by key, with a stable counting sort.
  std::vector<Use> by_key(const std::vector<Use>& uses) const {
    std::vector<uint32_t> next(steps_.keys() + 1);
    for (const Use& use : uses) next[use.key + 1]++;
    for (int32_t key = 0; key < steps_.keys(); key++) next[key + 1] += next[key];
    std::vector<Use> found(uses.size());
    for (const Use& use : uses) found[next[use.key]++] = use;
    return found;
  }

  // Returns the index of the last use that only read the same version as `use`.
  uint32_t& read_last(const Use& use) {
    return read_last_[use.version == INITIAL ? versions_.writer.size() + use.key : use.version];
  }

  // Adds the edges for one key. `uses` is in the order in which the transactions began.
  void order(std::span<const Use> uses) {
    std::vector<std::pair<int64_t, uint32_t>> ends;
    for (uint32_t i = 0; i < uses.size(); i++) {
      if (uses[i].version != CHANGED) read_last(uses[i]) = i;
      if (steps_.has_ended(uses[i].transaction))
        ends.push_back({steps_.ended[uses[i].transaction], i});
    }
    std::sort(ends.begin(), ends.end());
    Junction past;
    std::map<int32_t, Junction> read_again;  // by version
    size_t ended = 0;
    for (uint32_t i = 0; i < uses.size(); i++) {
      const Use& now = uses[i];
      for (; ended < ends.size() && ends[ended].first < steps_.began[now.transaction]; ended++) {
        const Use& before = uses[ends[ended].second];
        bool again = before.version != CHANGED && read_last(before) >= i;
        end(before.transaction, again ? read_again[before.version] : past);
      }
      begin(now.transaction, past);
      for (auto& [version, junction] : read_again) {
        if (version == now.version) continue;
        begin(now.transaction, junction);
        break;
      }
      auto entry = read_again.find(now.version);
      if (entry == read_again.end() || read_last(now) != i) continue;
      end(entry->second.node, past);
      read_again.erase(entry);
    }
  }

  // Makes `node`, which has ended, a predecessor of the junction.
  void end(int32_t node, Junction& junction) {
    if (junction.node < 0 || junction.has_successor) {
      int32_t next = nodes_++;
      if (junction.node >= 0) add_(junction.node, next);
      junction = {next, false};
    }
    add_(node, junction.node);
  }

  // Makes `transaction`, which begins, a successor of the junction.
  void begin(int32_t transaction, Junction& junction) {
    if (junction.node < 0) return;
    add_(junction.node, transaction);
    junction.has_successor = true;
  }
};

}  // namespace harness::transactions
