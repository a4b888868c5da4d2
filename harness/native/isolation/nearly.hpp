// What a serial execution proves that explains all reads but a few.
//
// Where one anomaly is among a million transactions, nearly all of them can be executed one after
// the other. This order shows weaker levels, too, if they allow the few stale reads in it: causal,
// if nothing that such a read missed precedes the reader causally; snapshot isolation, if the
// reader may have begun earlier, when all that it read was there. Else the anomaly is among the
// transactions from what was missed to its reader. If there are many, nothing is known.
#pragma once
#include <set>

#include "isolation/serial.hpp"

namespace harness::transactions {

class Nearly {
 public:
  // `order`: of transactions, each after its session, and after those whose writes it read.
  // `keeps_time`: whether it is also that of real time.
  Nearly(const Steps& steps, const Versions& versions, std::vector<int32_t> order, bool keeps_time)
      : steps_(steps),
        versions_(versions),
        order_(std::move(order)),
        keeps_time_(keeps_time),
        place_(steps.size(), -1),
        previous_(steps.size(), -1),
        before_(versions.writer.size(), INITIAL),
        after_(versions.writer.size() + steps.keys(), -1) {
    is_known_ = versions.open.empty() && replay();
    for (int32_t t = 0; t < steps.size() && is_known_; t++)
      if (versions.took_effect[t] && place_[t] < 0) missing_.push_back(t);
    is_known_ &= missing_.size() <= SUSPECTS_MAX;
    if (is_known_) follow_sessions();
  }

  bool is_causal() const {
    int64_t work = 0;
    return is_complete() && std::all_of(stale_.begin(), stale_.end(), [&](const Stale& its) {
             bool is_allowed = true;
             each_missed(its, [&](int32_t writer) {
               is_allowed = is_allowed && !may_precede(writer, its.reader, work);
             });
             return is_allowed;
           });
  }

  // `strong`: whether each begins after all that had ended before.
  bool has_snapshots(bool strong) const {
    return is_complete() && (keeps_time_ || !strong) &&
           std::all_of(stale_.begin(), stale_.end(), [&](const Stale& its) {
             return begins_after(its.reader, strong) < begins_before(its.reader);
           });
  }

  // Return the transactions that an anomaly may be among; none if there are many.
  std::vector<int32_t> suspects() const {
    if (!is_known_) return {};
    std::set<int32_t> found(missing_.begin(), missing_.end());
    for (const Stale& its : stale_) {
      int32_t begin = place_[its.reader];
      each_missed(its, [&](int32_t writer) { begin = std::min(begin, place_[writer]); });
      if (place_[its.reader] - begin > SUSPECTS_MAX) return {};
      found.insert(order_.begin() + begin, order_.begin() + place_[its.reader] + 1);
    }
    if (found.size() > SUSPECTS_MAX) return {};
    return {found.begin(), found.end()};
  }

 private:
  static constexpr int32_t SUSPECTS_MAX = 300;
  static constexpr size_t STALE_MAX = 50;
  static constexpr int64_t WORK_MAX = 1'000'000;  // transactions that are looked at

  struct Stale {
    int32_t reader;
    uint32_t step;
  };

  const Steps& steps_;
  const Versions& versions_;
  std::vector<int32_t> order_;
  bool keeps_time_, is_known_;
  std::vector<int32_t> place_;     // in the order, by transaction; -1 where it is missing
  std::vector<int32_t> previous_;  // the last transaction before each in its session, or -1
  std::vector<int32_t> before_;    // by version: the one that it replaced
  std::vector<int32_t> after_;     // by version, then by key for the initial ones: what replaced it
  std::vector<Stale> stale_;
  std::vector<int32_t> missing_;  // transactions that could not be executed

  bool is_complete() const { return is_known_ && missing_.empty(); }

  bool writes(uint32_t step) const {
    return steps_.what[step] == Step::write || steps_.what[step] == Step::append;
  }

  int32_t replacement(int32_t key, int32_t version) const {
    return after_[version == INITIAL ? versions_.writer.size() + key : version];
  }

  template <typename Visit>  // called with the step of each read that tells about others
  void each_read(int32_t t, Visit visit) const {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (!writes(step) && versions_.version[step] != NOTHING_NEW) visit(step);
  }

