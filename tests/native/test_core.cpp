// Unit tests of the linearizability checker, without Python. Run by test_core.py, with sanitizers.
#include <doctest/doctest.h>

#include <map>
#include <random>
#include <set>

#include "linearizability/containers.hpp"
#include "linearizability/encoding.hpp"
#include "linearizability/key_checker.hpp"

using namespace harness;

namespace {

constexpr int64_t UNKNOWN = INT64_MAX;  // the return time of an operation of unknown outcome

// Appends random call and return times for `n` operations. About one in eight never returns.
void random_times(std::mt19937& rng, size_t n, std::vector<int64_t>& call,
                  std::vector<int64_t>& ret) {
  for (size_t i = 0; i < n; i++) {
    call.push_back(static_cast<int64_t>(rng() % (2 * n)));
    ret.push_back(rng() % 8 == 0 ? UNKNOWN : call.back() + 1 + static_cast<int64_t>(rng() % n));
  }
}

// A register history, as the columns that `KeyChecker` takes.
struct RegisterHistory {
  std::vector<int64_t> call, ret;
  std::vector<int32_t> requires_, installs;
  int32_t states;
};

// Returns a random history of reads, writes, and successful and failed compare-and-sets.
RegisterHistory random_register_history(std::mt19937& rng, size_t n, int32_t states) {
  RegisterHistory history{{}, {}, {}, {}, states};
  random_times(rng, n, history.call, history.ret);
  for (size_t i = 0; i < n; i++) {
    auto state = static_cast<int32_t>(rng() % static_cast<uint32_t>(states));
    auto other = static_cast<int32_t>(rng() % static_cast<uint32_t>(states));
    switch (rng() % 4) {
      case 0:
        history.requires_.push_back(ANY), history.installs.push_back(state);
        break;
      case 1:
        history.requires_.push_back(other), history.installs.push_back(state);
        break;
      case 2:
        history.requires_.push_back(all_states_except(state)), history.installs.push_back(KEEP);
        break;
      default:
        history.requires_.push_back(state), history.installs.push_back(KEEP);
    }
  }
  return history;
}

// The brute-force oracle. Returns whether the operations that are not in the bit set `done` can be
// linearized from `state`, by trying every order. `step(i, state)` applies operation i, and returns
// whether it is legal.
template <typename State, typename Step>
bool has_linearization(const std::vector<int64_t>& call, const std::vector<int64_t>& ret,
                       uint32_t done, const State& state, const Step& step) {
  size_t n = call.size();
  int64_t first_return = UNKNOWN;
  bool complete = true;
  for (size_t i = 0; i < n; i++)
    if (!(done >> i & 1) && ret[i] != UNKNOWN)
      complete = false, first_return = std::min(first_return, ret[i]);
  if (complete) return true;
  for (size_t i = 0; i < n; i++) {
    if (done >> i & 1 || call[i] > first_return) continue;
    State next = state;
    if (step(i, next) && has_linearization(call, ret, done | 1u << i, next, step)) return true;
  }
  return false;
}

bool is_linearizable_by_brute_force(const RegisterHistory& r) {
  return has_linearization(r.call, r.ret, 0, int32_t{0}, [&](size_t i, int32_t& state) {
    Op op{0, 0, r.requires_[i], r.installs[i]};
    if (!op.is_legal_in(state)) return false;
    if (op.installed != KEEP) state = op.installed;
    return true;
  });
}

// Checks a history with `KeyChecker`, and returns the verdict of each key.
std::vector<Verdict> check_keys(const RegisterHistory& r, const std::vector<int32_t>& key,
                                bool zones, int threads) {
  HistoryColumns columns{r.call, r.ret, key, {}, r.requires_, r.installs, r.states};
  KeyChecker keys(columns, nullptr, {{1'000'000, 1 << 30}, zones, true, threads});
  return keys.check([]() -> const char* { return nullptr; });
}

}  // namespace

TEST_CASE("a call ranks before a return with the same timestamp") {
  std::vector<int64_t> call{10, 20}, ret{20, UNKNOWN};
  TimestampRanks ranks(call, ret);
  CHECK(ranks.call(1) < ranks.ret(0));
  CHECK(ranks.ret(1) == NEVER);
}

TEST_CASE("an operation that returns before its call is an error") {
  std::vector<int64_t> call{10}, ret{9};
  CHECK_THROWS_AS(TimestampRanks(call, ret), std::invalid_argument);
}

