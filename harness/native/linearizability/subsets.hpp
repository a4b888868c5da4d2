// The operations of one key, of which subsets are decided again and again: for a witness with few
// of them.
#pragma once
#include <vector>

#include "linearizability/keys.hpp"

namespace harness {

class Subsets {
 public:
  // `columns`: of one key; they are copied. `asked`: may be null; it must live as long.
  Subsets(const Columns& columns, Asked* asked)
      : call_(columns.call.begin(), columns.call.end()),
        ret_(columns.ret.begin(), columns.ret.end()),
        letter_(columns.letter.begin(), columns.letter.end()),
        requires_(columns.requires_.begin(), columns.requires_.end()),
        installs_(columns.installs.begin(), columns.installs.end()),
        states_(columns.states),
        asks_(asked != nullptr) {
    rank();
    if (!asked) return;
    remembered_.recurs = asked->recurs;
    remembered_.step = remembering(asked->step, steps_);
    if (asked->reaches) remembered_.reaches = remembering(asked->reaches, reached_);
  }
  Subsets(const Subsets&) = delete;

  // Decides the operations in `rows`; those that are `open` have no return.
  Verdict check(std::span<const int32_t> rows, std::span<const uint8_t> open, Budget budget,
                const Poll& poll) {
    std::vector<int64_t> call, ret;
    std::vector<int32_t> letter;
    for (size_t i = 0; i < rows.size(); i++) {
      auto row = static_cast<size_t>(rows[i]);
      call.push_back(call_[row]);
      ret.push_back(open[i] ? INT64_MAX : ret_[row]);
      letter.push_back(letter_[row]);
    }
    Columns few{call, ret, {}, letter, requires_, installs_, states_};
    Keys keys(few, asks_ ? &remembered_ : nullptr, {budget, true, false, 1});
    return std::move(keys.check(poll).front());
  }

  size_t size() const { return call_.size(); }

 private:
  std::vector<int64_t> call_, ret_;
  std::vector<int32_t> letter_, requires_, installs_;
  int32_t states_;
  bool asks_;
  Asked remembered_;  // answers of the model, which most subsets need again
  Answers<int32_t> steps_;
  Answers<bool> reached_;

  // Times become ranks, which need no sorting in most subsets.
  void rank() {
    Ranks ranks(call_, ret_);
    std::vector<int64_t> call, ret;
    for (size_t i = 0; i < call_.size(); i++) {
      call.push_back(ranks.call(i));
      ret.push_back(ret_[i] == INT64_MAX ? INT64_MAX : ranks.ret(i));
    }
    call_ = std::move(call);
    ret_ = std::move(ret);
  }

  template <typename T>
  static std::function<T(int32_t, int32_t)> remembering(std::function<T(int32_t, int32_t)> ask,
                                                        Answers<T>& known) {
    return [ask = std::move(ask), &known](int32_t a, int32_t b) { return known.get(a, b, ask); };
  }
};

}  // namespace harness
