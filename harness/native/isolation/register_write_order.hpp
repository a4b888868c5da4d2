// Infers the write order that the levels up to read atomic imply, for histories whose keys are all
// registers or lists that were never read.
//
// If a transaction reads a version, every other version of that key that is visible to the
// transaction must be earlier. Of the versions written by its own session only the last matters,
// because the others precede it. This yields about one constraint per read, without guessing an
// order (AWDIT, Moldrup & Pavlogiannis 2025).
//
// Example: T1 writes x=1 and y=1, and T2 writes x=2. T3 reads y=1, then x=2. The first read makes
// the write x=1 visible to T3, so T1 must precede T2.
#pragma once
#include "isolation/versions.hpp"

namespace harness::transactions {

// Enumerates the pairs of register writers whose order the reads imply.
class RegisterWriteOrder {
 public:
  // With `atomic`, the visible writes are those of every transaction that the reader reads from,
  // and the earlier writes of its session. Otherwise they are only those of the transactions that
  // it has read from so far.
  RegisterWriteOrder(const Steps& steps, const Versions& versions, bool atomic)
      : steps_(steps), versions_(versions), atomic_(atomic) {}

  // Calls `visit(from, to, reader)` whenever the reads of `reader` force the writer `from` to
  // precede `to`, which is a writer or INITIAL.
  template <typename Visit>
  void for_each_implied_edge(Visit visit) {
    last_read_.assign(steps_.keys(), {});
    last_writer_.assign(atomic_ ? steps_.keys() : 0, -1);
    for (int32_t t : transactions_by_session()) {
      if (!versions_.took_effect[t]) continue;
      if (atomic_) visit_session_writes(t, visit);
      find_sources(t);
      // Scan backward, so that `last_read_` holds exactly the reads to which a writer is visible.
      uint32_t step = steps_.first[t + 1];
      for (auto [first, writer] : sources_) {
        for (uint32_t until = atomic_ ? steps_.first[t] : steps_.statement_end(first);
             step > until;)
          visit_read(t, --step, visit);
        visit_source_writes(t, step, writer, visit);
      }
    }
  }

 private:
  struct LastRead {
    int32_t reader = -1, version = INITIAL;
  };

  const Steps& steps_;
  const Versions& versions_;
  bool atomic_;
  // By key: the last transaction to read it, and the version read.
  std::vector<LastRead> last_read_;
  // By key: the last writer, as the sessions are scanned in turn.
  std::vector<int32_t> last_writer_;
  // For each transaction that the current transaction reads from: (the first step that does so, the
  // writer). Sorted by descending step.
  std::vector<std::pair<uint32_t, int32_t>> sources_;

  // Returns all transactions grouped by session, each session in its own order.
  std::vector<int32_t> transactions_by_session() const {
    std::vector<uint32_t> next;
    for (int32_t session : steps_.session) {
      if (session + 2 > static_cast<int32_t>(next.size())) next.resize(session + 2);
      next[session + 1]++;
    }
    for (size_t i = 1; i < next.size(); i++) next[i] += next[i - 1];
    std::vector<int32_t> found(steps_.size());
    for (int32_t t = 0; t < steps_.size(); t++) found[next[steps_.session[t]]++] = t;
    return found;
  }

  bool is_write(uint32_t step) const {
    return steps_.what[step] == Step::write || steps_.what[step] == Step::append;
  }

  // Returns whether `step` is an external read: a read of INITIAL or of another transaction's
  // write.
  bool is_external_read(uint32_t step) const {
    return !is_write(step) && versions_.version[step] != NOT_EXTERNAL;
  }

  int32_t writer_of(int32_t version) const {
    return version == INITIAL ? INITIAL : versions_.writer[version];
  }

  // Handles one read while scanning a transaction backward. If a later read of the key saw a
  // different writer, this read's writer must precede that one.
  template <typename Visit>
  void visit_read(int32_t t, uint32_t step, Visit visit) {
    if (!is_external_read(step)) return;
    int32_t version = versions_.version[step];
    LastRead& later_read = last_read_[steps_.key[step]];
    if (later_read.reader == t && version != INITIAL &&
        writer_of(later_read.version) != writer_of(version))
      visit(writer_of(version), writer_of(later_read.version), t);
    later_read = {t, version};
  }

  // Orders the session's last write of each key that `t` reads before the version that `t` read.
  // Then records the writes of `t` as the session's latest.
  template <typename Visit>
  void visit_session_writes(int32_t t, Visit visit) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t before = last_writer_[steps_.key[step]];
      if (!is_external_read(step) || before < 0 || steps_.session[before] != steps_.session[t])
        continue;
      if (int32_t read_from = writer_of(versions_.version[step]); read_from != before)
        visit(before, read_from, t);
    }
    if (!steps_.has_ended(t)) return;
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (is_write(step)) last_writer_[steps_.key[step]] = t;
  }

  // Fills `sources_` with the transactions that `t` reads from.
  void find_sources(int32_t t) {
    sources_.clear();
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (is_external_read(step) && versions_.version[step] != INITIAL)
        sources_.push_back({step, versions_.writer[versions_.version[step]]});
    if (sources_.size() < 2) return;
    auto by_writer = [](auto one, auto two) {
      return std::pair(one.second, one.first) < std::pair(two.second, two.first);
    };
    std::sort(sources_.begin(), sources_.end(), by_writer);
    auto same = [](auto one, auto two) { return one.second == two.second; };
    sources_.erase(std::unique(sources_.begin(), sources_.end(), same), sources_.end());
    std::sort(sources_.begin(), sources_.end(), std::greater<>());
  }

  // Handles a transaction `source` that `t` has read from: all of its writes are visible to the
  // steps of `t` from `first` on. Iterates over whichever of the two has fewer steps.
  template <typename Visit>
  void visit_source_writes(int32_t t, uint32_t first, int32_t source, Visit visit) const {
    auto compare = [&](int32_t version) {
      if (int32_t read_from = writer_of(version); read_from != source) visit(source, read_from, t);
    };
    uint32_t begin = steps_.first[source], end = steps_.first[source + 1];
    if (end - begin <= steps_.first[t + 1] - first) {
      for (uint32_t step = begin; step < end; step++)
        if (const LastRead& read = last_read_[steps_.key[step]]; is_write(step) && read.reader == t)
          compare(read.version);
    } else {
      for (uint32_t step = first; step < steps_.first[t + 1]; step++) {
        if (!is_external_read(step)) continue;
        auto writers = versions_.writers(steps_.key[step]);
        if (std::binary_search(writers.begin(), writers.end(), source))
          compare(versions_.version[step]);
      }
    }
  }
};

}  // namespace harness::transactions