TEST_CASE("ranks preserve the order of both dense and sparse timestamps") {
  for (uint32_t seed = 0; seed < 50; seed++) {
    std::mt19937 rng(seed);
    std::vector<int64_t> call, ret;
    random_times(rng, 30, call, ret);
    if (seed % 2)
      for (size_t i = 0; i < call.size(); i++)
        call[i] *= 1'000'003, ret[i] *= ret[i] == UNKNOWN ? 1 : 1'000'003;
    TimestampRanks ranks(call, ret);
    for (size_t i = 0; i < call.size(); i++)
      for (size_t k = 0; k < call.size(); k++) {
        if (call[i] < call[k]) CHECK(ranks.call(i) < ranks.call(k));
        if (ret[i] < call[k]) CHECK(ranks.ret(i) < ranks.call(k));
        if (call[k] <= ret[i]) CHECK(ranks.call(k) < ranks.ret(i));
      }
  }
}

TEST_CASE("sort_by_rank sorts ordered, almost ordered and shuffled input") {
  std::mt19937 rng(1);
  for (int32_t spread : {1, 3, 1000})
    for (size_t disorder : {size_t{0}, size_t{2}, size_t{500}}) {
      std::vector<int32_t> items;
      for (int32_t i = 0; i < 500; i++) items.push_back(i * spread - 700);
      for (size_t i = 0; i < disorder; i++) std::swap(items[rng() % 500], items[rng() % 500]);
      std::vector<int32_t> expected = items;
      std::sort(expected.begin(), expected.end());
      sort_by_rank(items, [](int32_t item) { return item; });
      CHECK(items == expected);
    }
}

TEST_CASE("an operation can require one state, any state, or any state except one") {
  CHECK(Op{0, 1, 3, KEEP}.is_legal_in(3));
  CHECK_FALSE(Op{0, 1, 3, KEEP}.is_legal_in(2));
  CHECK(Op{0, 1, ANY, 5}.is_legal_in(2));
  CHECK(Op{0, 1, all_states_except(3), KEEP}.is_legal_in(2));
  CHECK_FALSE(Op{0, 1, all_states_except(3), KEEP}.is_legal_in(3));
}

TEST_CASE("state ids are dense and restart from 0 in each partition") {
  StateMap states;
  for (int round = 0; round < 3; round++) {
    states.start_partition();
    CHECK(states.dense_id(0) == 0);
    CHECK(states.dense_id(1000) == 1);
    CHECK(states.dense_id(7) == 2);
    CHECK(states.dense_id(1000) == 1);
    CHECK(states.global_id(2) == 7);
    CHECK(states.size() == 3);
  }
}

TEST_CASE("a nogood subsumes configurations that used more operations of unknown outcome") {
  NogoodCache<2> nogoods(2);
  NogoodCache<2>::Mask mask{5, 9}, other{5, 8};
  int64_t scanned = 0;
  nogoods.add(mask, 3, 1, {1, 2});
  CHECK(nogoods.contains(mask, 3, 1, {1, 2}, scanned));
  CHECK(nogoods.contains(mask, 3, 1, {4, 2}, scanned));
  CHECK_FALSE(nogoods.contains(mask, 3, 1, {0, 2}, scanned));
  CHECK_FALSE(nogoods.contains(mask, 3, 2, {1, 2}, scanned));
  CHECK_FALSE(nogoods.contains(mask, 4, 1, {1, 2}, scanned));
  CHECK_FALSE(nogoods.contains(other, 3, 1, {1, 2}, scanned));
  nogoods.add(mask, 3, 1, {0, 1});
  CHECK(nogoods.contains(mask, 3, 1, {0, 2}, scanned));
  nogoods.clear(2);
  CHECK_FALSE(nogoods.contains(mask, 3, 1, {1, 2}, scanned));
}

TEST_CASE("the nogood cache distinguishes thousands of entries") {
  NogoodCache<1> nogoods(0);
  int64_t scanned = 0;
  for (uint64_t i = 0; i < 5000; i++)
    nogoods.add({i}, static_cast<int32_t>(i % 7), static_cast<int32_t>(i % 11), {});
  for (uint64_t i = 0; i < 5000; i++) {
    CHECK(nogoods.contains({i}, static_cast<int32_t>(i % 7), static_cast<int32_t>(i % 11), {},
                           scanned));
    CHECK_FALSE(nogoods.contains({i}, static_cast<int32_t>(i % 7) + 7, static_cast<int32_t>(i % 11),
                                 {}, scanned));
  }
}

