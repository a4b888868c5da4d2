// Looks for a serial execution of transactions: one after the other, each of which reads what is
// there.
//
// Whether there is one is NP-complete in general (Papadimitriou 1979), but correct databases mostly
// leave one that is found by execution: among the next transactions of all sessions, the one that
// ended first and can run does. One that reads waits for the version that it read, one that writes
// for all readers of the version before. Without times, the one that fewest others must precede
// comes first. This takes a linear time, and no graph. If it does not get through, nothing is
// known.
#pragma once
#include <queue>
#include <unordered_map>

#include "isolation/dependencies.hpp"

namespace harness::transactions {

class Serial {
 public:
  // `timed`: whether the positions in the history are those of real time. `anyhow`: go on after a
  // transaction that can't run, as if it had. `prompt`: do so before others that began after its
  // end; else only when no other can run.
  Serial(const Steps& steps, const Versions& versions, bool timed, bool anyhow = false,
         bool prompt = false)
      : steps_(steps), versions_(versions), timed_(timed), anyhow_(anyhow), prompt_(prompt) {
    count_readers();
    current_.resize(steps.keys());
    for (int32_t key = 0; key < steps.keys(); key++) current_[key] = slot(key, INITIAL);
    line_up();
    run();
    is_whole_ = !forced_ && order_.size() == expected_;
    respects_time_ = timed && ends_in_order();
  }

  // Whether each transaction could run. The order of each session is respected, too.
  bool is_whole() const { return is_whole_; }
  bool respects_time() const { return respects_time_; }  // what had ended precedes what then began

  const std::vector<int32_t>& order() const { return order_; }
  std::vector<int32_t> take_order() { return std::move(order_); }

 private:
  // With a transaction: its end, or how many precede it on the longest way that is known.
  using Priority = std::pair<int64_t, int32_t>;

  static constexpr uint32_t LONG = 64;  // steps

  // The steps of a long transaction before which nothing held it up, for each reason to wait.
  struct Progress {
    uint32_t reads, appends, absences, writes;
    std::unordered_map<int32_t, int32_t> own;  // by slot: how often it reads it
  };

  const Steps& steps_;
  const Versions& versions_;
  std::unordered_map<int32_t, Progress> progress_;  // by transaction
  // Slots are versions, and after them the initial one of each key.
  std::vector<int32_t> readers_;  // by slot: steps that have not read it yet
  std::vector<int32_t> enough_;   // by slot: so few that one who waits for the others may go on
  std::vector<int32_t> current_;  // by key
  std::vector<int32_t> waiting_;  // by slot: the first transaction that waits for it, or -1
  std::vector<int32_t> next_waiting_, next_in_session_;
  std::vector<int64_t> priority_;
  std::vector<uint8_t> done_, parked_, released_;
  using Queue = std::priority_queue<Priority, std::vector<Priority>, std::greater<>>;
  Queue ready_, blocked_;  // blocked: by readers of what they would replace
  std::vector<int32_t> order_;
  size_t expected_ = 0;
  bool timed_, anyhow_, prompt_, forced_ = false, is_whole_, respects_time_;

  void run() {
    while (true) {
      while (!ready_.empty()) {
        auto [known, t] = ready_.top();
        if (prompt_ && !blocked_.empty() && blocked_.top().first < steps_.began[t]) {
          int32_t late = blocked_.top().second;
          blocked_.pop();
          if (parked_[late] && !done_[late]) force(late);
          continue;
        }
        ready_.pop();
        if (done_[t] || parked_[t]) continue;
        if (steps_.first[t + 1] - steps_.first[t] > LONG && waits_again(t)) continue;
        if (!timed_ && find_depth(t) > known)
          ready_.push({priority_[t], t});
        else
          attempt(t);
      }
      while (!blocked_.empty() && done_[blocked_.top().second]) blocked_.pop();
      if (!anyhow_ || blocked_.empty()) return;
      force(blocked_.top().second);
    }
  }

  int32_t slot(int32_t key, int32_t version) const {
    return version == INITIAL ? static_cast<int32_t>(versions_.writer.size()) + key : version;
  }

  bool writes(uint32_t step) const {
    return steps_.what[step] == Step::write || steps_.what[step] == Step::append;
  }

  // Call `visit(key, slot)` for each version that a transaction read.
  template <typename Visit>
  bool each_read(int32_t t, Visit visit) const {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (!writes(step) && versions_.version[step] != NOTHING_NEW)
        if (!visit(steps_.key[step], slot(steps_.key[step], versions_.version[step]))) return false;
    return true;
  }