  // Execute all in the order. Return whether it is one of the kind that is asked for, and all but a
  // few reads see what is there.
  bool replay() {
    std::vector<int32_t> current(steps_.keys(), INITIAL), tail(steps_.keys(), -1);
    for (int32_t i = 0; i < static_cast<int32_t>(order_.size()); i++) {
      int32_t t = order_[i];
      bool is_right = true;
      each_read(t, [&](uint32_t step) {
        int32_t version = versions_.version[step];
        if (current[steps_.key[step]] == version) return;
        stale_.push_back({t, step});
        is_right &= version == INITIAL ||
                    (versions_.last[version] && place_[versions_.writer[version]] >= 0);
      });
      if (!is_right || stale_.size() > STALE_MAX) return false;
      place_[t] = i;
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        int32_t version = versions_.version[step], key = steps_.key[step];
        if (!writes(step)) continue;
        if (steps_.what[step] == Step::append) {  // as the list shows it
          int32_t its = versions_.place[version];
          if (its != UNSEEN && its <= tail[key]) return false;
          tail[key] = its;
        }
        if (!versions_.last[version]) continue;
        before_[version] = std::exchange(current[key], version);
        size_t initial = versions_.writer.size() + key;
        after_[before_[version] == INITIAL ? initial : before_[version]] = version;
      }
    }
    return true;
  }

  // Call `visit` with each transaction that wrote between what was read and the reader.
  template <typename Visit>
  void each_missed(const Stale& its, Visit visit) const {
    int32_t key = steps_.key[its.step];
    for (int32_t at = replacement(key, versions_.version[its.step]);
         at >= 0 && place_[versions_.writer[at]] < place_[its.reader]; at = after_[at])
      visit(versions_.writer[at]);
  }

  void follow_sessions() {
    std::vector<int32_t> last;
    for (int32_t t = 0; t < steps_.size(); t++) {
      if (!versions_.took_effect[t]) continue;
      size_t session = steps_.session[t];
      if (session >= last.size()) last.resize(session + 1, -1);
      previous_[t] = last[session];
      if (steps_.has_ended(t)) last[session] = t;
    }
  }

  // Whether a transaction precedes another one causally, or the search for that takes too long.
  bool may_precede(int32_t first, int32_t t, int64_t& work) const {
    std::set<int32_t> seen{t};
    std::vector<int32_t> open{t};
    auto visit = [&](int32_t other) {
      if (other >= 0 && place_[other] >= place_[first] && seen.insert(other).second)
        open.push_back(other);
    };
    for (; !open.empty() && !seen.contains(first) && work < WORK_MAX; work++) {
      int32_t next = open.back();
      open.pop_back();
      visit(previous_[next]);
      each_read(next, [&](uint32_t step) {
        int32_t version = versions_.version[step];
        if (version == INITIAL) return;
        visit(versions_.writer[version]);
        const std::vector<int32_t>& list = versions_.order[steps_.key[step]];
        if (!steps_.appended[steps_.key[step]]) return;
        for (int32_t i = versions_.place[version]; i-- > 0; work++)  // all of it was seen
          if (list[i] != NOBODY) visit(versions_.writer[list[i]]);
      });
    }
    return seen.contains(first) || work >= WORK_MAX;
  }

  // Places between which a transaction began, if it saw a snapshot.
  int32_t begins_before(int32_t t) const {
    int32_t found = place_[t];
    each_read(t, [&](uint32_t step) {
      int32_t next = replacement(steps_.key[step], versions_.version[step]);
      if (next >= 0) found = std::min(found, place_[versions_.writer[next]]);
    });
    return found;
  }

  int32_t begins_after(int32_t t, bool strong) const {
    int32_t found = -1;
    auto follow = [&](int32_t version) {
      if (version != INITIAL) found = std::max(found, place_[versions_.writer[version]]);
    };
    each_read(t, [&](uint32_t step) { follow(versions_.version[step]); });
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (writes(step) && versions_.last[versions_.version[step]])
        follow(before_[versions_.version[step]]);
    if (previous_[t] >= 0) found = std::max(found, place_[previous_[t]]);
    for (int32_t other = 0; strong && other < steps_.size(); other++)
      if (steps_.ended[other] < steps_.began[t]) found = std::max(found, place_[other]);
    return found;
  }
};

}  // namespace harness::transactions
