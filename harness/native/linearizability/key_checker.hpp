// Checks the linearizability of a history one key at a time, which is sound because linearizability
// is a local property.
//
// Each key goes to the zone algorithm (zones.hpp) first, and to the search (search.hpp) if that
// cannot decide it. Searches run in rounds with a growing budget, so that one hard key does not
// hide an easy violation in another. The verdicts do not depend on the number of threads.
//
// Example: key A needs a billion configurations, and key B is refuted after 100,000. Round 1 gives
// each key 20,000, and suspends both searches. Round 2 gives each 160,000 more, and refutes B. The
// check ends there, with A undecided.
#pragma once
#include <atomic>
#include <condition_variable>
#include <memory>
#include <mutex>
#include <numeric>
#include <thread>

#include "linearizability/rows_by_key.hpp"
#include "linearizability/search.hpp"
#include "linearizability/threads.hpp"
#include "linearizability/zones.hpp"

namespace harness {

// The input: a history as parallel arrays.
struct HistoryColumns {
  std::span<const int64_t> call, ret;  // `ret` is INT64_MAX for an unknown outcome
  std::span<const int32_t> key;        // ids from 0; empty if there is a single key
  // By operation: an id that operations share if they differ only in time and key. Empty if every
  // operation has its own id.
  std::span<const int32_t> distinct_op;
  // By id in `distinct_op`: the state that the operation requires, and the state after it; see
  // `Op`.
  std::span<const int32_t> requires_, installs;
  int32_t states;  // the number of states; 0 is the initial state
};

// The settings of a `KeyChecker`.
struct CheckOptions {
  // The number of search states that all keys together may visit, and the memory limit.
  SearchBudget budget;
  // `zones`: whether to try the linear-time register check of zones.hpp before searching. `orders`:
  // whether a valid verdict includes a linearization.
  bool zones, orders;
  int threads;
};

// Checks the linearizability of all keys of a history, in parallel where possible.
class KeyChecker {
 public:
  KeyChecker(const HistoryColumns& columns, ModelCallbacks* callbacks, const CheckOptions& options)
      : columns_(columns), callbacks_(callbacks), options_(options), grouped_(group_by_key()) {}

  // Returns the number of operations that can affect the result.
  size_t operations() const { return grouped_.items.size(); }

  // Returns a verdict per key. `poll` runs only on the calling thread, and may throw to interrupt
  // the check.
  std::vector<Verdict> check(const StopCheck& poll) {
    // A key that is never started, because the check was stopped first, reports a timeout.
    Verdict not_started;
    not_started.how = "time";
    verdicts_.assign(keys_, not_started);
    searches_.resize(keys_);
    std::vector<int32_t> undecided(keys_);
    std::iota(undecided.begin(), undecided.end(), 0);
    std::sort(undecided.begin(), undecided.end(), [&](int32_t a, int32_t b) {
      return key_size(a) != key_size(b) ? key_size(a) < key_size(b) : a < b;
    });
    int64_t round_budget = FIRST_ROUND_CONFIGURATIONS, spent = 0;
    bool first = true;
    while (!undecided.empty()) {
      int64_t left = options_.budget.configurations - spent;
      if (left <= 0) break;
      if (const char* why = first ? nullptr : poll()) {
        for (int32_t k : undecided) verdicts_[k].how = why;
        break;
      }
      int64_t fair_share =
          first ? left : std::max<int64_t>(1, left / static_cast<int64_t>(undecided.size()));
      SearchBudget budget{std::min(round_budget, fair_share), options_.budget.bytes};
      run_round(undecided, budget, first, poll);
      bool refuted = false;
      std::vector<int32_t> remaining;
      spent = 0;
      for (int32_t k : undecided) {
        const Verdict& v = verdicts_[k];
        refuted = refuted || v.valid == 0;
        if (is_out_of_budget(v)) remaining.push_back(k);
      }
      for (const Verdict& v : verdicts_) spent += v.configurations;
      if (refuted) break;
      undecided = std::move(remaining);
      if (round_budget < MAX_ROUND_CONFIGURATIONS) round_budget *= 8;
      first = false;
    }
    return std::move(verdicts_);
  }

