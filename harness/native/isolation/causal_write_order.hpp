// Infers the write order that causal consistency implies: every version in a reader's causal past
// must be no later than the version that it read.
//
// A vector clock records which transactions of each session precede a transaction. A writer that
// precedes the source (the transaction that was read from) is already ordered. So only the writers
// in the reader's clock but not in the source's matter, and only the last one per session.
//
// AWDIT (Moldrup & Pavlogiannis 2025) takes the last writer of every session and retains all
// clocks. Here a clock is freed after its last reader. If too many clocks are waiting for readers,
// the oldest are evicted, which only makes their readers report redundant writers.
//
// The alternative of guessing an order and adding only the edges that contradict it finds fewer
// pairs. But it recomputes all clocks for each guess, and longer histories need more guesses.
//
// Example: session A runs T1: write x=1, then T2: write x=2, write y=1. Session B runs T3: read
// y=1, read x=1. The clock of T3 has reached T2 in session A, and the clock of T1, the source of
// x=1, only T1. The last write of x in between is that of T2, so x=2 must precede x=1. That
// contradicts session order, which the caller finds as a cycle.
#pragma once
#include <deque>
#include <utility>

#include "isolation/dependencies.hpp"

namespace harness::transactions {

// Session ids for causal order. A transaction of unknown outcome precedes no other transaction of
// its session, so it gets a session of its own.
struct CausalSessions {
  std::vector<int32_t> by_transaction;  // by transaction: its session id
  int32_t count = 0;

  CausalSessions(const Steps& steps, const Versions& versions) : by_transaction(steps.session) {
    for (int32_t session : by_transaction) count = std::max(count, session + 1);
    for (int32_t t = 0; t < steps.size(); t++)
      if (!steps.has_ended(t) && versions.took_effect[t]) by_transaction[t] = count++;
  }
};

// Propagates vector clocks through the dependency graph to find the writes visible to each read.
class CausalWriteOrder {
 public:
  // The nodes of `graph` are the transactions, followed by auxiliary nodes (see dependencies.hpp).
  // The edges whose kinds are in `causes` define causal order.
  CausalWriteOrder(const Steps& steps, const Versions& versions, const CausalSessions& sessions,
                   const Digraph& graph, uint8_t causes)
      : steps_(steps),
        versions_(versions),
        sessions_(sessions),
        graph_(graph),
        causes_(causes),
        clocks_(graph.size()) {
    sort_writes(assign_stamps());
  }

  // Calls `visit(reader, step, version)` for each version that is visible to a read, but not to the
  // transaction that it read from. `order` is a topological order of the graph.
  template <typename Visit>
  void for_each_visible_version(std::span<const int32_t> order, Visit visit) {
    for (int32_t node : order) {
      int32_t* clock = clock_of(node);
      if (node < steps_.size() && versions_.took_effect[node]) {
        versions_.for_each_read(node, [&](uint32_t step) {
          int32_t seen = versions_.version[step];
          const int32_t* source = seen == INITIAL ? nullptr : clocks_[versions_.writer[seen]];
          for_each_version_between(steps_.key[step], source ? source : empty_clock_.data(), clock,
                                   [&](int32_t version) { visit(node, step, version); });
          if (source) release_clock(versions_.writer[seen]);
        });
        clock[sessions_.by_transaction[node]] = stamp_[node];
      }
      graph_.for_each_edge(node, [&](int32_t to, uint8_t kinds) {
        if (kinds & causes_) merge_clock(clock_of(to), clock);
        // Each reader holds a reference to the clock.
        if (kinds & WR) clock[sessions_.count]++;
      });
      release_clock(node);
      if (clocks_[node]) retain_clock(node);
    }
  }

 private:
  // With up to this many versions of a key per session, a linear scan replaces the binary searches.
  static constexpr size_t MAX_SCAN_PER_SESSION = 4;

  // The total size of the clocks that await readers, in entries. Beyond it, the oldest are evicted.
  static constexpr size_t MAX_RETAINED_ENTRIES = 1 << 23;

  struct StampedWrite {
    int32_t session, stamp, version;
  };

  const Steps& steps_;
  const Versions& versions_;
  const CausalSessions& sessions_;
  const Digraph& graph_;
  uint8_t causes_;
  // Transactions get increasing stamps, one session after another. A clock holds the last stamp
  // seen from each session, followed by a reference count.
  std::vector<int32_t> stamp_;
  std::vector<int32_t> empty_clock_;
  // each transaction's last write of each key; sorted by key, then `stamp_`
  std::vector<StampedWrite> writes_;
  std::vector<uint32_t> end_;  // by key: the end of its writes, which begin at `versions_.first`
  // `clocks_` holds each node's clock or null, and `free_` the clocks available for reuse.
  std::vector<int32_t*> clocks_, free_;
  std::deque<std::vector<int32_t>> storage_;
  std::deque<int32_t> retained_;  // writers whose clocks await readers, oldest first

