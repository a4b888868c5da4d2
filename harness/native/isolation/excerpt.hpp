// A few transactions of a history, as a history of their own.
//
// What they read must have been written: so those that wrote it are there, too, but only with their
// writes. Whatever contradicts a level in an excerpt contradicts it in the whole, as the whole has
// all that the excerpt has.
#pragma once
#include <map>
#include <set>

#include "isolation/versions.hpp"

namespace harness::transactions {

class Excerpt {
 public:
  // `wanted`: the transactions that are there with what they read.
  Excerpt(const Steps& steps, const Versions& versions, std::span<const int32_t> wanted)
      : steps_(steps), versions_(versions), wanted_(wanted.begin(), wanted.end()) {}

  // Return steps without those that found nothing in a range.
  static Steps items(const Steps& steps) {
    Steps found = steps;
    found.ranges.clear();
    found.what.clear();
    found.key.clear();
    found.value.clear();
    found.first = {0};
    for (int32_t t = 0; t < steps.size(); t++) {
      for (uint32_t step = steps.first[t]; step < steps.first[t + 1]; step++) {
        if (steps.is_outside(step)) continue;
        found.what.push_back(steps.what[step]);
        found.key.push_back(steps.key[step]);
        found.value.push_back(steps.value[step]);
      }
      found.end();
    }
    return found;
  }

  // Return the other transactions that wrote what these read.
  std::vector<int32_t> sources() const {
    std::set<int32_t> found;
    std::map<int32_t, std::set<Token>> others;  // by key: what was read, and has no known writer
    auto visit = [&](int32_t t) {
      if (!wanted_.contains(t)) found.insert(t);
    };
    for (int32_t t : wanted_)
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        int32_t key = steps_.key[step];
        if (steps_.what[step] == Step::read && steps_.is_missing(step))
          versions_.each_candidate(t, step,
                                   [&](int32_t version) { visit(versions_.writer[version]); });
        else if (steps_.what[step] == Step::read && versions_.version[step] >= 0)
          visit(versions_.writer[versions_.version[step]]);
        else if (steps_.what[step] == Step::read)
          others[key].insert(steps_.value[step]);
        else if (steps_.what[step] == Step::list && steps_.value[step] >= 0)
          see(versions_.order[key], steps_.value[step], visit);
        else if (steps_.what[step] == Step::list)
          for (Token element : steps_.contents(step)) others[key].insert(element);
      }
    for (const auto& [key, values] : others) versions_.each_writer(key, values, visit);
    return {found.begin(), found.end()};
  }

  template <typename Visit>
  void see(const std::vector<int32_t>& order, int64_t length, Visit visit) const {
    for (int64_t i = 0; i < length; i++)
      if (order[i] != NOBODY) visit(versions_.writer[order[i]]);
  }

  // Transactions show the order of a list that two of them use only together with who read it.
  std::vector<int32_t> with_readers() const {
    std::map<int32_t, int32_t> users;  // by list: the last transaction that uses it, -1 for several
    for (int32_t t : wanted_)
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
        if (int32_t key = steps_.key[step]; steps_.appended[key]) {
          auto [at, is_new] = users.emplace(key, t);
          if (!is_new && at->second != t) at->second = -1;
        }
    std::set<int32_t> found = wanted_;
    for (auto [key, user] : users)
      if (user < 0 && steps_.longest[key].reader >= 0) found.insert(steps_.longest[key].reader);
    return {found.begin(), found.end()};
  }

  Steps steps() const {
    std::vector<int32_t> all = sources();
    all.insert(all.end(), wanted_.begin(), wanted_.end());
    std::sort(all.begin(), all.end());
    Steps found;
    found.ranges = steps_.ranges;
    std::map<int32_t, int32_t> keys;
    for (int32_t t : all) {
      found.begin(steps_.session[t], steps_.began[t], steps_.ended[t], steps_.outcome[t]);
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        Step what = steps_.what[step];
        if (!wanted_.contains(t) && (what == Step::read || what == Step::list)) continue;
        int32_t key = keys.emplace(steps_.key[step], keys.size()).first->second;
        if (what != Step::list)
          found.add(what, key, steps_.value[step]);
        else
          found.add_contents(key, steps_.contents(step),
                             steps_.value[step] < 0 && steps_.lacks_own[~steps_.value[step]]);
        found.appended[key] = steps_.appended[steps_.key[step]];
        if (steps_.statement.empty()) continue;
        bool follows = steps_.begin_of(step) < step && wanted_.contains(t);
        auto made = static_cast<uint32_t>(found.what.size()) - 1;
        found.statement.push_back(follows ? found.statement.back() : made);
      }
      found.end();
    }
    return found;
  }

 private:
  const Steps& steps_;
  const Versions& versions_;
  std::set<int32_t> wanted_;
};

}  // namespace harness::transactions
