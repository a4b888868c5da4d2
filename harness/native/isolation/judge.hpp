// Judges the transactions of a history by level.
#pragma once
#include <memory>
#include <optional>
#include <set>

#include "isolation/excerpt.hpp"
#include "isolation/executions.hpp"
#include "isolation/nearly.hpp"
#include "isolation/pairs.hpp"
#include "isolation/settled.hpp"
#include "isolation/visible.hpp"

namespace harness::transactions {

class Judge {
 public:
  // `read`: returns the steps; keys that it is given hold lists as one value. `timed`: whether the
  // positions in the history are those of real time.
  // `lists_are_values`: see `Steps::finish`.
  template <typename Read>
  Judge(Read read, bool timed, bool lists_are_values = false) : timed_(timed) {
    try {
      std::set<int32_t> whole;
      steps_ = read(whole);
      for (int32_t key : steps_.finish(lists_are_values)) whole.insert(key);
      if (!whole.empty()) {
        steps_ = read(whole);
        steps_.finish(false);
      }
      versions_ = std::make_unique<Versions>(steps_);
    } catch (const Malformed& e) {
      malformed = e.transactions;
    }
  }

  Judge(Steps steps, bool timed)
      : timed_(timed), steps_(std::move(steps)), versions_(std::make_unique<Versions>(steps_)) {}

  std::vector<int32_t> malformed;  // transactions that no history may have; then nothing is judged

  const auto& anomalies() const { return versions_->anomalies; }

  // Some transactions with those that wrote what they read.
  std::unique_ptr<Judge> excerpt(const std::vector<int32_t>& wanted) const {
    return std::make_unique<Judge>(Excerpt(steps_, *versions_, wanted).steps(), timed_);
  }
  // Whether reads may have seen any of several versions.
  bool is_open() const { return !versions_->open.empty(); }

  // The same without what selects did not find. None: there are no selects.
  std::unique_ptr<Judge> items() const {
    if (steps_.ranges.empty()) return nullptr;
    return std::make_unique<Judge>(Excerpt::items(steps_), timed_);
  }
  std::vector<int32_t> sources(const std::vector<int32_t>& wanted) const {
    return Excerpt(steps_, *versions_, wanted).sources();
  }
  std::vector<int32_t> with_readers(const std::vector<int32_t>& wanted) const {
    return Excerpt(steps_, *versions_, wanted).with_readers();
  }

  struct Counts {
    size_t transactions = 0, committed = 0, sessions = 0,
           reads = 0;  // reads: whose writer is known
  };
  Counts counts() const {
    Counts found;
    std::vector<uint8_t> seen;
    for (int32_t t = 0; t < steps_.size(); t++) {
      found.committed += steps_.outcome[t] == Outcome::committed;
      if (!versions_->took_effect[t]) continue;
      found.transactions++;
      size_t session = steps_.session[t];
      if (session >= seen.size()) seen.resize(session + 1);
      found.sessions += !std::exchange(seen[session], 1);
    }
    for (size_t step = 0; step < steps_.what.size(); step++)
      found.reads += (steps_.what[step] == Step::read || steps_.what[step] == Step::list) &&
                     versions_->version[step] != NOTHING_NEW;
    return found;
  }

  // Whether a serial execution was found, and whether it keeps real time, or that of each key.
  struct Executed {
    bool is_whole, keeps_time, keeps_keys;
  };
  Executed serial() {
    Serial found(steps_, *versions_, timed_, timed_);  // without times, little would come of it
    bool whole = found.is_whole(), time = whole && found.respects_time();
    if (timed_ && !whole) {
      auto keep = [&](Serial its) {
        bool keeps_time = its.respects_time();
        nearly = std::make_unique<Nearly>(steps_, *versions_, its.take_order(), keeps_time);
      };
      found.respects_time() ? keep(std::move(found))
                            : keep(Serial(steps_, *versions_, true, true, true));
    }
    bool keys = time || (whole && timed_ && !is_open() &&
                         keeps_key_times(steps_, *versions_, found.order()));
    return {whole, time, keys};
  }

