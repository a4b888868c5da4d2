// Looks for an anomaly between just two transactions, which is easier to understand than a longer
// cycle.
//
// In such a pair, T misses a write of U although U must precede T: T read another of U's writes, U
// missed a write of T, or U ended before T began. One pass over the reads and their neighbours
// finds most pairs. It is a heuristic, so the caller must verify the pair.
//
// Example: U writes x=1 and y=1. T reads x=1, and the initial state of y. The read of x puts U
// before T, and the read of y missed a write of U, so the pair is (T, U).
#pragma once
#include <unordered_map>

#include "isolation/dependencies.hpp"

namespace harness::transactions {

// A heuristic search for two transactions that form a dependency cycle.
class AnomalyPairSearch {
 public:
  // `kinds`: the dependencies to consider. `snapshots`: allow two transactions to miss each other's
  // writes (write skew).
  AnomalyPairSearch(const Steps& steps, const Versions& versions, uint8_t kinds, bool snapshots)
      : steps_(steps), versions_(versions), kinds_(kinds), snapshots_(snapshots) {}

  // Returns two transactions, or an empty vector.
  std::vector<int32_t> find() {
    std::vector<int32_t> found =
        find_first_pair([&](int32_t t, uint32_t read) { return find_data_conflict(t, read); });
    if (found.empty() && (kinds_ & SESSION)) found = find_session_conflict();
    if (found.empty() && (kinds_ & (REALTIME | KEYTIME))) {
      compute_first_ended();
      found = find_first_pair(
          [&](int32_t t, uint32_t read) { return find_real_time_conflict(t, read); });
    }
    return found;
  }

 private:
  // These limits bound the work for each read. At most this many other reads of a transaction, or
  // other writers of a key, are examined.
  static constexpr uint32_t MAX_NEIGHBOURS = 16;
  // Writers are examined up to this many versions before and after the version that was read.
  static constexpr size_t MAX_VERSION_DISTANCE = 64;

  const Steps& steps_;
  const Versions& versions_;
  uint8_t kinds_;
  bool snapshots_;
  // By version: of the transactions that wrote later versions, the one that ended first, or -1. By
  // key: the same for the key's initial state. For a register, a version counts as later if its
  // writer began later.
  std::vector<int32_t> first_ended_, first_ended_of_key_;

