// The basic types of the linearizability checker: operations, states and verdicts.
//
// Timestamps are replaced by ranks, and the states of the model by integer ids, so an operation is
// four integers.
#pragma once
#include <algorithm>
#include <climits>
#include <cstdint>
#include <span>
#include <stdexcept>
#include <utility>
#include <vector>

namespace harness {

constexpr int32_t NEVER = INT32_MAX;  // the return time of an operation of unknown outcome
constexpr int32_t ANY = -1;           // as `Op::required`: the operation is legal in every state
// As `Op::required`: the operation is opaque, so only the model's step function knows its effect.
// `Op::installed` is then the id to pass to that function. Operations that differ only in time and
// key share that id.
constexpr int32_t OPAQUE = -2;
constexpr int32_t KEEP = -1;  // as `Op::installed`: the operation leaves the state unchanged

// Scrambles the bits of `x`, for use as a hash.
inline uint64_t mix_bits(uint64_t x) {
  x ^= x >> 32;
  x *= 0xd6e8feb86659fd93ull;
  x ^= x >> 32;
  x *= 0xd6e8feb86659fd93ull;
  return x ^ (x >> 32);
}

// Encodes, for `Op::required`, that the operation is legal in every state except `state`. Such an
// operation leaves the state unchanged. A failed compare-and-set is an example.
constexpr int32_t all_states_except(int32_t state) { return -3 - state; }
constexpr bool excludes_one_state(int32_t requires_) { return requires_ <= -3; }

// An operation on one key. States are ids from 0, and 0 is the initial state.
//
// - `call`, `ret`: the ranks of the invocation and the completion.
// - `required`: the state that the operation requires, or ANY, OPAQUE or all_states_except(state).
// - `installed`: the state that the operation installs, or KEEP.
struct Op {
  int32_t call, ret, required, installed;
  bool is_read_only() const { return installed == KEEP; }
  bool is_legal_in(int32_t state) const {
    return required == ANY || required == state ||
           (excludes_one_state(required) && required != all_states_except(state));
  }
};

// Returns the indexes of `ranks`, which must be distinct and not empty, in order of rank. Dense
// ranks get a linear-time bucket sort, and sparse ranks std::sort.
inline std::vector<int32_t> indexes_by_rank(const std::vector<int32_t>& ranks) {
  auto [low, high] = std::minmax_element(ranks.begin(), ranks.end());
  auto range = static_cast<size_t>(int64_t{*high} - *low) + 1;
  auto size = static_cast<int32_t>(ranks.size());
  std::vector<int32_t> indexes;
  if (range <= 8 * ranks.size()) {
    indexes.assign(range, -1);
    for (int32_t i = 0; i < size; i++) indexes[static_cast<size_t>(ranks[i] - *low)] = i;
    std::erase(indexes, -1);
    return indexes;
  }
  std::vector<int64_t> packed(size);  // the rank in the upper half, and the index in the lower half
  for (int32_t i = 0; i < size; i++) packed[i] = int64_t{ranks[i]} << 32 | i;
  std::sort(packed.begin(), packed.end());
  for (int64_t each : packed) indexes.push_back(static_cast<int32_t>(each));
  return indexes;
}

// Sorts items by their ranks, which must be distinct.
//
// The input is usually almost sorted, so insertion sort runs first, with a budget of four moves per
// item. If the budget runs out, `indexes_by_rank` takes over. It is shared by all item types,
// because each instance of std::sort adds to the compile time.
template <typename T, typename RankOf>
void sort_by_rank(std::vector<T>& items, RankOf rank_of) {
  int64_t moves_left = 4 * static_cast<int64_t>(items.size());
  for (size_t i = 1; i < items.size(); i++) {
    if (rank_of(items[i - 1]) <= rank_of(items[i])) continue;
    T item = items[i];
    size_t k = i;
    for (; k > 0 && rank_of(item) < rank_of(items[k - 1]); k--, moves_left--)
      items[k] = items[k - 1];
    items[k] = item;
    if (moves_left < 0) break;
  }
  if (moves_left >= 0) return;
  std::vector<int32_t> ranks(items.size());
  for (size_t i = 0; i < items.size(); i++) ranks[i] = rank_of(items[i]);
  std::vector<T> sorted;
  sorted.reserve(items.size());
  for (int32_t i : indexes_by_rank(ranks)) sorted.push_back(items[static_cast<size_t>(i)]);
  items = std::move(sorted);
}

// Maps timestamps to distinct 32-bit ranks in the same order.
//
// A call sorts before a return with the same timestamp, so equal timestamps never order two
// operations. Timestamps that are already distinct and dense, such as indexes in a history, are
// only shifted to start at 0.
class TimestampRanks {
 public:
  TimestampRanks(std::span<const int64_t> call, std::span<const int64_t> ret)
      : call_(call), ret_(ret) {
    size_t n = call.size();
    int64_t first = INT64_MAX, last = INT64_MIN;
    bool backwards = false;
    for (size_t i = 0; i < n; i++) {
      backwards |= ret[i] < call[i];
      first = std::min(first, call[i]);
      last = std::max(last, ret[i] == INT64_MAX ? call[i] : ret[i]);
    }
    if (backwards) throw std::invalid_argument("an operation returns before it is called");
    first_ = first;
    uint64_t range = n ? static_cast<uint64_t>(last) - static_cast<uint64_t>(first) : 0;
    // Shifted timestamps serve as ranks only if they are dense, fit in 32 bits and are distinct.
    if (range >= 16 * n + 64 || range >= NEVER / 2 || has_ties(range)) rank_by_sorting();
  }