  // Call `visit(key, slot)` for each version that a transaction leaves.
  template <typename Visit>
  bool each_write(int32_t t, Visit visit) const {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (writes(step) && versions_.last[versions_.version[step]])
        if (!visit(steps_.key[step], versions_.version[step])) return false;
    return true;
  }

  void count_readers() {
    readers_.assign(versions_.writer.size() + steps_.keys(), 0);
    waiting_.assign(readers_.size(), -1);
    enough_.assign(readers_.size(), 0);
    for (int32_t t = 0; t < steps_.size(); t++)
      if (versions_.took_effect[t])
        each_read(t, [&](int32_t, int32_t read) { return ++readers_[read]; });
  }

  // Return how many precede a transaction on the longest way, as far as they were executed.
  int64_t find_depth(int32_t t) {
    int64_t& depth = priority_[t];
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t before = versions_.version[step];
      if (before >= 0 && steps_.what[step] == Step::append) before = append_before(step);
      if (before >= 0 && steps_.what[step] != Step::write && done_[versions_.writer[before]])
        depth =
            std::max(depth, priority_[versions_.writer[before]] + (versions_.writer[before] != t));
    }
    return depth;
  }

  // Return the element of a list that was read before one that was appended, or NOBODY.
  int32_t append_before(uint32_t step) const {
    int32_t place = versions_.place[versions_.version[step]];
    return place == UNSEEN || place == 0 ? NOBODY : versions_.order[steps_.key[step]][place - 1];
  }

  void line_up() {
    int32_t count = steps_.size();
    next_waiting_.assign(count, -1);
    next_in_session_.assign(count, -1);
    priority_.resize(count);
    done_.resize(count);
    parked_.resize(count);
    released_.resize(count);
    std::vector<int32_t> last(
        count ? 1 + *std::max_element(steps_.session.begin(), steps_.session.end()) : 0, -1);
    std::vector<int32_t> heads;
    for (int32_t t = 0; t < count; t++) {
      if (!versions_.took_effect[t]) continue;
      expected_++;
      int32_t session = steps_.session[t];
      (last[session] < 0 ? heads.emplace_back() : next_in_session_[last[session]]) = t;
      last[session] = t;
      if (timed_) priority_[t] = steps_.ended[t];
    }
    for (int32_t t : heads) release(t, 0);
  }

  // Let a transaction run. Those that follow one of unknown outcome need not wait for it. `depth`:
  // how many precede it in its session.
  void release(int32_t t, int64_t depth) {
    for (; t >= 0; t = next_in_session_[t]) {
      released_[t] = 1;
      if (!timed_) priority_[t] = std::max(priority_[t], depth);
      ready_.push({priority_[t], t});
      if (steps_.has_ended(t)) return;
    }
  }

  void attempt(int32_t t) {
    int32_t blocked = -1;
    bool reads = each_read(t, [&](int32_t key, int32_t read) {
      if (current_[key] != read) blocked = read;
      return blocked < 0;
    });
    if (!reads || !appends_follow(t, blocked)) return wait_for_writer(t, blocked);
    if (int32_t seen = in_the_way(t); seen >= 0) return wait_for_others(t, seen, 0);
    count_reads(t, -1);
    bool free = each_write(t, [&](int32_t key, int32_t) {
      if (readers_[current_[key]]) blocked = current_[key];
      return blocked < 0;
    });
    count_reads(t, 1);
    if (free) return execute(t);
    int32_t own = 0;
    each_read(t, [&](int32_t, int32_t read) { return own += read == blocked, true; });
    wait_for_others(t, blocked, own);
  }

  // A long transaction may wait for each of its steps in turn: so it goes on where it last waited.
  // Return whether it waits. If not, `attempt` decides, as what was passed may have changed.
  bool waits_again(int32_t t) {
    uint32_t begin = steps_.first[t], end = steps_.first[t + 1];
    auto [at, is_new] = progress_.try_emplace(t, Progress{begin, begin, begin, begin, {}});
    Progress& its = at->second;
    for (; its.reads < end; its.reads++) {
      if (writes(its.reads) || versions_.version[its.reads] == NOTHING_NEW) continue;
      int32_t key = steps_.key[its.reads], read = slot(key, versions_.version[its.reads]);
      if (current_[key] != read) return wait_for_writer(t, read), true;
      its.own[read]++;
    }
    for (; its.appends < end; its.appends++)
      if (int32_t needed = lacking(t, its.appends); needed >= 0)
        return wait_for_writer(t, needed), true;
    for (; its.absences < end; its.absences++)
      if (std::binary_search(versions_.open.begin(), versions_.open.end(), its.absences) &&
          is_in_the_way(its.absences))
        return wait_for_others(t, current_[steps_.key[its.absences]], 0), true;
    for (; its.writes < end; its.writes++) {
      int32_t now = current_[steps_.key[its.writes]];
      if (writes(its.writes) && readers_[now] > 0 && readers_[now] > its.own[now])
        return wait_for_others(t, now, its.own[now]), true;
    }
    progress_.erase(at);
    return false;
  }

