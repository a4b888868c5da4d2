// The order of real time between transactions that use the same key: one precedes those that begin
// after it has ended. Two that only read the same version have no order by it.
//
// A point follows all that has ended, and precedes all that begins, so that edges are linear in the
// steps. Transactions that read a version which is read again later must not precede its readers:
// these have a point of their own until then. Two such versions at a time contradict each other, so
// where there are several, one of them is enough to show it.
#pragma once
#include <map>

#include "isolation/versions.hpp"

namespace harness::transactions {

// Return whether a serial execution keeps that order. `order`: of all transactions.
inline bool keeps_key_times(const Steps& steps, const Versions& versions,
                            std::span<const int32_t> order) {
  // By key, of the transactions that follow: the earliest end from the next one that writes on, and
  // that of those before it, which read the same version.
  std::vector<int64_t> behind(steps.keys(), FOREVER), readers(steps.keys(), FOREVER);
  std::vector<int32_t> wrote(steps.keys(), -1);
  for (size_t i = order.size(); i-- > 0;) {
    int32_t t = order[i];
    auto each = [&](bool writes, auto visit) {
      for (uint32_t step = steps.first[t]; step < steps.first[t + 1]; step++)
        if (writes == (steps.what[step] == Step::write || steps.what[step] == Step::append))
          visit(steps.key[step], versions.version[step]);
    };
    bool keeps = true;
    each(true, [&](int32_t key, int32_t) {
      wrote[key] = t;
      behind[key] = std::min(behind[key], std::exchange(readers[key], FOREVER));
      keeps &= behind[key] >= steps.began[t];
    });
    each(true, [&](int32_t key, int32_t) { behind[key] = std::min(behind[key], steps.ended[t]); });
    each(false, [&](int32_t key, int32_t version) {
      if (wrote[key] == t || version == NOTHING_NEW) return;
      keeps &= behind[key] >= steps.began[t];
      readers[key] = std::min(readers[key], steps.ended[t]);
    });
    if (!keeps) return false;
  }
  return true;
}

template <typename Add>
class KeyTimes {
 public:
  // `nodes`: the number of the next point, which is changed. `add`: called with each edge.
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
  static constexpr int32_t CHANGED = NOTHING_NEW;

  // `version`: that a transaction read of a key, or CHANGED if it wrote one.
  struct Use {
    int32_t key, transaction, version;
  };

  struct Point {
    int32_t node = -1;
    bool precedes = false;  // a transaction: then no more may come before it
  };

  const Steps& steps_;
  const Versions& versions_;
  int32_t& nodes_;
  Add add_;
  std::vector<uint32_t> read_last_;  // by version: its last use by a transaction that only reads

  std::vector<Use> all_uses() const {
    std::vector<Use> found;
    std::vector<size_t> known(steps_.keys());  // by key: behind its last use
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        int32_t key = steps_.key[step];
        bool writes = steps_.what[step] == Step::write || steps_.what[step] == Step::append;
        int32_t version = writes ? CHANGED : versions_.version[step];
        if (!writes && (version == NOTHING_NEW || steps_.outcome[t] != Outcome::committed))
          continue;
        if (known[key] > 0 && found[known[key] - 1].transaction == t) {
          if (writes) found[known[key] - 1].version = CHANGED;
          continue;
        }
        found.push_back({key, t, version});
        known[key] = found.size();
      }
    }
    return found;
  }

  std::vector<Use> by_key(const std::vector<Use>& uses) const {
    std::vector<uint32_t> next(steps_.keys() + 1);
    for (const Use& use : uses) next[use.key + 1]++;
    for (int32_t key = 0; key < steps_.keys(); key++) next[key + 1] += next[key];
    std::vector<Use> found(uses.size());
    for (const Use& use : uses) found[next[use.key]++] = use;
    return found;
  }

  uint32_t& read_last(const Use& use) {
    return read_last_[use.version == INITIAL ? versions_.writer.size() + use.key : use.version];
  }

  // `uses`: of one key, in the order in which the transactions began.
  void order(std::span<const Use> uses) {
    std::vector<std::pair<int64_t, uint32_t>> ends;
    for (uint32_t i = 0; i < uses.size(); i++) {
      if (uses[i].version != CHANGED) read_last(uses[i]) = i;
      if (steps_.has_ended(uses[i].transaction))
        ends.push_back({steps_.ended[uses[i].transaction], i});
    }
    std::sort(ends.begin(), ends.end());
    Point past;
    std::map<int32_t, Point> read_again;  // by version
    size_t ended = 0;
    for (uint32_t i = 0; i < uses.size(); i++) {
      const Use& now = uses[i];
      for (; ended < ends.size() && ends[ended].first < steps_.began[now.transaction]; ended++) {
        const Use& before = uses[ends[ended].second];
        bool again = before.version != CHANGED && read_last(before) >= i;
        end(before.transaction, again ? read_again[before.version] : past);
      }
      begin(now.transaction, past);
      for (auto& [version, point] : read_again) {
        if (version == now.version) continue;
        begin(now.transaction, point);
        break;
      }
      auto its = read_again.find(now.version);
      if (its == read_again.end() || read_last(now) != i) continue;
      end(its->second.node, past);
      read_again.erase(its);
    }
  }

  void end(int32_t node, Point& point) {
    if (point.node < 0 || point.precedes) {
      int32_t next = nodes_++;
      if (point.node >= 0) add_(point.node, next);
      point = {next, false};
    }
    add_(node, point.node);
  }

  void begin(int32_t transaction, Point& point) {
    if (point.node < 0) return;
    add_(point.node, transaction);
    point.precedes = true;
  }
};

}  // namespace harness::transactions
