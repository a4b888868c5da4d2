// Checks linearizability against any deterministic model, by depth-first search.
//
// This is the algorithm of Wing & Gong 1993 with Lowe's cache, except that a configuration has
// constant size instead of one bit per operation. A configuration consists of:
// - the frontier: the length of the longest prefix of the completed operations, in return order,
//   that is fully linearized;
// - the window: a bit set, indexed by slot (see `SearchPlan`), of the operations linearized beyond
//   the frontier;
// - the state of the model.
//
// Example: a register that starts at 0. The return order is A, B, C.
//
//   A: write 1   |------|
//   B: write 2     |--------|
//   C: read 1                   |---|
//
//   step          frontier  window  state
//   start         0         {}      0
//   linearize A   1         {}      1      dead end: B is next, and would destroy the 1 for C
//   backtrack     0         {}      0      (1, {}, 1) is cached as a nogood
//   linearize B   0         {B}     2      A returns first, so the frontier cannot move yet
//   linearize A   3         {}      1      the frontier passes A and B; C is legal: valid
//
// Start reading at `Search::search`, the main loop. The code uses these terms:
// - completed: an operation with a return. It must be linearized. An operation of unknown outcome
//   may be linearized at any time after its call, or never.
// - due: the completed operation at the frontier. Only operations called before it returns can be
//   linearized next.
// - requires, installs: the state in which an operation is legal, and the state after it.
// - opaque: an operation without such a pair of states, for which the search calls the model.
// - class: the identical operations of unknown outcome. A configuration also counts how many of
//   each class it has used.
// - nogood: a configuration from which no linearization can be completed.
//
// States and transitions are interned, so a model written in Python is called once per pair of
// state and distinct operation. Only failed configurations are cached, because no configuration
// occurs twice on one path. After a long time without progress, the search backtracks some distance
// and tries the candidates in a different order, keeping the cache.
//
// None of these pruning rules can change the verdict. Each names the function that applies it:
// - A read-only operation is linearized as soon as it is legal (`linearize_reads`).
// - The search stays in a state while a completed operation still requires it and no remaining
//   operation can restore it (`may_leave_state`).
// - Of several identical operations, only the one that returns first is tried (`find_candidates`).
// - Identical operations of unknown outcome are used in call order, and only if they change the
//   state (`add_unknown_candidates`). A configuration that has used more of them than a failed one
//   also fails (`NogoodCache::contains`).
// - If every operation names its states, an operation of unknown outcome is skipped once no
//   remaining operation requires the state that it installs (`add_unknown_candidates`).
// - The state that the next return requires must be current, or installable before that return
//   (`next_return_is_satisfiable`).
// - If the model knows which states are reachable from which (as for an append-only list), no step
//   may make the state that the next completed operation requires unreachable, unless another
//   operation can lead back to it (`makes_next_read_impossible`).
#pragma once
#include <bit>
#include <functional>
#include <unordered_map>

#include "linearizability/memo_table.hpp"
#include "linearizability/nogoods.hpp"
#include "linearizability/plan.hpp"