 private:
  static constexpr int64_t FIRST_ROUND_CONFIGURATIONS = 20'000,
                           MAX_ROUND_CONFIGURATIONS = 1ll << 50;
  static constexpr size_t MIN_PARALLEL_OPS = 20'000;  // fewer operations do not justify threads

  struct KeySearch {  // The search of one key, together with the data that the search references.
    Partition partition;
    StateMap states;
    SearchPlan plan;
    std::unique_ptr<SearchBase> search;
    int64_t suspended_bytes = 0;  // its memory use when it was suspended
  };
  // The state of one thread, which is reused from key to key to avoid allocations.
  struct Worker {
    Zones zones;
    std::unique_ptr<KeySearch> spare;
  };

  const HistoryColumns& columns_;
  ModelCallbacks* callbacks_;
  CheckOptions options_;
  int32_t keys_ = 1;
  bool has_only_plain_ops_ = false;  // no operation requires OPAQUE or all_states_except()
  RowsByKey<Op> grouped_;
  std::vector<Verdict> verdicts_;
  // By key: its suspended search, or null.
  std::vector<std::unique_ptr<KeySearch>> searches_;
  std::atomic<int64_t> suspended_bytes_ = 0;  // total of the suspended `searches_`

  // `key_size` returns the number of operations of key `k`, and `input_row` the input row of its
  // operation `i`.
  int32_t key_size(int32_t k) const { return grouped_.begin[k + 1] - grouped_.begin[k]; }
  int32_t input_row(int32_t k, int32_t i) const { return grouped_.row[grouped_.begin[k] + i]; }

  // Groups the operations by key. Drops operations of unknown outcome that cannot change the state.
  RowsByKey<Op> group_by_key() {
    size_t n = columns_.call.size();
    has_only_plain_ops_ = std::all_of(columns_.requires_.begin(), columns_.requires_.end(),
                                      [](int32_t r) { return r >= ANY; });
    TimestampRanks ranks(columns_.call, columns_.ret);
    for (int32_t k : columns_.key) keys_ = std::max(keys_, k + 1);
    auto distinct_op = [&](size_t i) {
      return columns_.distinct_op.empty() ? i : static_cast<size_t>(columns_.distinct_op[i]);
    };
    auto constrains = [&](size_t i) {
      if (columns_.ret[i] != INT64_MAX) return true;
      int32_t requires_ = columns_.requires_[distinct_op(i)],
              installs = columns_.installs[distinct_op(i)];
      return requires_ == OPAQUE || (installs != KEEP && installs != requires_);
    };
    return RowsByKey<Op>(columns_.key, keys_, n, options_.threads, constrains, [&](size_t i) -> Op {
      int32_t requires_ = columns_.requires_[distinct_op(i)],
              installs = columns_.installs[distinct_op(i)];
      return {ranks.call(i), ranks.ret(i), requires_,
              installs == requires_ && requires_ >= 0 ? KEEP : installs};
    });
  }