  // Numbers the transactions session by session; these stamps are the entries of the vector clocks.
  // Returns the transactions in stamp order.
  std::vector<int32_t> assign_stamps() {
    std::vector<int32_t> next(sessions_.count + 1), found(steps_.size());
    for (int32_t session : sessions_.by_transaction) next[session + 1]++;
    for (int32_t session = 0; session < sessions_.count; session++)
      next[session + 1] += next[session];
    empty_clock_ = next;
    empty_clock_.back() = 1;  // the reference held by the clock's own node
    stamp_.resize(steps_.size());
    for (int32_t t = 0; t < steps_.size(); t++) {
      stamp_[t] = ++next[sessions_.by_transaction[t]];
      found[stamp_[t] - 1] = t;
    }
    return found;
  }

  // Sorts each transaction's last write of each key into `writes_`. `stamped` holds the
  // transactions ordered by session, then by position in the session.
  void sort_writes(const std::vector<int32_t>& stamped) {
    end_.assign(versions_.first.begin(), versions_.first.end() - 1);
    writes_.resize(versions_.writer.size());
    for (int32_t t : stamped)
      versions_.for_each_write(t, [&](uint32_t step) {
        if (int32_t version = versions_.version[step]; versions_.last[version])
          writes_[end_[steps_.key[step]]++] = {sessions_.by_transaction[t], stamp_[t], version};
      });
  }

  // Calls `visit` with each session's last version of `key` that the clock `later` has seen, unless
  // the clock `earlier` has seen it too.
  template <typename Visit>
  void for_each_version_between(int32_t key, const int32_t* earlier, const int32_t* later,
                                Visit visit) const {
    const StampedWrite *begin = writes_.data() + versions_.first[key],
                       *end = writes_.data() + end_[key];
    if (static_cast<size_t>(end - begin) <= MAX_SCAN_PER_SESSION * sessions_.count) {
      for (const StampedWrite* at = begin; at < end; at++) {
        int32_t low = earlier[at->session], high = later[at->session];
        // One unsigned comparison tests low < stamp <= high.
        bool is_between =
            static_cast<uint32_t>(high - at->stamp) < static_cast<uint32_t>(high - low);
        if (is_between && (at + 1 == end || at[1].stamp > high)) visit(at->version);
      }
      return;
    }
    for (int32_t session = 0; session < sessions_.count; session++) {
      if (earlier[session] == later[session]) continue;
      const StampedWrite* unseen =
          std::ranges::upper_bound(begin, end, later[session], {}, &StampedWrite::stamp);
      if (unseen != begin && unseen[-1].stamp > earlier[session]) visit(unseen[-1].version);
    }
  }

  // Returns the clock of `node`, and allocates an empty clock on first use.
  int32_t* clock_of(int32_t node) {
    int32_t*& clock = clocks_[node];
    if (clock) return clock;
    if (free_.empty()) return clock = storage_.emplace_back(empty_clock_).data();
    clock = free_.back();
    free_.pop_back();
    std::ranges::copy(empty_clock_, clock);
    return clock;
  }

  // Merges `other` into `clock`, by taking the maximum of each entry.
  void merge_clock(int32_t* __restrict clock, const int32_t* __restrict other) const {
    for (int32_t i = 0, count = sessions_.count; i < count; i++)
      clock[i] = std::max(clock[i], other[i]);
  }

  // Gives up one reference to the clock of `node`, and frees the clock with the last reference.
  void release_clock(int32_t node) {
    if (--clocks_[node][sessions_.count] == 0) free_clock(node);
  }

  void free_clock(int32_t node) { free_.push_back(std::exchange(clocks_[node], nullptr)); }

  // Queues the clock of `writer` for its readers, and evicts the oldest clocks beyond the limit.
  void retain_clock(int32_t writer) {
    retained_.push_back(writer);
    while (!retained_.empty() && (!clocks_[retained_.front()] ||
                                  retained_.size() * empty_clock_.size() > MAX_RETAINED_ENTRIES)) {
      if (clocks_[retained_.front()]) free_clock(retained_.front());
      retained_.pop_front();
    }
  }
};

}  // namespace harness::transactions
