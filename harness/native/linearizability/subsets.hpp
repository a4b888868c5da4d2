// Checks many subsets of one key's operations, in order to minimize a counterexample.
#pragma once
#include <vector>

#include "linearizability/key_checker.hpp"

namespace harness {

// Checks subsets of one key's operations, and shares the model's results between the checks.
class SubsetChecker {
 public:
  // `columns` holds one key, and is copied. `callbacks` may be null; otherwise the model must
  // outlive this object.
  SubsetChecker(const HistoryColumns& columns, ModelCallbacks* callbacks)
      : call_(columns.call.begin(), columns.call.end()),
        ret_(columns.ret.begin(), columns.ret.end()),
        distinct_op_(columns.distinct_op.begin(), columns.distinct_op.end()),
        requires_(columns.requires_.begin(), columns.requires_.end()),
        installs_(columns.installs.begin(), columns.installs.end()),
        states_(columns.states),
        has_callbacks_(callbacks != nullptr) {
    replace_times_by_ranks();
    if (!callbacks) return;
    memoized_.recurs = callbacks->recurs;
    memoized_.step = memoize(callbacks->step, steps_);
    if (callbacks->reaches) memoized_.reaches = memoize(callbacks->reaches, reached_);
  }
  SubsetChecker(const SubsetChecker&) = delete;

  // Checks the operations in `rows`. Those flagged in `open` are treated as having no return.
  Verdict check(std::span<const int32_t> rows, std::span<const uint8_t> open, SearchBudget budget,
                const StopCheck& poll) {
    std::vector<int64_t> call, ret;
    std::vector<int32_t> distinct_op;
    for (size_t i = 0; i < rows.size(); i++) {
      auto row = static_cast<size_t>(rows[i]);
      call.push_back(call_[row]);
      ret.push_back(open[i] ? INT64_MAX : ret_[row]);
      distinct_op.push_back(distinct_op_[row]);
    }
    HistoryColumns subset{call, ret, {}, distinct_op, requires_, installs_, states_};
    KeyChecker keys(subset, has_callbacks_ ? &memoized_ : nullptr, {budget, true, false, 1});
    return std::move(keys.check(poll).front());
  }

  size_t size() const { return call_.size(); }

 private:
  std::vector<int64_t> call_, ret_;
  std::vector<int32_t> distinct_op_, requires_, installs_;
  int32_t states_;
  bool has_callbacks_;
  ModelCallbacks memoized_;  // the model's callbacks, cached because most subsets repeat calls
  MemoTable<int32_t> steps_;
  MemoTable<bool> reached_;

  // Replaces times by ranks once, so that most subsets need no sorting.
  void replace_times_by_ranks() {
    TimestampRanks ranks(call_, ret_);
    std::vector<int64_t> call, ret;
    for (size_t i = 0; i < call_.size(); i++) {
      call.push_back(ranks.call(i));
      ret.push_back(ret_[i] == INT64_MAX ? INT64_MAX : ranks.ret(i));
    }
    call_ = std::move(call);
    ret_ = std::move(ret);
  }

  template <typename T>
  static std::function<T(int32_t, int32_t)> memoize(std::function<T(int32_t, int32_t)> function,
                                                    MemoTable<T>& cache) {
    return [function = std::move(function), &cache](int32_t a, int32_t b) {
      return cache.get(a, b, function);
    };
  }
};

}  // namespace harness