namespace harness {

// Callbacks into the model, for opaque operations, whose effect only the model knows. They use
// global state ids.
struct ModelCallbacks {
  // Returns the next state, or -1 if the operation is illegal in `state`.
  std::function<int32_t(int32_t state, int32_t distinct_op)> step;
  // Optional. Returns whether opaque operations can lead from `state` to `later`.
  std::function<bool(int32_t state, int32_t later)> reaches;
  bool recurs = true;  // whether the model can return to an earlier state
};

// Thrown by `step` when the model cannot intern any more states.
struct OutOfStates {};

// Limits on a search: the number of search states (configurations) that it may visit, and the
// memory that it may use.
struct SearchBudget {
  int64_t configurations, bytes;
};

// Called periodically. Returns the reason to stop the search, or nullptr to continue.
using StopCheck = std::function<const char*()>;

// An operation that may be linearized next.
struct Candidate {
  // The operation, the state after it, and its group of identical operations of unknown outcome
  // (-1 for a completed operation).
  int32_t op, to, op_class;
};

// Sorts candidates into the order in which the search tries them. `due` is the operation that
// returns next. Restarts cycle through four orders:
// 0. the operation that returns next, then those that make it legal, then the rest, by return;
// 1. by return only;
// 2. like 0, but in random order within each group;
// 3. random.
inline void sort_candidates(std::span<Candidate> candidates, std::span<const Op> ops, int32_t due,
                            int32_t restarts) {
  int32_t needed = ops[due].required;
  bool due_first = restarts % 4 == 0 || restarts % 4 == 2, randomized = restarts % 4 >= 2;
  auto rank = [&](const Candidate& c) -> int64_t {
    int64_t first = !due_first || c.op == due ? 0 : needed >= 0 && c.to == needed ? 1 : 2;
    if (!randomized) return first << 32 | ops[c.op].ret;
    uint64_t random = mix_bits(static_cast<uint64_t>(c.op) << 32 ^ static_cast<uint64_t>(restarts));
    return first << 32 | static_cast<int64_t>(random & INT32_MAX);
  };
  std::sort(candidates.begin(), candidates.end(),
            [&](const Candidate& a, const Candidate& b) { return rank(a) < rank(b); });
}

// The interface of `Search`, independent of its template argument, which limits the number of
// concurrent operations.
class SearchBase {
 public:
  virtual ~SearchBase() = default;
  // Resumes the search until the key is decided or the budget is spent.
  virtual Verdict run(SearchBudget budget, const StopCheck& poll) = 0;
  virtual int64_t bytes() const = 0;
};

// A resumable depth-first search for a linearization of one key. WORDS is the size, in 64-bit
// words, of the bit set that has one bit per concurrent operation.
template <int WORDS>
class Search final : public SearchBase {
 public:
  // `orders`: whether a valid verdict includes a linearization.
  Search(const Partition& partition, const SearchPlan& plan, StateMap& states,
         ModelCallbacks* callbacks, bool orders)
      : ops_(partition.ops),
        plan_(plan),
        states_(states),
        callbacks_(callbacks),
        nogoods_(plan.classes.size()),
        opaque_(partition.opaque),
        has_exclusions_(partition.has_exclusions),
        orders_(orders) {
    completed_ = static_cast<int32_t>(plan_.by_return.size());
    used_.assign(plan_.classes.size(), 0);
    op_in_slot_.assign(plan_.slots, -1);
    previous_in_slot_.assign(ops_.size(), -1);
    candidate_of_.assign(plan_.distinct_ops, -1);
    grow_state_counts();
    for (const Op& op : ops_) adjust_state_counts(op, +1);
    if (callbacks_ && callbacks_->reaches)
      for (int32_t i = 0; i < static_cast<int32_t>(ops_.size()); i++)
        if (ops_[i].required != OPAQUE && ops_[i].installed >= 0) explicit_writes_.push_back(i);
  }

  Verdict run(SearchBudget budget, const StopCheck& poll) override {
    try {
      return search(budget, poll);
    } catch (const OutOfStates&) {
      return undecided_verdict("memory");
    }
  }

  int64_t bytes() const override {
    return nogoods_.bytes() + steps_.bytes() + reached_.bytes() + writes_reaching_bytes_ +
           plan_.bytes() +
           4 * static_cast<int64_t>(op_in_slot_.size() + previous_in_slot_.size() +
                                    candidate_of_.size() + 3 * required_by_completed_.size() +
                                    explicit_writes_.size()) +
           static_cast<int64_t>(trail_.capacity() * sizeof(TrailEntry) +
                                frames_.capacity() * sizeof(Frame) +
                                candidates_.capacity() * sizeof(Candidate));
  }

 private:
  // The main loop. The recursion is an explicit stack of frames, so that it can be suspended.
  Verdict search(SearchBudget budget, const StopCheck& poll) {
    verdict_ = {};
    int64_t until = configurations_ + budget.configurations;
    if (!started_) {
      started_ = true;
      if (int32_t i = find_thin_air_read(); i >= 0) {
        verdict_.order = {i};
        return invalid_verdict(i);
      }
      open_calls_before(0);
      if (enter_configuration()) return valid_verdict();
    }
    while (!frames_.empty()) {
      if (!try_next_candidate()) {
        // No operation can be linearized next: cache this configuration as a dead end, and
        // backtrack.
        nogoods_.add(window_, frontier_, state_, used_);
        frames_.pop_back();
        if (!frames_.empty()) undo_last_step();
        continue;
      }
      // An operation was linearized: descend, unless that leads to a cached dead end.
      if (enter_configuration()) return valid_verdict();
      if (configurations_ > restart_at_) restart();
      if (configurations_ > until) return undecided_verdict("configurations");
      if (bytes() > budget.bytes) return undecided_verdict("memory");
      if (configurations_ >= poll_at_) {
        poll_at_ = configurations_ + 1024;
        if (const char* why = poll()) return undecided_verdict(why);
      }
    }
    // The first configuration failed too. Report the return that no path got past.
    return invalid_verdict(plan_.by_return[deepest_]);
  }

