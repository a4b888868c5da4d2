// Decides levels with axioms where reads may have seen any of several versions.
//
// Such a level holds if it holds with some choice of these versions. A guess is tried first: what
// was there in an execution that explains most reads. What contradicts it names a read to settle in
// every way. Where no guess is left, the level is contradicted.
#pragma once
#include <set>

#include "isolation/serial.hpp"

namespace harness::transactions {

class Settled {
 public:
  // Returns transactions that contradict a level, none if it holds.
  using Check = std::function<std::vector<int32_t>(const Versions&)>;

  Settled(const Steps& steps, const Versions& versions, bool timed, Check check)
      : steps_(steps),
        versions_(versions),
        now_(versions),
        check_(std::move(check)),
        left_(1 + STEPS_MAX / (1 + steps.what.size())) {
    guess(timed);
  }

  // Return transactions that contradict the level whatever was read; none if it holds. No value: it
  // would take too long to decide.
  std::optional<std::vector<int32_t>> contradiction() {
    if (!is_refuted()) return left_ < 0 ? std::nullopt : std::optional(std::vector<int32_t>());
    return std::vector<int32_t>(shown_.begin(), shown_.end());
  }

 private:
  static constexpr int64_t STEPS_MAX = 2'000'000;  // that all checks may look at

  const Steps& steps_;
  const Versions& versions_;
  Versions now_;                // with the reads that are settled
  std::vector<int32_t> guess_;  // by open read
  std::vector<uint8_t> settled_ = std::vector<uint8_t>(versions_.open.size());
  Check check_;
  int64_t left_;  // checks
  std::set<int32_t> shown_;

  void guess(bool timed) {
    guess_.assign(versions_.open.size(), INITIAL);
    std::vector<std::vector<int32_t>> written(steps_.keys());
    Serial serial(steps_, versions_, timed, true);
    for (int32_t t : serial.order()) {
      versions_.each_open(t, [&](uint32_t step) {
        auto& its = written[steps_.key[step]];
        auto at = std::find_if(its.rbegin(), its.rend(), [&](int32_t version) {
          return versions_.may_have_read(step, version);
        });
        if (at != its.rend()) guess_[number(step)] = *at;
      });
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
        if (steps_.what[step] == Step::write && versions_.last[versions_.version[step]])
          written[steps_.key[step]].push_back(versions_.version[step]);
    }
  }

  size_t number(uint32_t step) const {
    return std::lower_bound(versions_.open.begin(), versions_.open.end(), step) -
           versions_.open.begin();
  }

  // Whether no choice of the versions that are open fits those that are settled.
  bool is_refuted() {
    if (--left_ < 0) return false;
    std::vector<int32_t> found = check_(now_);
    if (!found.empty()) {
      shown_.insert(found.begin(), found.end());
      return true;
    }
    found = check_guess();
    if (found.empty()) return false;
    size_t which = next(found);
    uint32_t step = versions_.open[which];
    int32_t reader = reader_of(step);
    std::vector<int32_t> candidates{INITIAL};
    versions_.each_candidate(reader, step, [&](int32_t each) { candidates.push_back(each); });
    settled_[which] = 1;
    shown_.insert(reader);
    for (int32_t each : candidates) {
      now_.version[step] = each;
      if (!is_refuted()) return false;
      if (each != INITIAL) shown_.insert(versions_.writer[each]);
    }
    now_.version[step] = NOTHING_NEW;
    settled_[which] = 0;
    return true;
  }

  std::vector<int32_t> check_guess() {
    for (size_t i = 0; i < guess_.size(); i++)
      if (!settled_[i]) now_.version[versions_.open[i]] = guess_[i];
    std::vector<int32_t> found = check_(now_);
    for (size_t i = 0; i < guess_.size(); i++)
      if (!settled_[i]) now_.version[versions_.open[i]] = NOTHING_NEW;
    return found;
  }

  // Return an open read of the transactions that contradict a guess.
  size_t next(const std::vector<int32_t>& found) const {
    for (int32_t t : found) {
      size_t at = versions_.open.size();
      versions_.each_open(t, [&](uint32_t step) {
        if (!settled_[number(step)]) at = number(step);
      });
      if (at < versions_.open.size()) return at;
    }
    return std::find(settled_.begin(), settled_.end(), 0) - settled_.begin();
  }

  int32_t reader_of(uint32_t step) const {
    return static_cast<int32_t>(std::upper_bound(steps_.first.begin(), steps_.first.end(), step) -
                                steps_.first.begin() - 1);
  }
};

}  // namespace harness::transactions