  int32_t call(size_t i) const {
    return calls_.empty() ? static_cast<int32_t>(call_[i] - first_) : calls_[i];
  }
  int32_t ret(size_t i) const {
    if (ret_[i] == INT64_MAX) return NEVER;
    return calls_.empty() ? static_cast<int32_t>(ret_[i] - first_) : rets_[i];
  }

 private:
  std::span<const int64_t> call_, ret_;
  int64_t first_;
  std::vector<int32_t> calls_, rets_;  // empty if the shifted timestamps are the ranks

  // Returns whether two events share a timestamp. `range` is the last timestamp minus the first.
  bool has_ties(uint64_t range) const {
    std::vector<uint64_t> occupied(range / 64 + 1);
    uint64_t tie = 0;
    auto occupy = [&](int64_t time) {
      auto at = static_cast<uint64_t>(time - first_);
      tie |= occupied[at >> 6] >> (at & 63) & 1;
      occupied[at >> 6] |= 1ull << (at & 63);
    };
    for (size_t i = 0; i < call_.size(); i++) {
      occupy(call_[i]);
      if (ret_[i] != INT64_MAX) occupy(ret_[i]);
    }
    return tie;
  }

  // Computes the ranks by sorting all calls and returns.
  void rank_by_sorting() {
    size_t n = call_.size();
    struct Event {
      int64_t time;
      int32_t is_return;
      int32_t op;
    };
    std::vector<Event> events;
    events.reserve(2 * n);
    for (size_t i = 0; i < n; i++) {
      events.push_back({call_[i], 0, static_cast<int32_t>(i)});
      if (ret_[i] != INT64_MAX) events.push_back({ret_[i], 1, static_cast<int32_t>(i)});
    }
    std::sort(events.begin(), events.end(), [](const Event& a, const Event& b) {
      if (a.time != b.time) return a.time < b.time;
      if (a.is_return != b.is_return) return a.is_return < b.is_return;
      return a.op < b.op;
    });
    calls_.resize(n);
    rets_.resize(n);
    for (size_t k = 0; k < events.size(); k++)
      (events[k].is_return ? rets_ : calls_)[events[k].op] = static_cast<int32_t>(k);
  }
};

// Maps the global state ids of a history to dense ids for the operations of one key (a partition).
//
// This is a sparse set: an entry of `sparse_` counts only if `dense_` points back to it, so
// starting a new partition takes constant time.
class StateMap {
 public:
  void start_partition() {  // starts a partition; the initial state gets id 0
    identity_ = false;
    dense_.clear();
    size_ = 0;
    dense_id(0);
  }
  void start_with_global_ids(int32_t states) {  // starts a partition that uses the global ids
    identity_ = true;
    size_ = states;
  }
  // Returns the dense id of a global state, and assigns the next free id to a new state.
  int32_t dense_id(int32_t state) {
    if (identity_) {
      size_ = std::max(size_, state + 1);
      return state;
    }
    auto s = static_cast<size_t>(state);
    if (s >= sparse_.size()) sparse_.resize(std::max(s + 1, 2 * sparse_.size()));
    int32_t id = sparse_[s];
    if (id < size_ && dense_[id] == state) return id;
    dense_.push_back(state);
    return sparse_[s] = size_++;
  }
  int32_t global_id(int32_t state) const { return identity_ ? state : dense_[state]; }
  int32_t size() const { return size_; }
  int64_t bytes() const { return 4 * static_cast<int64_t>(sparse_.size() + dense_.size()); }

 private:
  bool identity_ = false;
  int32_t size_ = 0;
  std::vector<int32_t> sparse_, dense_;
};

// The operations of one key, sorted by call, and the index of each in the whole history.
struct Partition {
  std::span<Op> ops;
  std::span<int32_t> row;
  // Whether any operation requires OPAQUE, and whether any requires all_states_except().
  bool opaque = false, has_exclusions = false;
};

// The result for one key.
struct Verdict {
  int valid = -1;  // 1: linearizable, 0: not linearizable, -1: undecided
  // The deciding algorithm, the kind of violation, or the reason for giving up.
  const char* how = "";
  // If valid, a linearization; if invalid, the operations that conflict, where known.
  std::vector<int32_t> order;
  // The number of search states visited.
  int64_t configurations = 0;
  // The memory that the search used.
  int64_t bytes = 0;
  int32_t stuck = -1;  // the operation that cannot be linearized, or -1
};

}  // namespace harness