  using Mask = typename NogoodCache<WORDS>::Mask;
  // A linearized operation, and the search state before it, for `undo_last_step`. `op_class`
  // identifies its group of identical operations of unknown outcome (-1 for a completed operation),
  // and `reads` is the result of `linearize_reads` after it.
  struct TrailEntry {
    Mask mask;
    int32_t state, frontier, op, op_class, reads;
  };
  // A level of the depth-first search, with the range of `candidates_` that holds the operations
  // that may be linearized next.
  struct Frame {
    // `begin` and `end` index `candidates_`, and `next` counts the candidates already tried.
    // `begin` is EVICTED if the candidates must be recomputed.
    int32_t begin, end, next;
    bool complete;  // whether the candidates of unknown outcome have been added
  };
  static constexpr int32_t EVICTED = -1;
  static constexpr size_t MAX_SCANNED_WRITES = 4096;  // beyond this, state_may_recur() assumes true
  static constexpr size_t MAX_STORED_CANDIDATES = 1 << 20;

  std::span<const Op> ops_;
  const SearchPlan& plan_;
  StateMap& states_;
  ModelCallbacks* callbacks_;
  NogoodCache<WORDS> nogoods_;
  bool opaque_, has_exclusions_, orders_, started_ = false;
  Verdict verdict_;
  int64_t configurations_ = 0, writes_reaching_bytes_ = 0, poll_at_ = 1024, scanned_ = 0;
  static constexpr int64_t INITIAL_RESTART_INTERVAL = 8192;  // in search states visited
  int64_t restart_interval_ = INITIAL_RESTART_INTERVAL, restart_at_ = INITIAL_RESTART_INTERVAL;
  int32_t restarts_ = 0;  // also selects the order of candidates
  // `completed_` counts the completed operations. `frontier_` is the length of the fully linearized
  // prefix of them, in return order, and `deepest_` is its maximum so far. `called_` counts the
  // operations in `SearchPlan::by_call` that the search has reached.
  int32_t completed_, frontier_ = 0, state_ = 0, deepest_ = 0, called_ = 0;
  // Bit sets over the completed operations that are called but not in the linearized prefix,
  // indexed by `SearchPlan::slot`: the ones already linearized, all of them, and the read-only
  // ones.
  Mask window_{}, open_{}, reads_{};
  // By index in the bit sets (slot): the operation that occupies it. By operation: the previous
  // occupant of its slot.
  std::vector<int32_t> op_in_slot_, previous_in_slot_;
  // Counts by state of the operations that are not yet linearized: completed operations that
  // require the state, operations of unknown outcome that require it, and all that install it.
  std::vector<int32_t> required_by_completed_, required_by_unknown_, installers_;
  // For each class of identical operations of unknown outcome: how many are linearized.
  typename NogoodCache<WORDS>::Counts used_;
  std::vector<TrailEntry> trail_;
  std::vector<Frame> frames_;
  std::vector<Candidate> candidates_;
  // By id of a group of identical operations: the index in `candidates_` of the one to try.
  std::vector<int32_t> candidate_of_;
  // The cached results of `ModelCallbacks::step`.
  MemoTable<int32_t> steps_;
  // The cached results of `ModelCallbacks::reaches`.
  MemoTable<bool> reached_;
  // The operations that install a state known in advance, without a call to the model. In call
  // order.
  std::vector<int32_t> explicit_writes_;
  // By state: the `explicit_writes_` from which it is reachable.
  std::unordered_map<int32_t, std::vector<int32_t>> writes_reaching_;
  // The state that an upcoming read requires, or -1; see next_required_state().
  int32_t next_required_ = -1;

