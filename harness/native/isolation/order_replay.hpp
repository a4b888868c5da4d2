// Confirms an execution that a search has found, by replaying it on a multi-version store.
//
// The replay uses only the recorded steps. It shares no code with the searches, and knows nothing
// of their versions and graphs, so that a bug in a search cannot produce a valid verdict.
#pragma once
#include <array>
#include <map>
#include <ranges>
#include <utility>

#include "isolation/steps.hpp"

namespace harness::transactions {

// The writes that a read must not miss.
enum class MustSee : uint8_t {
  nothing,          // read committed
  earlier_sources,  // those of the transactions that its earlier statements read from
  all_sources,      // those of all that its transaction reads from, and of its own session
  causal_past,      // likewise, but transitively
  snapshot          // all in its snapshot; concurrent transactions must not write the same key
};

// What an isolation level requires of an execution.
struct ReplayRules {
  MustSee must_see;
  bool sessions;   // the order of each session is kept
  bool real_time;  // a transaction follows all that ended before it began
  bool key_time;   // likewise, among the transactions that use the same key
  bool phantoms;   // the keys that range queries did not return are ignored
};

// Replays one execution. Transactions are identified by their position in the commit order.
class OrderReplay {
 public:
  // - `order`: every committed transaction and some of unknown outcome, in commit order.
  // - `snapshots`: by position, the number of commits in the snapshot; empty if that is all
  //   earlier ones.
  // - `writers`: (reader, index of its step, writer or -1) for the ambiguous reads, unless
  //   transactions read from snapshots.
  static bool accepts(const Steps& steps, ReplayRules rules, std::span<const int32_t> order,
                      std::span<const int32_t> snapshots,
                      std::span<const std::array<int32_t, 3>> writers) {
    OrderReplay replay(steps, rules, order, snapshots);
    if (!replay.is_well_formed() || !replay.assign(writers) || !replay.respects_time())
      return false;
    for (int32_t at = 0; at < std::ssize(order); at++)
      if (!replay.read(at) || !replay.write(at)) return false;
    return replay.sees_sources() && replay.sees_sessions();
  }

 private:
  static constexpr int32_t START = -1;      // the position of the initial state
  static constexpr int32_t NO_SOURCE = -2;  // not a read of another transaction's write

  // The state of a key after a commit. For a list, `value` is its length.
  struct Version {
    int32_t position;
    Token value;
  };
  struct Key {
    std::vector<Version> versions;
    std::vector<Token> list;
    int32_t own_writer = START;  // the last transaction that wrote the key, committed or not
    uint32_t own_step = 0;       // its last write
    // The latest invocation among the users of all versions, and of the earlier ones only.
    int64_t latest = -1, latest_before_version = -1;
  };

  const Steps& steps_;
  ReplayRules rules_;
  std::span<const int32_t> order_, snapshots_;
  std::vector<Key> keys_;
  std::vector<int32_t> position_;  // by transaction, or NO_SOURCE if it did not take effect
  std::vector<int32_t> source_;    // by step: the position of the writer that it read from
  std::map<std::pair<int32_t, Token>, int32_t> writer_of_;  // by key and value; without snapshots

  OrderReplay(const Steps& steps, ReplayRules rules, std::span<const int32_t> order,
              std::span<const int32_t> snapshots)
      : steps_(steps),
        rules_(rules),
        order_(order),
        snapshots_(snapshots),
        keys_(steps.keys()),
        position_(steps.size(), NO_SOURCE),
        source_(steps.what.size(), NO_SOURCE) {}

  int32_t snapshot(int32_t at) const { return snapshots_.empty() ? at : snapshots_[at]; }
  auto steps_at(int32_t at) const {
    return std::views::iota(steps_.first[order_[at]], steps_.first[order_[at] + 1]);
  }
  bool is_write(uint32_t step) const {
    return steps_.what[step] == Step::write || steps_.what[step] == Step::append;
  }

  // Returns the last version of `key` among the first `commits` commits.
  Version version_after(int32_t key, int32_t commits) const {
    const auto& versions = keys_[key].versions;
    auto next = std::ranges::lower_bound(versions, commits, {}, &Version::position);
    return next == versions.begin() ? Version{START, steps_.appended[key] ? 0 : NIL} : next[-1];
  }