  // Calls `visit` with up to `limit` external reads of `t`, until it returns another transaction.
  // Returns that transaction, or -1.
  template <typename Visit>
  int32_t for_each_read(int32_t t, uint32_t limit, Visit visit) const {
    if (!versions_.took_effect[t]) return -1;
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1] && limit; step++) {
      bool reads = steps_.what[step] == Step::read || steps_.what[step] == Step::list;
      if (!reads || versions_.version[step] < INITIAL) continue;
      limit--;
      if (int32_t found = visit(step); found >= 0 && found != t) return found;
    }
    return -1;
  }

  // Returns the first pair {t, other(t, read)} over all external reads, or an empty vector. `other`
  // returns -1 if a read has no conflicting transaction.
  template <typename Other>
  std::vector<int32_t> find_first_pair(Other other) const {
    for (int32_t t = 0; t < steps_.size(); t++) {
      int32_t found = for_each_read(t, -1, [&](uint32_t read) { return other(t, read); });
      if (found >= 0) return {t, found};
    }
    return {};
  }

  int32_t writer_of(uint32_t read) const {
    int32_t version = versions_.version[read];
    return version == INITIAL ? -1 : versions_.writer[version];
  }

  // Returns whether `t` wrote a later version than the one that `read` saw.
  bool wrote_later_version(int32_t t, uint32_t read) const {
    int32_t key = steps_.key[read], seen = versions_.version[read],
            written = versions_.last_version_written_by(t, key);
    if (written < 0 || written == seen) return false;
    if (seen == INITIAL || versions_.overwriter(key, seen) == t) return true;
    return steps_.appended[key] && versions_.position[written] > versions_.position[seen];
  }

  // Returns a transaction that forms a cycle of ww, wr and rw edges with `t`, through the step
  // `read`. Returns -1 if none is found.
  int32_t find_data_conflict(int32_t t, uint32_t read) const {
    int32_t source = writer_of(read);
    if (source >= 0 && source != t && saw_or_missed_write(source, t, false)) return source;
    int32_t found = for_each_read(t, MAX_NEIGHBOURS, [&](uint32_t other) {
      int32_t other_source = writer_of(other);
      return other_source >= 0 && wrote_later_version(other_source, read) ? other_source : -1;
    });
    if (found < 0) found = find_missed_appender(t, read);
    if (found >= 0 || snapshots_) return found;
    int32_t key = steps_.key[read], seen = versions_.version[read];
    if (seen != INITIAL && !steps_.appended[key]) {  // a register's only known successor
      int32_t next = versions_.overwriter(key, seen);
      return next >= 0 && next != t && saw_or_missed_write(next, t, true) ? next : -1;
    }
    auto writers = versions_.writers(key);
    size_t near = seen == INITIAL ? 0 : seen - versions_.first[key];
    size_t end = std::min(writers.size(), near + MAX_VERSION_DISTANCE);
    uint32_t limit = MAX_NEIGHBOURS;
    for (size_t i = near - std::min(near, MAX_VERSION_DISTANCE); i < end && limit; i++) {
      int32_t writer = writers[i];
      if (writer == t || !versions_.took_effect[writer] || !wrote_later_version(writer, read))
        continue;
      limit--;
      if (saw_or_missed_write(writer, t, true)) return writer;
    }
    return -1;
  }

  // Returns a transaction that appended to a list directly before `t` did, and whose write `read`
  // missed. Returns -1 if there is none.
  int32_t find_missed_appender(int32_t t, uint32_t read) const {
    uint32_t limit = MAX_NEIGHBOURS;
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1] && limit; step++, limit--) {
      if (steps_.what[step] != Step::append) continue;
      int32_t position = versions_.position[versions_.version[step]];
      if (position == 0 || position == UNSEEN) continue;
      int32_t before = versions_.order[steps_.key[step]][position - 1];
      if (before == NEVER_WRITTEN || versions_.writer[before] == t) continue;
      if (wrote_later_version(versions_.writer[before], read)) return versions_.writer[before];
    }
    return -1;
  }

  // Returns whether `t` read a version that `writer` wrote or, with `misses`, one that it
  // overwrote.
  bool saw_or_missed_write(int32_t t, int32_t writer, bool misses) const {
    return for_each_read(t, MAX_NEIGHBOURS, [&](uint32_t read) {
             return (misses ? wrote_later_version(writer, read) : writer_of(read) == writer)
                        ? writer
                        : -1;
           }) >= 0;
  }

  // Returns a transaction that missed an earlier write of its own session, and that writer. Returns
  // an empty vector if there is no such pair.
  std::vector<int32_t> find_session_conflict() const {
    std::unordered_map<int64_t, int32_t> last;  // by session and key: the last writer
    for (int32_t t = 0; t < steps_.size(); t++) {
      auto session_key = [&](uint32_t step) {
        return static_cast<int64_t>(steps_.session[t]) << 32 | steps_.key[step];
      };
      int32_t found = for_each_read(t, -1, [&](uint32_t read) {
        auto at = last.find(session_key(read));
        if (at == last.end()) return -1;
        int32_t source = writer_of(read);
        bool ordered = source >= 0 && source < at->second &&
                       steps_.session[source] == steps_.session[t] && steps_.has_ended(source);
        return ordered || wrote_later_version(at->second, read) ? at->second : -1;
      });
      if (found >= 0) return {t, found};
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
        if ((steps_.what[step] == Step::write || steps_.what[step] == Step::append) &&
            versions_.took_effect[t] && steps_.has_ended(t))
          last[session_key(step)] = t;
    }
    return {};
  }

  // Returns whichever of two transactions ended first. Either may be -1, and `one` is ignored
  // unless it took effect.
  int32_t earlier_to_end(int32_t one, int32_t other) const {
    if (one < 0 || !versions_.took_effect[one]) return other;
    return other < 0 || steps_.ended[one] < steps_.ended[other] ? one : other;
  }

  void compute_first_ended() {
    first_ended_.assign(versions_.writer.size(), -1);
    first_ended_of_key_.assign(steps_.keys(), -1);
    for (int32_t key = 0; key < steps_.keys(); key++) {
      int32_t& found = first_ended_of_key_[key];
      for (uint32_t each = versions_.first[key + 1]; each-- > versions_.first[key];) {
        if (!steps_.appended[key]) first_ended_[each] = found;
        if (!steps_.appended[key] || versions_.position[each] == UNSEEN)
          found = earlier_to_end(versions_.writer[each], found);
      }
      const std::vector<int32_t>& order = versions_.order[key];
      for (size_t i = order.size(); i-- > 0;) {
        if (order[i] == NEVER_WRITTEN) continue;
        first_ended_[order[i]] = found;
        found = earlier_to_end(versions_.writer[order[i]], found);
      }
    }
  }

  // Returns a transaction that `read` contradicts in real time, or -1: either its writer, which
  // began after `t` ended, or a later writer, which ended before `t` began.
  int32_t find_real_time_conflict(int32_t t, uint32_t read) const {
    int32_t seen = versions_.version[read], key = steps_.key[read], source = writer_of(read);
    if (source >= 0 && steps_.ended[t] < steps_.began[source]) return source;
    int32_t later = seen == INITIAL ? first_ended_of_key_[key] : first_ended_[seen];
    if (later < 0 || steps_.ended[later] >= steps_.began[t]) return -1;
    bool known = seen == INITIAL || steps_.appended[key] || wrote_later_version(later, read);
    return known || steps_.ended[source] < steps_.began[later] ? later : -1;
  }
};

}  // namespace harness::transactions