  static bool test_bit(const Mask& mask, int32_t slot) {
    return mask[slot >> 6] >> (slot & 63) & 1;
  }
  static void set_bit(Mask& mask, int32_t slot) { mask[slot >> 6] |= 1ull << (slot & 63); }
  static void clear_bit(Mask& mask, int32_t slot) { mask[slot >> 6] &= ~(1ull << (slot & 63)); }

  Verdict& finish_verdict(int valid, const char* how) {
    verdict_.valid = valid;
    verdict_.how = how;
    verdict_.configurations = configurations_;
    verdict_.bytes = bytes();
    return verdict_;
  }

  // Returns the undecided verdict, with `what` as the exhausted resource.
  Verdict undecided_verdict(const char* what) {
    verdict_.stuck = plan_.by_return[std::min(deepest_, completed_ - 1)];
    return finish_verdict(-1, what);
  }

  Verdict invalid_verdict(int32_t stuck) {
    verdict_.stuck = stuck;
    return finish_verdict(0, "search");
  }

  // Returns the valid verdict. `trail_` omits read-only operations, so the search path is replayed
  // to list the full linearization.
  Verdict valid_verdict() {
    if (!orders_) return finish_verdict(1, "search");
    std::vector<TrailEntry> path = trail_;
    while (!trail_.empty()) undo_last_step();
    // Also undo the reads that were linearized at the start, which have no entry in `trail_`.
    while (frontier_ > 0) retreat_frontier();
    window_ = {};
    collected_order_ = &verdict_.order;
    linearize_reads();
    for (const TrailEntry& t : path) {
      verdict_.order.push_back(t.op);
      trail_.clear();
      linearize(t.op, t.op_class, step(state_, ops_[t.op]));
    }
    collected_order_ = nullptr;
    return finish_verdict(1, "search");
  }
  // If set, `linearize_reads` appends to it.
  std::vector<int32_t>* collected_order_ = nullptr;

  // Extends the per-state counts, because the model's callbacks may create new states.
  void grow_state_counts() {
    auto states = static_cast<size_t>(states_.size());
    if (states <= required_by_completed_.size()) return;
    required_by_completed_.resize(states, 0);
    required_by_unknown_.resize(states, 0);
    installers_.resize(states, 0);
  }

  // Adds `by` to the counts of the states that `op` requires and installs.
  void adjust_state_counts(const Op& op, int32_t by) {
    if (op.required >= 0)
      (op.ret == NEVER ? required_by_unknown_ : required_by_completed_)[op.required] += by;
    if (op.installed >= 0 && op.required != OPAQUE) installers_[op.installed] += by;
  }

  // Returns a completed operation that requires a state that no operation installs, or -1.
  int32_t find_thin_air_read() const {
    if (opaque_) return -1;
    for (int32_t i : plan_.by_return) {
      int32_t r = ops_[i].required;
      if (r > 0 && installers_[r] == 0) return i;
    }
    return -1;
  }

  // Returns the state after applying `op` in `state`, or -1 if `op` is illegal there.
  int32_t step(int32_t state, const Op& op) {
    if (op.required != OPAQUE)
      return !op.is_legal_in(state) ? -1 : op.installed == KEEP ? state : op.installed;
    return steps_.get(state, op.installed, [this](int32_t from, int32_t distinct_op) {
      int32_t to = callbacks_->step(states_.global_id(from), distinct_op);
      if (to >= 0) to = states_.dense_id(to);
      grow_state_counts();
      return to;
    });
  }

  // --- the window
  //
  // Two bit sets recur in the loops below. `reads_ & ~window_` holds the read-only operations that
  // are called but not yet linearized, and `open_ & ~window_ & ~reads_` holds the other such
  // operations. Both cover only completed operations; those of unknown outcome have no slot.

  // Gives a slot to each operation that is called before the return at index `frontier`.
  void open_calls_before(int32_t frontier) {
    for (; called_ < plan_.called[frontier]; called_++) {
      int32_t i = plan_.by_call[called_], s = plan_.slot[i];
      previous_in_slot_[i] = op_in_slot_[s];
      op_in_slot_[s] = i;
      set_bit(open_, s);
      if (ops_[i].is_read_only()) set_bit(reads_, s);
    }
  }

  // Extends the linearized prefix of the history, in return order, by one operation. Returns false
  // at the end of the history.
  bool advance_frontier() {
    int32_t s = plan_.slot[plan_.by_return[frontier_]];
    clear_bit(window_, s);
    clear_bit(open_, s);
    clear_bit(reads_, s);
    if (++frontier_ == completed_) return false;
    open_calls_before(frontier_);
    return true;
  }

