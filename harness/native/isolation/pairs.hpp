// Finds two transactions that contradict each other, so that users are told of them before a longer
// cycle.
//
// One of the two misses what the other wrote, although that precedes it: it read something else
// that the other wrote, the other had missed a write of its own, or had ended before. One look at
// each read and its neighbours finds most pairs, but proves nothing: who asks judges the pair.
#pragma once
#include <unordered_map>

#include "isolation/dependencies.hpp"

namespace harness::transactions {

class Pairs {
 public:
  // `kinds`: of the dependencies that count. `snapshots`: each of two transactions may miss what
  // the other wrote.
  Pairs(const Steps& steps, const Versions& versions, uint8_t kinds, bool snapshots)
      : steps_(steps), versions_(versions), kinds_(kinds), snapshots_(snapshots) {}

  // Return two transactions, or none.
  std::vector<int32_t> find() {
    std::vector<int32_t> found = first([&](int32_t t, uint32_t read) { return by_data(t, read); });
    if (found.empty() && (kinds_ & SESSION)) found = in_session();
    if (found.empty() && (kinds_ & (REALTIME | KEYTIME))) {
      find_soonest();
      found = first([&](int32_t t, uint32_t read) { return in_time(t, read); });
    }
    return found;
  }

 private:
  static constexpr uint32_t NEIGHBOURS_MAX = 16;  // reads of a transaction, or writers of a version
  static constexpr size_t AROUND_MAX = 64;        // versions on each side of the one that was read

  const Steps& steps_;
  const Versions& versions_;
  uint8_t kinds_;
  bool snapshots_;
  // By version, and by key: of the writers of later versions, the one that ended first, or -1. For
  // a register these are the writers that began later.
  std::vector<int32_t> soonest_, soonest_of_all_;

