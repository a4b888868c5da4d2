// Decides choices of which each adds edges to a graph, so that the graph has no cycle.
//
// A solver for satisfiability that learns from conflicts (Marques-Silva & Sakallah 1999; Een &
// Sorensson 2003), where a conflict is a cycle, as in MonoSAT (Bayless et al. 2015). Choices may be
// added while it runs: what nobody asks about costs nothing.
//
// That is why it is not one of the well-kept solvers: these get all pairs of writers first, and
// learn of a cycle only after they have decided all. `benchmarks/unordered.py --solver` compares.
#pragma once
#include "isolation/topological.hpp"

namespace harness {

using Interrupt = std::function<void()>;

// What one of the two options of a choice adds.
struct Option {
  std::vector<std::pair<int32_t, int32_t>> edges;
};

class Choices {
 public:
  explicit Choices(Topological& order) : order_(order) {}

  size_t size() const { return options_.size() / 2; }

  int64_t work() const { return work_ + order_.work(); }  // nodes and options looked at until now

  // Whether a choice does not depend on any other that might be taken back.
  bool is_decided(size_t choice) const { return taken_[choice] >= 0 && level_[choice] == 0; }

  // `preferred`: the option to try first.
  void add(Option first, Option second, bool preferred) {
    options_.push_back(std::move(first));
    options_.push_back(std::move(second));
    taken_.push_back(-1);
    level_.push_back(0);
    reason_.push_back(-1);
    phase_.push_back(preferred);
    seen_.push_back(0);
    watched_.resize(options_.size());
    open_.push_back(static_cast<int32_t>(size()) - 1);
  }

  // At least one of some options must be taken. Each becomes a choice, of which the opposite adds
  // nothing. `preferred`: the one to try first.
  void require(std::vector<Option> options, size_t preferred) {
    auto first = static_cast<int32_t>(size());
    if (options.size() == 1) {
      int32_t node = options[0].edges[0].first;
      return add(std::move(options[0]), {{{node, node}}}, false);
    }
    Clause clause;
    for (size_t i = 0; i < options.size(); i++) {
      clause.options.push_back(2 * static_cast<int32_t>(size()));
      add(std::move(options[i]), {}, i != preferred);
    }
    for (int i : {0, 1})
      watched_[clause.options[i]].push_back(static_cast<int32_t>(clauses_.size()));
    clauses_.push_back(std::move(clause));
    open_.push_back(first + static_cast<int32_t>(preferred));
  }

  enum class Found : uint8_t { decided, impossible, spent };

  // Decide all choices. `work`: nodes and options that may be looked at, since the beginning.
  Found decide(int64_t work, const Interrupt& interrupt) {
    for (int64_t told = 0;;) {
      if (this->work() > work) return Found::spent;
      if (this->work() > told) {
        interrupt();
        told = this->work() + INTERRUPT_EVERY;
      }
      int32_t conflict = propagate();
      if (conflict >= 0) {
        if (levels_.empty()) {
          last_ = conflict;
          return Found::impossible;
        }
        learn(conflict);
        continue;
      }
      int32_t next = choose();
      if (next < 0) return Found::decided;
      levels_.push_back(trail_.size());
      take(2 * next + phase_[next], -1);
    }
  }

  // After `impossible`: the choices and the nodes of cycles that show it.
  struct Core {
    std::vector<int32_t> choices, nodes;
  };
  Core core() const {
    Core found;
    std::vector<uint8_t> visited(clauses_.size());
    std::vector<int32_t> work{last_};
    visited[last_] = 1;
    auto visit = [&](int32_t clause) {
      if (clause >= 0 && !visited[clause]) {
        visited[clause] = 1;
        work.push_back(clause);
      }
    };
    while (!work.empty()) {
      const Clause& clause = clauses_[work.back()];
      work.pop_back();
      for (int32_t option : clause.options) {
        found.choices.push_back(option / 2);
        visit(reason_[option / 2]);
      }
      for (int32_t each : clause.from) visit(each);
      found.nodes.insert(found.nodes.end(), clause.nodes.begin(), clause.nodes.end());
    }
    return found;
  }

 private:
  // At least one of some options must be taken. `nodes`: of the cycle that shows it; `from`: the
  // clauses that it was learned from.
  struct Clause {
    std::vector<int32_t> options, nodes, from;
  };

  static constexpr int64_t INTERRUPT_EVERY = 1'000'000;  // as `work`

  Topological& order_;
  std::vector<Option> options_;  // two for each choice
  std::vector<int8_t> taken_;    // by choice: 0, 1, or -1
  std::vector<int32_t> level_, reason_;
  std::vector<uint8_t> phase_, seen_;
  std::vector<int32_t> open_;  // choices that may not be decided; the last comes first
  std::vector<Clause> clauses_;
  std::vector<std::vector<int32_t>> watched_;  // clauses, by an option that they hope for
  std::vector<int32_t> trail_;                 // options that were taken
  std::vector<size_t> levels_, edges_;         // by decision and by option taken: what was before
  size_t done_ = 0;                            // of the trail: whose consequences are known
  int64_t work_ = 0;                           // options of clauses that were looked at
  int32_t last_ = -1;

  bool is_taken(int32_t option) const { return taken_[option / 2] == option % 2; }
  bool is_lost(int32_t option) const { return taken_[option / 2] == 1 - option % 2; }