  // Undoes `advance_frontier`, except for `window_`, which the caller restores.
  void retreat_frontier() {
    int32_t called = plan_.called[frontier_ - 1];
    if (frontier_ < completed_)
      while (called_ > called) {
        int32_t i = plan_.by_call[--called_], s = plan_.slot[i];
        clear_bit(open_, s);
        clear_bit(reads_, s);
        op_in_slot_[s] = previous_in_slot_[i];
      }
    int32_t i = plan_.by_return[--frontier_], s = plan_.slot[i];
    set_bit(open_, s);
    if (ops_[i].is_read_only()) set_bit(reads_, s);
  }

  // Linearizes the read-only operations that are legal in the current state, and extends the
  // linearized prefix of the history. Returns how many of them require exactly that state.
  int32_t linearize_reads() {
    int32_t taken = 0;
    for (bool changed = true; changed;) {
      changed = false;
      for (int w = 0; w < WORDS; w++)
        for (uint64_t bits = reads_[w] & ~window_[w]; bits; bits &= bits - 1) {
          int32_t i = op_in_slot_[w * 64 + std::countr_zero(bits)];
          const Op& op = ops_[i];
          if (!op.is_legal_in(state_)) continue;
          window_[w] |= bits & -bits;
          if (op.required >= 0) taken++;
          if (collected_order_) collected_order_->push_back(i);
        }
      while (test_bit(window_, plan_.slot[plan_.by_return[frontier_]])) {
        changed = true;
        if (!advance_frontier()) break;
      }
      if (frontier_ == completed_) break;
    }
    required_by_completed_[state_] -= taken;
    return taken;
  }

  // Linearizes operation `i`, which leads to the state `to`, and then all reads that become legal.
  // `op_class` identifies its group of identical operations of unknown outcome, or is -1 for a
  // completed operation.
  void linearize(int32_t i, int32_t op_class, int32_t to) {
    trail_.push_back({window_, state_, frontier_, i, op_class, 0});
    adjust_state_counts(ops_[i], -1);
    state_ = to;
    if (op_class >= 0) {
      used_[op_class]++;
    } else {
      set_bit(window_, plan_.slot[i]);
    }
    trail_.back().reads = linearize_reads();
  }

  // Reverts the last `linearize`.
  void undo_last_step() {
    const TrailEntry& t = trail_.back();
    required_by_completed_[state_] += t.reads;
    while (frontier_ > t.frontier) retreat_frontier();
    window_ = t.mask;
    state_ = t.state;
    adjust_state_counts(ops_[t.op], +1);
    if (t.op_class >= 0) used_[t.op_class]--;
    trail_.pop_back();
  }

  // --- candidates

  // Descends into the search state that the last `linearize` produced, or undoes that call if the
  // state is a cached dead end. Returns true if the whole history is linearized.
  bool enter_configuration() {
    if (frames_.empty()) linearize_reads();
    if (frontier_ == completed_) return true;
    if (frontier_ > deepest_) {
      deepest_ = frontier_;
      restart_interval_ = INITIAL_RESTART_INTERVAL;
      restart_at_ = configurations_ + restart_interval_;
    }
    if (!frames_.empty() && nogoods_.contains(window_, frontier_, state_, used_, scanned_)) {
      undo_last_step();
      return false;
    }
    // For the budget, 64 scanned cache entries count as one visited search state.
    configurations_ += 1 + (scanned_ >> 6);
    scanned_ &= 63;
    if (candidates_.size() > MAX_STORED_CANDIDATES) evict_candidates();
    auto begin = static_cast<int32_t>(candidates_.size());
    bool dead_end = !next_return_is_satisfiable();
    if (!dead_end) find_candidates(begin);
    frames_.push_back({begin, static_cast<int32_t>(candidates_.size()), 0, dead_end});
    return false;
  }