  // Returns the operations of key `k`, sorted by call, with their states renumbered densely in
  // place.
  Partition make_partition(int32_t k, StateMap& states) {
    Partition p;
    auto n = static_cast<size_t>(key_size(k));
    p.ops = grouped_.items.subspan(grouped_.begin[k], n);
    p.row = grouped_.row.subspan(grouped_.begin[k], n);
    auto by_call = [](const Op& a, const Op& b) { return a.call < b.call; };
    if (!std::is_sorted(p.ops.begin(), p.ops.end(), by_call)) {
      std::vector<std::pair<Op, int32_t>> both;
      for (size_t i = 0; i < n; i++) both.push_back({p.ops[i], p.row[i]});
      sort_by_rank(both, [](const auto& each) { return each.first.call; });
      for (size_t i = 0; i < n; i++) std::tie(p.ops[i], p.row[i]) = both[i];
    }
    bool single_key = keys_ == 1;
    if (single_key) {
      states.start_with_global_ids(columns_.states);
    } else {
      states.start_partition();
    }
    if (single_key && has_only_plain_ops_) return p;
    for (Op& op : p.ops) {
      if (op.required == OPAQUE) {
        p.opaque = true;
        continue;
      }
      p.has_exclusions = p.has_exclusions || excludes_one_state(op.required);
      if (single_key) continue;
      if (excludes_one_state(op.required)) {
        // -3 - required is the inverse of all_states_except()
        op.required = all_states_except(states.dense_id(-3 - op.required));
      } else if (op.required >= 0) {
        op.required = states.dense_id(op.required);
      }
      if (op.installed >= 0) op.installed = states.dense_id(op.installed);
    }
    return p;
  }

  template <int WORDS>
  std::unique_ptr<SearchBase> make_sized_search(KeySearch& key_search) const {
    return std::make_unique<Search<WORDS>>(key_search.partition, key_search.plan, key_search.states,
                                           callbacks_, options_.orders);
  }

  // Creates a search with the smallest bit set that has a bit for each concurrent operation.
  // Returns null if too many operations are concurrent.
  std::unique_ptr<SearchBase> make_search(KeySearch& key_search) const {
    if (key_search.plan.slots <= 64) return make_sized_search<1>(key_search);
    if (key_search.plan.slots <= 128) return make_sized_search<2>(key_search);
    if (key_search.plan.slots <= 256) return make_sized_search<4>(key_search);
    if (key_search.plan.slots <= 1024) return make_sized_search<16>(key_search);
    return nullptr;
  }

  // Checks key `k` from scratch: by the linear-time register check of zones.hpp if possible, and
  // otherwise by a new search.
  Verdict start_key(int32_t k, Worker& worker, SearchBudget budget, const StopCheck& poll) {
    if (!worker.spare) worker.spare = std::make_unique<KeySearch>();
    KeySearch& key_search = *worker.spare;
    key_search.partition = make_partition(k, key_search.states);
    Verdict v;
    v.how = "not decided";
    if (std::all_of(key_search.partition.ops.begin(), key_search.partition.ops.end(),
                    [](const Op& op) { return op.ret == NEVER; })) {
      v.valid = 1;
      v.how = key_size(k) ? "nothing completed" : "nothing to check";
      return v;
    }
    if (options_.zones) v = worker.zones.check(key_search.partition, key_search.states.size());
    if (v.valid >= 0) return v;
    key_search.plan.build(key_search.partition);
    key_search.search = make_search(key_search);
    if (!key_search.search) {
      v.how = "more than 1024 operations open at once";
      return v;
    }
    v = key_search.search->run(budget, poll);
    if (is_out_of_budget(v)) {
      suspend_search(k, std::move(worker.spare));
    } else {
      key_search.search.reset();
    }
    return v;
  }

  static bool is_out_of_budget(const Verdict& v) {
    return v.valid < 0 && std::string_view(v.how) == "configurations";
  }

  // Suspends a search until the next round. If that would exceed the memory budget, the search is
  // discarded and starts over in that round.
  void suspend_search(int32_t k, std::unique_ptr<KeySearch> key_search) {
    key_search->suspended_bytes = key_search->search->bytes() + key_search->states.bytes();
    if ((suspended_bytes_ += key_search->suspended_bytes) <= options_.budget.bytes) {
      searches_[k] = std::move(key_search);
    } else {
      suspended_bytes_ -= key_search->suspended_bytes;
      restore_global_states(key_search->partition, key_search->states);
    }
  }