  // What a serial execution shows that is not whole; `serial` looks for it.
  std::unique_ptr<Nearly> nearly;

  // Return a cycle of dependencies of some kinds; none if there is none. `snapshots`: one without
  // adjacent rw edges.
  std::vector<int32_t> cycle(uint8_t kinds, bool snapshots) const {
    Dependencies dependencies(steps_, *versions_, kinds);
    Digraph graph(dependencies.nodes, dependencies.edges);
    if (static_cast<int32_t>(graph.sorted(kinds).size()) == graph.size()) return {};
    if (!snapshots) return among(ShortCycle(graph, steps_.size()).find(kinds));
    std::vector<Edge> edges = Executions::split(dependencies.edges, steps_.size());
    Digraph moments(2 * dependencies.nodes, edges);
    std::vector<int32_t> found = ShortCycle(moments, 2 * steps_.size()).find(ANY_KIND);
    for (int32_t& node : found) node /= 2;
    return among(found);
  }

  // Return two transactions that may contradict each other, or none; see `Pairs`.
  std::vector<int32_t> pair(uint8_t kinds, bool snapshots) const {
    return Pairs(steps_, *versions_, kinds, snapshots).find();
  }

  struct Execution {
    std::optional<bool> exists;          // none: not decided
    std::vector<int32_t> contradiction;  // transactions that have no execution
    size_t undecided = 0;                // pairs of transactions whose order is open
    int64_t work = 0;                    // that it took
  };
  Execution execution(uint8_t kinds, bool snapshots, int64_t work,
                      const Interrupt& interrupt) const {
    Execution result;
    result.contradiction = cycle(kinds, snapshots);
    result.exists = false;
    result.work = static_cast<int64_t>(steps_.what.size());
    if (!result.contradiction.empty()) return result;
    Executions executions(steps_, *versions_, kinds, snapshots, timed_);
    auto found = executions.find(work, result.contradiction, interrupt);
    result.work += executions.work();
    if (found == Executions::Found::undecided) {
      result.exists = std::nullopt;
      result.undecided = executions.undecided();
    } else {
      result.exists = found == Executions::Found::exists;
    }
    return result;
  }

  // Look for an execution that keeps real time, where `kinds` have it, but that transactions which
  // contradict this are not held to it. A contradiction that is left has nothing to do with time.
  Execution mostly_in_time(uint8_t kinds, bool snapshots, int64_t work,
                           const Interrupt& interrupt) const {
    Judge its(steps_, timed_);
    while (work > 0) {
      Execution found = its.execution(kinds, snapshots, work, interrupt);
      if (found.exists.value_or(true) || !its.forget_times(found.contradiction, kinds))
        return found;
      work -= found.work;
    }
    return {};
  }

  // Return the transactions that contradict a level with axioms. None: it is not decided, as reads
  // that found nothing may have seen several versions.
  std::optional<std::vector<int32_t>> contradiction(Level level) const {
    auto with = [&](const Versions& versions) {
      return among(Visible(steps_, versions).contradiction(level));
    };
    if (versions_->open.empty()) return with(*versions_);
    return Settled(steps_, *versions_, timed_, with).contradiction();
  }

 private:
  bool timed_;
  Steps steps_;
  std::unique_ptr<Versions> versions_;  // refers to the steps

  // Let transactions precede no others of their keys by time; or let none precede the one that
  // began last, which may have read what was there before. Return whether that is new.
  bool forget_times(const std::vector<int32_t>& some, uint8_t kinds) {
    bool is_new = false;
    if (kinds & KEYTIME) {
      for (int32_t t : some) is_new |= std::exchange(steps_.ended[t], FOREVER) != FOREVER;
      return is_new;
    }
    int32_t last = -1;
    for (int32_t t : some)
      if (steps_.began[t] >= 0) last = std::max(last, t);
    if (last >= 0) steps_.began[last] = -1;
    return last >= 0;
  }

  std::vector<int32_t> among(const std::vector<int32_t>& nodes) const {
    std::vector<int32_t> found;
    for (int32_t node : nodes)
      if (node < steps_.size()) found.push_back(node);
    return found;
  }
};

}  // namespace harness::transactions