  // Returns whether the state that the next operation to return requires can still be installed
  // before it returns.
  bool next_return_is_satisfiable() {
    const Op& due = ops_[plan_.by_return[frontier_]];
    if (due.required < 0 || due.required == state_ || opaque_) return true;
    for (int w = 0; w < WORDS; w++)
      for (uint64_t bits = open_[w] & ~window_[w] & ~reads_[w]; bits; bits &= bits - 1)
        if (ops_[op_in_slot_[w * 64 + std::countr_zero(bits)]].installed == due.required)
          return true;
    for (size_t c = 0; c < used_.size(); c++) {
      if (used_[c] == plan_.classes[c].size()) continue;
      const Op& op = ops_[plan_.classes[c][used_[c]]];
      if (op.installed == due.required && op.call < due.ret) return true;
    }
    return false;
  }

  // Linearizes the next candidate of the current configuration. Returns false if none is left.
  bool try_next_candidate() {
    Frame& f = frames_.back();
    // The candidate operations were freed to save memory, so recompute them. Their order may
    // differ, but those already tried now lead to cached dead ends.
    if (f.begin == EVICTED) {
      f.next = 0;
      f.begin = static_cast<int32_t>(candidates_.size());
      find_candidates(f.begin);
      f.end = static_cast<int32_t>(candidates_.size());
      f.complete = false;
    }
    // Candidates of unknown outcome are added last, because they are many and rarely needed.
    if (f.begin + f.next == f.end && !f.complete) {
      add_unknown_candidates();
      f.end = static_cast<int32_t>(candidates_.size());
      f.complete = true;
    }
    if (f.begin + f.next == f.end) {
      candidates_.resize(f.begin);
      return false;
    }
    Candidate c = candidates_[f.begin + f.next++];
    linearize(c.op, c.op_class, c.to);
    return true;
  }

  // Backtracks some distance and tries the operations in another order, after a long time without
  // progress. The cache of dead ends is retained and the restart interval grows, so the search
  // remains complete.
  void restart() {
    restart_interval_ += restart_interval_ / 64;
    restart_at_ = configurations_ + restart_interval_;
    int32_t back = deepest_ - (16 << (restarts_ % 8));
    while (frames_.size() > 1 && frontier_ > back) {
      Frame& f = frames_.back();
      if (f.begin != EVICTED) candidates_.resize(f.begin);
      frames_.pop_back();
      undo_last_step();
    }
    Frame& f = frames_.back();
    if (f.begin != EVICTED) candidates_.resize(f.begin);
    f = {EVICTED, 0, 0, false};
    restarts_++;
  }

  // Frees the lists of operations to try at all levels of the search, to bound memory. A level
  // recomputes its list when the search returns to it.
  void evict_candidates() {
    for (Frame& f : frames_) f.begin = EVICTED;
    candidates_.clear();
  }

  // Returns whether `op` may change the state to `to` without stranding an operation that requires
  // the current state.
  bool may_leave_state(const Op& op, int32_t to) {
    bool consumes = op.ret != NEVER && op.required == state_;
    return required_by_completed_[state_] - (consumes ? 1 : 0) == 0 || installers_[state_] > 0 ||
           (opaque_ && state_may_recur(to));
  }

  // Returns whether the current state can recur after `to`, or after one of the `explicit_writes_`
  // that is not yet linearized.
  bool state_may_recur(int32_t to) {
    if (!callbacks_->recurs) return false;
    if (!callbacks_->reaches || explicit_writes_.size() > MAX_SCANNED_WRITES || reaches(to, state_))
      return true;
    auto [it, is_new] = writes_reaching_.try_emplace(state_);
    if (is_new) {
      for (int32_t i : explicit_writes_)
        if (reaches(ops_[i].installed, state_)) it->second.push_back(i);
      writes_reaching_bytes_ += 64 + 4 * static_cast<int64_t>(it->second.size());
    }
    int32_t due = ops_[plan_.by_return[frontier_]].ret;
    return std::any_of(it->second.rbegin(), it->second.rend(), [&](int32_t i) {
      return ops_[i].ret == NEVER || (ops_[i].ret >= due && !is_in_window(i));
    });
  }

  // Returns whether the completed operation `i` is linearized, although an operation that returns
  // earlier is not.
  bool is_in_window(int32_t i) const {
    return op_in_slot_[plan_.slot[i]] == i && test_bit(window_, plan_.slot[i]);
  }