  // Undoes the renumbering of states by `make_partition()`.
  static void restore_global_states(Partition& p, const StateMap& states) {
    for (Op& op : p.ops) {
      if (op.required == OPAQUE) continue;
      if (excludes_one_state(op.required)) {
        op.required = all_states_except(states.global_id(-3 - op.required));
      } else if (op.required >= 0) {
        op.required = states.global_id(op.required);
      }
      if (op.installed >= 0) op.installed = states.global_id(op.installed);
    }
  }

  // Starts or resumes the check of key `k`, and stores its verdict. `first` is true in the first
  // round.
  void check_key(int32_t k, Worker& worker, SearchBudget budget, bool first,
                 const StopCheck& poll) {
    Verdict v;
    if (auto key_search = std::move(searches_[k])) {
      suspended_bytes_ -= key_search->suspended_bytes;
      v = key_search->search->run(budget, poll);
      if (is_out_of_budget(v)) suspend_search(k, std::move(key_search));
    } else {
      // The key's earlier search was discarded, so the budget must cover repeating its work.
      if (!first) budget.configurations += verdicts_[k].configurations;
      v = start_key(k, worker, budget, poll);
    }
    for (int32_t& i : v.order) i = input_row(k, i);
    if (v.stuck >= 0) v.stuck = input_row(k, v.stuck);
    verdicts_[k] = std::move(v);
  }

  // Runs every undecided key once.
  //
  // The first round tries all keys. Later rounds stop at the first invalid key, and discard the
  // results for keys after it, so that the set of decided keys does not depend on thread
  // scheduling.
  void run_round(const std::vector<int32_t>& undecided, SearchBudget budget, bool first,
                 const StopCheck& poll) {
    // Model callbacks may call Python or update shared tables, so they run on a single thread.
    auto threads = callbacks_ ? 1 : std::min<size_t>(options_.threads, undecided.size());
    if (threads <= 1 || operations() < MIN_PARALLEL_OPS) {
      Worker worker;
      for (int32_t k : undecided) {
        check_key(k, worker, budget, first, poll);
        if (!first && verdicts_[k].valid == 0) return;
      }
      return;
    }
    auto before = verdicts_;
    // Indexes in `undecided`: the next key to take, and the first key known to be invalid.
    std::atomic<size_t> next = 0, refuted = undecided.size();
    std::atomic<bool> stop = false;
    std::mutex mutex;
    std::condition_variable done;
    size_t running = threads;
    std::exception_ptr failed;
    auto work = [&] {
      Worker worker;
      try {
        for (size_t at; (at = next++) < undecided.size() && at < refuted && !stop;) {
          StopCheck should_stop = [&, at]() -> const char* {
            return stop ? "time" : at > refuted ? "stopped" : nullptr;
          };
          check_key(undecided[at], worker, budget, first, should_stop);
          if (first || verdicts_[undecided[at]].valid != 0) continue;
          size_t known = refuted;
          while (at < known && !refuted.compare_exchange_weak(known, at)) {
          }
        }
      } catch (...) {
        std::lock_guard lock(mutex);
        if (!failed) failed = std::current_exception();
        stop = true;
      }
      std::lock_guard lock(mutex);
      running--;
      done.notify_one();
    };
    ThreadGroup pool;
    for (size_t i = 0; i < threads; i++) pool.start(work);
    std::unique_lock lock(mutex);
    // This thread only polls, because `poll` must run on the calling thread.
    while (running > 0) {
      done.wait_for(lock, std::chrono::milliseconds(50));
      lock.unlock();
      try {
        const char* why = poll();
        if (why) stop = true;
      } catch (...) {
        stop = true;
        lock.lock();
        if (!failed) failed = std::current_exception();
        lock.unlock();
      }
      lock.lock();
    }
    lock.unlock();
    pool.join();
    if (failed) std::rethrow_exception(failed);
    if (first) return;
    for (size_t at = refuted + 1; at < undecided.size(); at++)
      verdicts_[undecided[at]] = before[undecided[at]];
  }
};

}  // namespace harness