  bool is_well_formed() {
    if (!snapshots_.empty() && snapshots_.size() != order_.size()) return false;
    for (int32_t at = 0; at < std::ssize(order_); at++) {
      int32_t t = order_[at];
      if (t < 0 || t >= steps_.size() || steps_.outcome[t] == Outcome::aborted) return false;
      if (std::exchange(position_[t], at) != NO_SOURCE) return false;
      if (snapshot(at) < 0 || snapshot(at) > at) return false;
    }
    for (int32_t t = 0; t < steps_.size(); t++)
      if (steps_.outcome[t] == Outcome::committed && position_[t] == NO_SOURCE) return false;
    return true;
  }

  bool assign(std::span<const std::array<int32_t, 3>> writers) {
    for (auto [t, index, writer] : writers) {
      if (t < 0 || t >= steps_.size() || writer < START || writer >= steps_.size()) return false;
      if (index < 0 || steps_.first[t] + index >= steps_.first[t + 1]) return false;
      if (writer != START && position_[writer] == NO_SOURCE) return false;
      source_[steps_.first[t] + index] = writer == START ? START : position_[writer];
    }
    return true;
  }

  // Returns whether no transaction misses one that ended before it began, as far as the level says.
  bool respects_time() const {
    // The ended transactions, as (session, end, the latest position of those up to this one).
    auto check = [&](auto group_of) {
      std::vector<std::array<int64_t, 3>> ended;
      for (int32_t t : order_) ended.push_back({group_of(t), steps_.ended[t], position_[t]});
      std::ranges::sort(ended);
      for (size_t i = 1; i < ended.size(); i++)
        if (ended[i][0] == ended[i - 1][0]) ended[i][2] = std::max(ended[i][2], ended[i - 1][2]);
      return std::ranges::all_of(order_, [&](int32_t t) {
        auto next = std::ranges::lower_bound(
            ended, std::array<int64_t, 3>{group_of(t), steps_.began[t], START});
        return next == ended.begin() || next[-1][0] != group_of(t) ||
               next[-1][2] < snapshot(position_[t]);
      });
    };
    return (!rules_.sessions || check([&](int32_t t) { return steps_.session[t]; })) &&
           (!rules_.real_time || check([](int32_t) { return 0; }));
  }

  // Returns whether each read of a transaction returns its own write, or a committed version.
  bool read(int32_t at) {
    for (uint32_t step : steps_at(at)) {
      Key& key = keys_[steps_.key[step]];
      if (is_write(step)) {
        key.own_writer = at;
        key.own_step = step;
      } else if (rules_.phantoms && steps_.is_range_miss(step)) {
        continue;
      } else if (key.own_writer == at && steps_.what[step] == Step::read) {
        if (!returns(step, steps_.value[key.own_step])) return false;
      } else {
        Version seen = version_read(at, step);
        if (seen.position >= at || !returns(step, seen.value)) return false;
        source_[step] = seen.position;
      }
    }
    return true;
  }

  // Returns the version that a read saw according to the execution.
  Version version_read(int32_t at, uint32_t step) const {
    int32_t key = steps_.key[step];
    if (rules_.must_see == MustSee::snapshot) return version_after(key, snapshot(at));
    int32_t source = source_[step];
    if (source == NO_SOURCE) {
      auto writer = writer_of_.find({key, steps_.value[step]});
      source = writer == writer_of_.end() ? START : writer->second;
    }
    Version found = version_after(key, source + 1);
    return found.position == source ? found : Version{at, NIL};
  }

  // Returns whether a read agrees with the `value` of a version.
  bool returns(uint32_t step, Token value) const {
    if (steps_.is_range_miss(step))
      return steps_.appended[steps_.key[step]] || steps_.is_consistent_with_miss(step, value);
    if (steps_.what[step] == Step::list)
      return steps_.value[step] == value &&
             std::ranges::equal(steps_.contents(step),
                                std::span(keys_[steps_.key[step]].list).first(value));
    return steps_.appended[steps_.key[step]] ? value == 0 : steps_.value[step] == value;
  }