  // Returns the state that the next completed read requires. Returns -1 if there is no such read
  // nearby, or if one of the `explicit_writes_` can lead to that state whatever is linearized now.
  int32_t next_required_state() {
    for (int32_t k = frontier_, end = std::min(completed_, frontier_ + 256); k < end; k++) {
      int32_t i = plan_.by_return[k];
      if (ops_[i].required < 0 || is_in_window(i)) continue;
      if (ops_[i].installed != KEEP) return -1;  // it may be the operation that is linearized now
      return is_restorable(ops_[i].required, ops_[i].ret) ? -1 : ops_[i].required;
    }
    return -1;
  }

  // Returns whether one of the `explicit_writes_` that is not yet linearized can lead to `state`
  // before `deadline`.
  bool is_restorable(int32_t state, int32_t deadline) {
    auto leads = [&](const Op& op) {
      return op.required != OPAQUE && op.installed >= 0 && reaches(op.installed, state);
    };
    for (int w = 0; w < WORDS; w++)
      for (uint64_t bits = open_[w] & ~window_[w] & ~reads_[w]; bits; bits &= bits - 1)
        if (leads(ops_[op_in_slot_[w * 64 + std::countr_zero(bits)]])) return true;
    for (auto k = static_cast<size_t>(called_);
         k < plan_.by_call.size() && ops_[plan_.by_call[k]].call < deadline; k++)
      if (leads(ops_[plan_.by_call[k]])) return true;
    for (size_t c = 0; c < used_.size(); c++)
      if (used_[c] < plan_.classes[c].size() && leads(ops_[plan_.classes[c][used_[c]]]))
        return true;
    return false;
  }

  // Returns whether the model can get from `state` to `later` by operations whose effect only the
  // model knows, such as appends.
  bool reaches(int32_t state, int32_t later) {
    if (state == later) return true;
    return reached_.get(state, later, [this](int32_t from, int32_t to) {
      return callbacks_->reaches(states_.global_id(from), states_.global_id(to));
    });
  }

  bool makes_next_read_impossible(int32_t to) {
    return next_required_ >= 0 && !reaches(to, next_required_);
  }

  // Appends the completed operations that may be linearized next to `candidates_`, from index
  // `begin` on, in the order in which to try them.
  void find_candidates(int32_t begin) {
    if (callbacks_ && callbacks_->reaches) next_required_ = next_required_state();
    int32_t due = plan_.by_return[frontier_];
    for (int w = 0; w < WORDS; w++)
      for (uint64_t bits = open_[w] & ~window_[w] & ~reads_[w]; bits; bits &= bits - 1) {
        int32_t i = op_in_slot_[w * 64 + std::countr_zero(bits)];
        const Op& op = ops_[i];
        // Of several identical operations, only the one that returns first is a candidate.
        int32_t& candidate = candidate_of_[plan_.distinct_op[i]];
        if (candidate >= begin && candidate < static_cast<int32_t>(candidates_.size()) &&
            plan_.distinct_op[candidates_[candidate].op] == plan_.distinct_op[i]) {
          if (op.ret < ops_[candidates_[candidate].op].ret) candidates_[candidate].op = i;
          continue;
        }
        int32_t to = step(state_, op);
        if (to < 0 ||
            (to != state_ && (!may_leave_state(op, to) || makes_next_read_impossible(to))))
          continue;
        candidate = static_cast<int32_t>(candidates_.size());
        candidates_.push_back({i, to, -1});
      }
    sort_candidates(std::span(candidates_).subspan(begin), ops_, due, restarts_);
  }

  // Appends the operations of unknown outcome that may be linearized next to `candidates_`. Of
  // several identical ones, at most one is added.
  void add_unknown_candidates() {
    if (callbacks_ && callbacks_->reaches) next_required_ = next_required_state();
    int32_t deadline = ops_[plan_.by_return[frontier_]].ret;
    for (size_t c = 0; c < used_.size(); c++) {
      if (used_[c] == plan_.classes[c].size()) continue;
      int32_t i = plan_.classes[c][used_[c]];
      const Op& op = ops_[i];
      if (op.call > deadline) continue;
      int32_t to = step(state_, op);
      if (to < 0 || to == state_ || !may_leave_state(op, to) || makes_next_read_impossible(to))
        continue;
      if (!opaque_ && !has_exclusions_ && required_by_completed_[to] == 0 &&
          required_by_unknown_[to] == 0)
        continue;
      candidates_.push_back({i, to, static_cast<int32_t>(c)});
    }
  }
};

}  // namespace harness