TEST_CASE("register verdicts agree with brute force") {
  int valid = 0, invalid = 0;
  for (uint32_t seed = 0; seed < 1500; seed++) {
    std::mt19937 rng(seed);
    RegisterHistory history =
        random_register_history(rng, 3 + seed % 6, 2 + static_cast<int32_t>(seed % 3));
    bool expected = is_linearizable_by_brute_force(history);
    for (bool zones : {false, true}) {
      CAPTURE(seed);
      CAPTURE(zones);
      Verdict verdict = check_keys(history, {}, zones, 1)[0];
      REQUIRE(verdict.valid == (expected ? 1 : 0));
    }
    (expected ? valid : invalid)++;
  }
  CHECK(valid > 200);
  CHECK(invalid > 200);
}

TEST_CASE("verdicts are the same with several threads as with one") {
  std::mt19937 rng(7);
  RegisterHistory all{{}, {}, {}, {}, 3};
  std::vector<int32_t> key;
  std::vector<int> expected;
  for (int32_t k = 0; k < 300; k++) {
    RegisterHistory one = random_register_history(rng, 8, 3);
    expected.push_back(is_linearizable_by_brute_force(one) ? 1 : 0);
    for (size_t i = 0; i < one.call.size(); i++) {
      all.call.push_back(one.call[i]);
      all.ret.push_back(one.ret[i]);
      all.requires_.push_back(one.requires_[i]);
      all.installs.push_back(one.installs[i]);
      key.push_back(k);
    }
  }
  for (int threads : {1, 4}) {
    std::vector<Verdict> verdicts = check_keys(all, key, true, threads);
    REQUIRE(verdicts.size() == expected.size());
    for (size_t k = 0; k < expected.size(); k++) CHECK(verdicts[k].valid == expected[k]);
  }
}

TEST_CASE("a search with a minimal budget does not report an invalid history as valid") {
  std::mt19937 rng(3);
  RegisterHistory history = random_register_history(rng, 24, 2);
  for (int64_t& time : history.ret) time = 100;  // all operations overlap
  for (int64_t& time : history.call) time = 0;
  // Each operation requires the value 1, which is not the initial value.
  history.requires_.assign(24, 1), history.installs.assign(24, 1);
  history.requires_[0] = ANY, history.installs[0] = 0;
  HistoryColumns columns{history.call,     history.ret,   {}, {}, history.requires_,
                         history.installs, history.states};
  KeyChecker keys(columns, nullptr, {{1, 1 << 30}, false, false, 1});
  CHECK(keys.check([]() -> const char* { return nullptr; })[0].valid != 1);
}

TEST_CASE("queue, stack and priority queue verdicts agree with brute force") {
  for (RemovalOrder discipline : {FIRST, LAST, LEAST}) {
    int decided[2] = {0, 0};
    for (uint32_t seed = 0; seed < 1500; seed++) {
      std::mt19937 rng(seed);
      size_t n = 3 + seed % 5;
      std::vector<int64_t> call, ret;
      random_times(rng, n, call, ret);
      std::vector<int32_t> kind, value, key;
      int32_t inserted = 0;
      for (size_t i = 0; i < n; i++) {
        bool insert = rng() % 2 == 0;
        kind.push_back(insert ? INSERT : REMOVE);
        value.push_back(insert ? inserted++ : static_cast<int32_t>(rng() % 4) - 1);
      }
      bool expected = has_linearization(
          call, ret, 0, std::vector<int32_t>{}, [&](size_t i, std::vector<int32_t>& held) {
            if (kind[i] == INSERT) {
              held.push_back(value[i]);
              return true;
            }
            if (held.empty()) return ret[i] == UNKNOWN || value[i] < 0;
            auto next = discipline == FIRST  ? held.begin()
                        : discipline == LAST ? held.end() - 1
                                             : std::min_element(held.begin(), held.end());
            if (ret[i] != UNKNOWN && *next != value[i]) return false;
            held.erase(next);
            return true;
          });
      for (size_t i = 0; i < n; i++)
        if (kind[i] == REMOVE && ret[i] == UNKNOWN) value[i] = -1;
      Verdict verdict = check_containers(discipline, call, ret, key, kind, value, 1)[0];
      CAPTURE(seed);
      CAPTURE(static_cast<int>(discipline));
      if (verdict.valid >= 0) {
        REQUIRE(verdict.valid == (expected ? 1 : 0));
        decided[verdict.valid]++;
      }
    }
    CHECK(decided[0] > 200);
    CHECK(decided[1] > 100);
  }
}