  // Wait until a version is replaced, or has no readers left but `own` steps of the transaction.
  void wait_for_others(int32_t t, int32_t version, int32_t own) {
    blocked_.push({priority_[t], t});
    park(t, version);
    enough_[version] = std::max(enough_[version], own);
  }

  void count_reads(int32_t t, int32_t change) {
    each_read(t, [&](int32_t, int32_t read) {
      readers_[read] += change;
      return true;
    });
  }

  void force(int32_t t) {
    forced_ = true;
    execute(t);
  }

  void execute(int32_t t) {
    done_[t] = 1;
    order_.push_back(t);
    count_reads(t, -1);
    each_read(t,
              [&](int32_t, int32_t read) { return readers_[read] > enough_[read] || wake(read); });
    each_write(t, [&](int32_t key, int32_t made) {
      return wake(std::exchange(current_[key], made)) && wake(made);
    });
    if (steps_.has_ended(t)) release(next_in_session_[t], priority_[t] + 1);
  }

  // Return a version that is there, though the transaction found nothing; or -1.
  int32_t in_the_way(int32_t t) const {
    int32_t found = -1;
    versions_.each_open(t, [&](uint32_t step) {
      if (is_in_the_way(step)) found = current_[steps_.key[step]];
    });
    return found;
  }

  bool is_in_the_way(uint32_t step) const {
    int32_t now = current_[steps_.key[step]];
    bool is_written = now < static_cast<int32_t>(versions_.writer.size());
    return is_written && !versions_.may_have_read(step, now);
  }

  // Return whether what a transaction appends comes behind what was read before it. `blocked`: set
  // to the version that is missing.
  bool appends_follow(int32_t t, int32_t& blocked) const {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (int32_t needed = lacking(t, step); needed >= 0) return blocked = needed, false;
    return true;
  }

  // Return the version that is missing for a step to append behind it; or -1.
  int32_t lacking(int32_t t, uint32_t step) const {
    if (steps_.what[step] != Step::append) return -1;
    int32_t key = steps_.key[step], place = versions_.place[versions_.version[step]];
    const std::vector<int32_t>& order = versions_.order[key];
    auto before = place == UNSEEN ? static_cast<int32_t>(order.size()) - 1 : place - 1;
    int32_t needed = slot(key, before < 0 ? INITIAL : order[before]), now = current_[key];
    bool is_later = place == UNSEEN && now < static_cast<int32_t>(versions_.writer.size()) &&
                    versions_.place[now] == UNSEEN;
    return now == needed || is_later || writes_it(order, before, t) ? -1 : needed;
  }

  bool writes_it(const std::vector<int32_t>& order, int32_t place, int32_t t) const {
    return place >= 0 && order[place] != NOBODY && versions_.writer[order[place]] == t;
  }

  // The version is not there yet: its writer comes first. If it was there before, nothing helps.
  void wait_for_writer(int32_t t, int32_t version) {
    bool is_written = version >= 0 && version < static_cast<int32_t>(versions_.writer.size());
    if (!is_written || done_[versions_.writer[version]]) {
      if (anyhow_) return force(t);
      ready_ = {};
      return;
    }
    park(t, version);
    int32_t writer = versions_.writer[version];
    if (priority_[writer] <= priority_[t]) return;
    priority_[writer] = priority_[t];
    if (released_[writer]) ready_.push({priority_[t], writer});
  }

  void park(int32_t t, int32_t version) {
    parked_[t] = 1;
    next_waiting_[t] = waiting_[version];
    waiting_[version] = t;
  }

  bool wake(int32_t version) {
    for (int32_t t = std::exchange(waiting_[version], -1); t >= 0;) {
      parked_[t] = 0;
      ready_.push({priority_[t], t});
      t = std::exchange(next_waiting_[t], -1);
    }
    return true;
  }

  bool ends_in_order() const {
    int64_t earliest = FOREVER;  // end of those that follow
    for (size_t i = order_.size(); i-- > 0;) {
      if (earliest < steps_.began[order_[i]]) return false;
      earliest = std::min(earliest, steps_.ended[order_[i]]);
    }
    return true;
  }
};

}  // namespace harness::transactions