  // Commits a transaction. Returns false on a write conflict, or if it is too late for a key.
  bool write(int32_t at) {
    bool has_snapshot = rules_.must_see == MustSee::snapshot;
    for (uint32_t step : steps_at(at)) {
      int32_t id = steps_.key[step], t = order_[at];
      Key& key = keys_[id];
      if (steps_.what[step] == Step::append) key.list.push_back(steps_.value[step]);
      if (rules_.key_time) {
        if (is_write(step)) key.latest_before_version = key.latest;
        if (steps_.ended[t] < key.latest_before_version) return false;
        key.latest = std::max(key.latest, steps_.began[t]);
        if (is_write(step)) key.latest_before_version = key.latest;
      }
      if (!is_write(step) || key.own_step != step) continue;
      Token value = steps_.appended[id] ? std::ssize(key.list) : steps_.value[step];
      // Deleting a key that the snapshot lacks is not a write.
      if (!snapshots_.empty() && value == NIL && !steps_.has_initial_value &&
          version_after(id, snapshot(at)).value == NIL)
        continue;
      if (has_snapshot && version_after(id, at).position >= snapshot(at)) return false;
      key.versions.push_back({at, value});
      if (!has_snapshot) writer_of_[{id, value}] = at;
    }
    return true;
  }

  // Returns whether no read misses a write of a transaction that its transaction read from. A list
  // counts as read from its last appender.
  bool sees_sources() const {
    if (rules_.must_see == MustSee::nothing || rules_.must_see == MustSee::snapshot) return true;
    // By key: (a reader, the last writer of the key that is visible to it).
    std::vector<std::pair<int32_t, int32_t>> visible(steps_.keys(), {START, START});
    std::vector<int32_t> last_reader(order_.size(), START);
    for (int32_t at = 0; at < std::ssize(order_); at++) {
      uint32_t next = steps_.first[order_[at]], end = steps_.first[order_[at] + 1];
      for (uint32_t step : steps_at(at)) {
        bool is_earlier = rules_.must_see == MustSee::earlier_sources;
        for (; next < (is_earlier ? steps_.statement_begin(step) : end); next++) {
          int32_t source = source_[next];
          if (source < 0 || std::exchange(last_reader[source], at) == at) continue;
          for (uint32_t wrote : steps_at(source))
            if (auto& known = visible[steps_.key[wrote]]; is_write(wrote))
              known = std::max(known, {at, source});
        }
        if (source_[step] != NO_SOURCE && visible[steps_.key[step]] > std::pair(at, source_[step]))
          return false;
      }
    }
    return true;
  }

  // Returns whether no read misses a write of its own session or, if required, of its causal past.
  bool sees_sessions() const {
    bool is_causal = rules_.must_see == MustSee::causal_past;
    if (!is_causal && rules_.must_see != MustSee::all_sources) return true;
    // A chain is a session, or else one transaction of unknown outcome, which precedes no other.
    std::vector<int32_t> chain(order_.size()), previous(order_.size(), START);
    std::map<int32_t, int32_t> last_of_session;
    std::vector<std::vector<std::pair<int32_t, int32_t>>> writes;  // by chain: (key, position)
    for (int32_t at = 0; at < std::ssize(order_); at++) {
      int32_t& last = last_of_session.try_emplace(steps_.session[order_[at]], START).first->second;
      previous[at] = last;
      bool has_ended = steps_.has_ended(order_[at]);
      chain[at] = has_ended && last != START ? chain[last] : static_cast<int32_t>(writes.size());
      if (chain[at] == std::ssize(writes)) writes.emplace_back();
      if (has_ended) last = at;
      for (uint32_t step : steps_at(at))
        if (is_write(step)) writes[chain[at]].push_back({steps_.key[step], at});
    }
    for (auto& each : writes) std::ranges::sort(each);
    // Returns whether a read at `at` misses a write of the chain of `visible`, up to that position.
    auto misses = [&](int32_t at, int32_t visible) {
      return visible != START && std::ranges::any_of(steps_at(at), [&](uint32_t step) {
               if (source_[step] == NO_SOURCE || source_[step] >= visible) return false;
               const auto& known = writes[chain[visible]];
               auto next =
                   std::ranges::upper_bound(known, std::pair(steps_.key[step], source_[step]));
               return next != known.end() && *next <= std::pair(steps_.key[step], visible);
             });
    };
    for (int32_t at = 0; at < std::ssize(order_); at++)
      if (misses(at, previous[at])) return false;
    std::vector<int32_t> latest(order_.size());  // the last one of a chain in each causal past
    for (int32_t each = 0; is_causal && each < std::ssize(writes); each++)
      for (int32_t at = 0; !writes[each].empty() && at < std::ssize(order_); at++) {
        int32_t visible = previous[at] == START ? START : latest[previous[at]];
        for (uint32_t step : steps_at(at))
          if (source_[step] >= 0) visible = std::max(visible, latest[source_[step]]);
        if (misses(at, visible)) return false;
        latest[at] = chain[at] == each ? at : visible;
      }
    return true;
  }
};

}  // namespace harness::transactions
