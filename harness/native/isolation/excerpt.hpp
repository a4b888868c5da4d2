// Extracts a few transactions as a self-contained history, for use in counterexamples.
//
// Every value that is read needs a writer, so the excerpt also includes those writers, with their
// writes only. The full history contains everything in the excerpt, so a violation in the excerpt
// is also a violation in the full history.
#pragma once
#include <map>
#include <set>

#include "isolation/versions.hpp"

namespace harness::transactions {

// Selects the transactions of a counterexample, and the others that are needed to explain them.
class ExcerptBuilder {
 public:
  // `wanted`: the transactions to include with their reads.
  ExcerptBuilder(const Steps& steps, const Versions& versions, std::span<const int32_t> wanted)
      : steps_(steps), versions_(versions), wanted_(wanted.begin(), wanted.end()) {}

  // Returns `steps` without the implicit reads that record which keys a range query did not return.
  static Steps without_range_misses(const Steps& steps) {
    Steps found = steps;
    found.ranges.clear();
    found.what.clear();
    found.key.clear();
    found.value.clear();
    found.first = {0};
    for (int32_t t = 0; t < steps.size(); t++) {
      for (uint32_t step = steps.first[t]; step < steps.first[t + 1]; step++) {
        if (steps.is_range_miss(step)) continue;
        found.what.push_back(steps.what[step]);
        found.key.push_back(steps.key[step]);
        found.value.push_back(steps.value[step]);
      }
      found.end();
    }
    return found;
  }

  // Returns the other transactions that wrote what the wanted transactions read.
  std::vector<int32_t> writers_read_by() const {
    std::set<int32_t> found;
    std::map<int32_t, std::set<Token>> others;  // by key: values read that have no known writer
    auto visit = [&](int32_t t) {
      if (!wanted_.contains(t)) found.insert(t);
    };
    for (int32_t t : wanted_)
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        int32_t key = steps_.key[step];
        if (steps_.what[step] == Step::read && steps_.found_no_value(step))
          versions_.for_each_candidate(t, step,
                                       [&](int32_t version) { visit(versions_.writer[version]); });
        else if (steps_.what[step] == Step::read && versions_.version[step] >= 0)
          visit(versions_.writer[versions_.version[step]]);
        else if (steps_.what[step] == Step::read)
          others[key].insert(steps_.value[step]);
        else if (steps_.what[step] == Step::list && steps_.value[step] >= 0)
          for_each_appender(versions_.order[key], steps_.value[step], visit);
        else if (steps_.what[step] == Step::list)
          for (Token element : steps_.contents(step)) others[key].insert(element);
      }
    for (const auto& [key, values] : others)
      versions_.for_each_writer_of_values(key, values, visit);
    return {found.begin(), found.end()};
  }

  // Calls `visit` with the writer of each of the first `length` elements of a list.
  template <typename Visit>
  void for_each_appender(const std::vector<int32_t>& order, int64_t length, Visit visit) const {
    for (int64_t i = 0; i < length; i++)
      if (order[i] != NEVER_WRITTEN) visit(versions_.writer[order[i]]);
  }

  // Returns the wanted transactions, plus the longest reader of each list that two of them access.
  // Only that reader reveals the order of their appends.
  std::vector<int32_t> with_list_readers() const {
    // By list key: the one transaction that accesses the list, or -1 if several do.
    std::map<int32_t, int32_t> users;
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

  // Returns the excerpt as a history of its own, with transactions and keys renumbered from 0.
  Steps steps() const {
    std::vector<int32_t> all = writers_read_by();
    all.insert(all.end(), wanted_.begin(), wanted_.end());
    std::sort(all.begin(), all.end());
    Steps found;
    found.ranges = steps_.ranges;
    found.has_initial_value = steps_.has_initial_value;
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
          found.add_list_contents(
              key, steps_.contents(step),
              steps_.value[step] < 0 && steps_.lacks_own_appends[~steps_.value[step]]);
        found.appended[key] = steps_.appended[steps_.key[step]];
        if (steps_.statement.empty()) continue;
        bool follows = steps_.statement_begin(step) < step && wanted_.contains(t);
        auto added = static_cast<uint32_t>(found.what.size()) - 1;
        found.statement.push_back(follows ? found.statement.back() : added);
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
