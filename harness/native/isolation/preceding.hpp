// Which versions have to be earlier than those that were read, if a transaction sees all that
// causally precedes it.
//
// A vector clock says which transactions of each session precede one. A writer that precedes the
// one that was read from is earlier already. So only those count that the reader's clock has and
// the source's lacks, and of each session the last one. AWDIT (Moldrup & Pavlogiannis 2025) takes
// the last one of every session, and keeps all clocks; here a clock is dropped after its last
// reader. Where too many wait for theirs, the oldest are dropped: their readers name more writers
// than they need to.
//
// Rejected: to guess an order and add only what contradicts it. That finds fewer pairs, but needs
// all clocks again for each better guess, and more guesses the longer a history is.
#pragma once
#include <deque>
#include <utility>

#include "isolation/dependencies.hpp"

namespace harness::transactions {

// One of unknown outcome precedes no other of its session, so it is a session of its own.
struct CausalSessions {
  std::vector<int32_t> of;  // by transaction
  int32_t count = 0;

  CausalSessions(const Steps& steps, const Versions& versions) : of(steps.session) {
    for (int32_t session : of) count = std::max(count, session + 1);
    for (int32_t t = 0; t < steps.size(); t++)
      if (!steps.has_ended(t) && versions.took_effect[t]) of[t] = count++;
  }
};

class Preceding {
 public:
  // `graph`: transactions, then points; its edges of the kinds `causes` say what precedes what.
  Preceding(const Steps& steps, const Versions& versions, const CausalSessions& sessions,
            const Digraph& graph, uint8_t causes)
      : steps_(steps),
        versions_(versions),
        sessions_(sessions),
        graph_(graph),
        causes_(causes),
        clocks_(graph.size()) {
    sort_writes(stamp());
  }

  // Call `visit(reader, step, version)` for versions that a read sees and its source does not.
  // `order`: a topological one of the graph.
  template <typename Visit>
  void each(std::span<const int32_t> order, Visit visit) {
    for (int32_t node : order) {
      int32_t* clock = clock_of(node);
      if (node < steps_.size() && versions_.took_effect[node]) {
        versions_.each_read(node, [&](uint32_t step) {
          int32_t seen = versions_.version[step];
          const int32_t* source = seen == INITIAL ? nullptr : clocks_[versions_.writer[seen]];
          each_between(steps_.key[step], source ? source : none_.data(), clock,
                       [&](int32_t version) { visit(node, step, version); });
          if (source) release(versions_.writer[seen]);
        });
        clock[sessions_.of[node]] = stamp_[node];
      }
      graph_.each(node, [&](int32_t to, uint8_t kinds) {
        if (kinds & causes_) join(clock_of(to), clock);
        if (kinds & WR) clock[sessions_.count]++;
      });
      release(node);
      if (clocks_[node]) keep(node);
    }
  }

 private:
  static constexpr size_t SCANNED = 4;  // versions for each session; among more it is searched

  static constexpr size_t KEPT_MAX = 1 << 23;  // numbers in clocks that wait for readers

  struct Write {
    int32_t session, stamp, version;
  };

  const Steps& steps_;
  const Versions& versions_;
  const CausalSessions& sessions_;
  const Digraph& graph_;
  uint8_t causes_;
  // Transactions are stamped with rising numbers, session after session. A clock has the last stamp
  // that it has seen of each session, and behind them the number of those who need it.
  std::vector<int32_t> stamp_;
  std::vector<int32_t> none_;  // the clock that has seen nothing
  std::vector<Write> writes_;  // the last ones of transactions, of each key by their stamps
  std::vector<uint32_t> end_;  // by key; they begin at `versions_.first`
  std::vector<int32_t*> clocks_, free_;
  std::deque<std::vector<int32_t>> made_;
  std::deque<int32_t> kept_;  // the last writers whose clocks had to wait for readers

  // Return the transactions by their stamps.
  std::vector<int32_t> stamp() {
    std::vector<int32_t> next(sessions_.count + 1), found(steps_.size());
    for (int32_t session : sessions_.of) next[session + 1]++;
    for (int32_t session = 0; session < sessions_.count; session++)
      next[session + 1] += next[session];
    none_ = next;
    none_.back() = 1;  // its own node needs it
    stamp_.resize(steps_.size());
    for (int32_t t = 0; t < steps_.size(); t++) {
      stamp_[t] = ++next[sessions_.of[t]];
      found[stamp_[t] - 1] = t;
    }
    return found;
  }

  void sort_writes(const std::vector<int32_t>& stamped) {
    end_.assign(versions_.first.begin(), versions_.first.end() - 1);
    writes_.resize(versions_.writer.size());
    for (int32_t t : stamped)
      versions_.each_write(t, [&](uint32_t step) {
        if (int32_t version = versions_.version[step]; versions_.last[version])
          writes_[end_[steps_.key[step]]++] = {sessions_.of[t], stamp_[t], version};
      });
  }

  // Call `visit` with each session's last version of a key that a later clock has seen, if an
  // earlier one has not.
  template <typename Visit>
  void each_between(int32_t key, const int32_t* earlier, const int32_t* later, Visit visit) const {
    const Write *begin = writes_.data() + versions_.first[key], *end = writes_.data() + end_[key];
    if (static_cast<size_t>(end - begin) <= SCANNED * sessions_.count) {
      for (const Write* at = begin; at < end; at++) {
        int32_t low = earlier[at->session], high = later[at->session];
        bool is_between =
            static_cast<uint32_t>(high - at->stamp) < static_cast<uint32_t>(high - low);
        if (is_between && (at + 1 == end || at[1].stamp > high)) visit(at->version);
      }
      return;
    }
    for (int32_t session = 0; session < sessions_.count; session++) {
      if (earlier[session] == later[session]) continue;
      const Write* unseen = std::ranges::upper_bound(begin, end, later[session], {}, &Write::stamp);
      if (unseen != begin && unseen[-1].stamp > earlier[session]) visit(unseen[-1].version);
    }
  }

  int32_t* clock_of(int32_t node) {
    int32_t*& clock = clocks_[node];
    if (clock) return clock;
    if (free_.empty()) return clock = made_.emplace_back(none_).data();
    clock = free_.back();
    free_.pop_back();
    std::ranges::copy(none_, clock);
    return clock;
  }

  void join(int32_t* __restrict clock, const int32_t* __restrict other) const {
    for (int32_t i = 0, count = sessions_.count; i < count; i++)
      clock[i] = std::max(clock[i], other[i]);
  }

  void release(int32_t node) {
    if (--clocks_[node][sessions_.count] == 0) drop(node);
  }

  void drop(int32_t node) { free_.push_back(std::exchange(clocks_[node], nullptr)); }

  void keep(int32_t writer) {
    kept_.push_back(writer);
    while (!kept_.empty() && (!clocks_[kept_.front()] || kept_.size() * none_.size() > KEPT_MAX)) {
      if (clocks_[kept_.front()]) drop(kept_.front());
      kept_.pop_front();
    }
  }
};

}  // namespace harness::transactions