  void take(int32_t option, int32_t reason) {
    int32_t choice = option / 2;
    taken_[choice] = static_cast<int8_t>(option % 2);
    phase_[choice] = option % 2;
    level_[choice] = static_cast<int32_t>(levels_.size());
    reason_[choice] = reason;
    trail_.push_back(option);
  }

  int32_t choose() {
    while (!open_.empty()) {
      int32_t choice = open_.back();
      open_.pop_back();
      if (taken_[choice] < 0) return choice;
    }
    return -1;
  }

  // Take what follows from what was taken. Return a clause without hope, or -1.
  int32_t propagate() {
    while (done_ < trail_.size()) {
      int32_t option = trail_[done_];
      edges_.resize(done_);
      edges_.push_back(order_.added());
      done_++;
      for (auto [from, to] : options_[option].edges) {
        auto path = order_.add(from, to, option);
        if (!path.empty()) return refute(option, path);
      }
      if (int32_t conflict = follow(option ^ 1); conflict >= 0) return conflict;
    }
    return -1;
  }

  int32_t refute(int32_t option, const std::vector<Topological::Passed>& path) {
    Clause clause;
    clause.options.push_back(option ^ 1);
    for (const auto& [node, cause] : path) {
      clause.nodes.push_back(node);
      if (cause >= 0) clause.options.push_back(cause ^ 1);
    }
    std::sort(clause.options.begin(), clause.options.end());
    clause.options.erase(std::unique(clause.options.begin(), clause.options.end()),
                         clause.options.end());
    clauses_.push_back(std::move(clause));
    return static_cast<int32_t>(clauses_.size()) - 1;
  }

  // An option is lost: clauses that hoped for it need another one.
  int32_t follow(int32_t lost) {
    std::vector<int32_t>& its = watched_[lost];
    work_ += static_cast<int64_t>(its.size());
    size_t kept = 0;
    for (size_t i = 0; i < its.size(); i++) {
      int32_t number = its[i];
      std::vector<int32_t>& options = clauses_[number].options;
      if (options[0] == lost) std::swap(options[0], options[1]);
      if (is_taken(options[0])) {
        its[kept++] = number;
        continue;
      }
      size_t other = 2;
      while (other < options.size() && is_lost(options[other])) other++;
      work_ += static_cast<int64_t>(other) - 2;  // some clauses have thousands
      if (other < options.size()) {
        std::swap(options[1], options[other]);
        watched_[options[1]].push_back(number);
        continue;
      }
      its[kept++] = number;
      if (is_lost(options[0])) {
        while (++i < its.size()) its[kept++] = its[i];
        its.resize(kept);
        return number;
      }
      take(options[0], number);
    }
    its.resize(kept);
    return -1;
  }

  // Find what the last decision contradicts, go back to where it was open, and take the opposite.
  void learn(int32_t conflict) {
    Clause learned;
    learned.options.push_back(-1);
    int32_t now = 0;  // a conflict may be of an earlier level than the last one
    for (int32_t option : clauses_[conflict].options) now = std::max(now, level_[option / 2]);
    undo(now);
    int32_t open = 0, clause = conflict;
    std::vector<int32_t> marked;
    size_t at = trail_.size();
    while (true) {
      learned.from.push_back(clause);
      work_ +=
          static_cast<int64_t>(clauses_[clause].options.size() + clauses_[clause].nodes.size());
      for (int32_t option : clauses_[clause].options) {
        int32_t choice = option / 2;
        if (seen_[choice] || is_taken(option)) continue;
        seen_[choice] = 1;
        marked.push_back(choice);
        if (level_[choice] == 0) {
          if (reason_[choice] >= 0) learned.from.push_back(reason_[choice]);
        } else if (level_[choice] == now) {
          open++;
        } else {
          learned.options.push_back(option);
        }
      }
      while (!seen_[trail_[--at] / 2] || level_[trail_[at] / 2] != now) {
      }
      clause = reason_[trail_[at] / 2];
      if (--open == 0) break;
    }
    learned.options[0] = trail_[at] ^ 1;
    for (int32_t choice : marked) seen_[choice] = 0;
    int32_t back = 0;
    for (size_t i = 1; i < learned.options.size(); i++) {
      int32_t level = level_[learned.options[i] / 2];
      if (level <= back) continue;
      back = level;
      std::swap(learned.options[1], learned.options[i]);
    }
    undo(back);
    auto number = static_cast<int32_t>(clauses_.size());
    int32_t asserted = learned.options[0];
    if (learned.options.size() > 1)
      for (int i : {0, 1}) watched_[learned.options[i]].push_back(number);
    clauses_.push_back(std::move(learned));
    take(asserted, number);
  }

  // Forget what was taken after a level.
  void undo(int32_t level) {
    if (static_cast<size_t>(level) >= levels_.size()) return;
    size_t count = levels_[level];
    if (done_ > count) order_.keep(edges_[count]);
    for (size_t i = trail_.size(); i-- > count;) {
      taken_[trail_[i] / 2] = -1;
      open_.push_back(trail_[i] / 2);
    }
    trail_.resize(count);
    levels_.resize(level);
    done_ = std::min(done_, count);
  }
};

}  // namespace harness