  // Call `visit` with each read of a transaction that tells about others, until it returns one.
  template <typename Visit>
  int32_t each_read(int32_t t, uint32_t most, Visit visit) const {
    if (!versions_.took_effect[t]) return -1;
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1] && most; step++) {
      bool reads = steps_.what[step] == Step::read || steps_.what[step] == Step::list;
      if (!reads || versions_.version[step] < INITIAL) continue;
      most--;
      if (int32_t found = visit(step); found >= 0 && found != t) return found;
    }
    return -1;
  }

  template <typename Other>
  std::vector<int32_t> first(Other other) const {
    for (int32_t t = 0; t < steps_.size(); t++) {
      int32_t found = each_read(t, -1, [&](uint32_t read) { return other(t, read); });
      if (found >= 0) return {t, found};
    }
    return {};
  }

  int32_t author(uint32_t read) const {
    int32_t version = versions_.version[read];
    return version == INITIAL ? -1 : versions_.writer[version];
  }

  // Whether a transaction wrote a later version than the one that was read.
  bool overwrote(int32_t t, uint32_t read) const {
    int32_t key = steps_.key[read], seen = versions_.version[read], its = versions_.wrote(t, key);
    if (its < 0 || its == seen) return false;
    if (seen == INITIAL || versions_.overwriter(key, seen) == t) return true;
    return steps_.appended[key] && versions_.place[its] > versions_.place[seen];
  }

  int32_t by_data(int32_t t, uint32_t read) const {
    int32_t source = author(read);
    if (source >= 0 && source != t && sees_or_misses(source, t, false)) return source;
    int32_t found = each_read(t, NEIGHBOURS_MAX, [&](uint32_t other) {
      int32_t its = author(other);
      return its >= 0 && overwrote(its, read) ? its : -1;
    });
    if (found < 0) found = before_appends(t, read);
    if (found >= 0 || snapshots_) return found;
    int32_t key = steps_.key[read], seen = versions_.version[read];
    if (seen != INITIAL && !steps_.appended[key]) {  // of a register only this one is known
      int32_t next = versions_.overwriter(key, seen);
      return next >= 0 && next != t && sees_or_misses(next, t, true) ? next : -1;
    }
    auto writers = versions_.writers(key);
    size_t near = seen == INITIAL ? 0 : seen - versions_.first[key];
    size_t end = std::min(writers.size(), near + AROUND_MAX);
    uint32_t most = NEIGHBOURS_MAX;
    for (size_t i = near - std::min(near, AROUND_MAX); i < end && most; i++) {
      int32_t writer = writers[i];
      if (writer == t || !versions_.took_effect[writer] || !overwrote(writer, read)) continue;
      most--;
      if (sees_or_misses(writer, t, true)) return writer;
    }
    return -1;
  }

  // Return who appended just before a transaction to another list, and wrote what it misses.
  int32_t before_appends(int32_t t, uint32_t read) const {
    uint32_t most = NEIGHBOURS_MAX;
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1] && most; step++, most--) {
      if (steps_.what[step] != Step::append) continue;
      int32_t place = versions_.place[versions_.version[step]];
      if (place == 0 || place == UNSEEN) continue;
      int32_t before = versions_.order[steps_.key[step]][place - 1];
      if (before == NOBODY || versions_.writer[before] == t) continue;
      if (overwrote(versions_.writer[before], read)) return versions_.writer[before];
    }
    return -1;
  }

  // Whether a transaction read what another one wrote, or (`misses`) what that one replaced.
  bool sees_or_misses(int32_t t, int32_t writer, bool misses) const {
    return each_read(t, NEIGHBOURS_MAX, [&](uint32_t read) {
             return (misses ? overwrote(writer, read) : author(read) == writer) ? writer : -1;
           }) >= 0;
  }

  std::vector<int32_t> in_session() const {
    std::unordered_map<int64_t, int32_t> last;  // who wrote a key, by session and key
    for (int32_t t = 0; t < steps_.size(); t++) {
      auto place = [&](uint32_t step) {
        return static_cast<int64_t>(steps_.session[t]) << 32 | steps_.key[step];
      };
      int32_t found = each_read(t, -1, [&](uint32_t read) {
        auto at = last.find(place(read));
        if (at == last.end()) return -1;
        int32_t source = author(read);
        bool ordered = source >= 0 && source < at->second &&
                       steps_.session[source] == steps_.session[t] && steps_.has_ended(source);
        return ordered || overwrote(at->second, read) ? at->second : -1;
      });
      if (found >= 0) return {t, found};
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
        if ((steps_.what[step] == Step::write || steps_.what[step] == Step::append) &&
            versions_.took_effect[t] && steps_.has_ended(t))
          last[place(step)] = t;
    }
    return {};
  }

  int32_t sooner(int32_t one, int32_t other) const {
    if (one < 0 || !versions_.took_effect[one]) return other;
    return other < 0 || steps_.ended[one] < steps_.ended[other] ? one : other;
  }

  void find_soonest() {
    soonest_.assign(versions_.writer.size(), -1);
    soonest_of_all_.assign(steps_.keys(), -1);
    for (int32_t key = 0; key < steps_.keys(); key++) {
      int32_t& found = soonest_of_all_[key];
      for (uint32_t each = versions_.first[key + 1]; each-- > versions_.first[key];) {
        if (!steps_.appended[key]) soonest_[each] = found;
        if (!steps_.appended[key] || versions_.place[each] == UNSEEN)
          found = sooner(versions_.writer[each], found);
      }
      const std::vector<int32_t>& order = versions_.order[key];
      for (size_t i = order.size(); i-- > 0;) {
        if (order[i] == NOBODY) continue;
        soonest_[order[i]] = found;
        found = sooner(versions_.writer[order[i]], found);
      }
    }
  }

  int32_t in_time(int32_t t, uint32_t read) const {
    int32_t seen = versions_.version[read], key = steps_.key[read], source = author(read);
    if (source >= 0 && steps_.ended[t] < steps_.began[source]) return source;
    int32_t later = seen == INITIAL ? soonest_of_all_[key] : soonest_[seen];
    if (later < 0 || steps_.ended[later] >= steps_.began[t]) return -1;
    bool known = seen == INITIAL || steps_.appended[key] || overwrote(later, read);
    return known || steps_.ended[source] < steps_.began[later] ? later : -1;
  }
};

}  // namespace harness::transactions
