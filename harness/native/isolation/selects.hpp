// Reads by ranges of keys and values, which say of every key that it was there or not.
//
// Each becomes a read for each row that it found, and one that found nothing for each other key
// that it asked about. So it costs as much as a scan.
#pragma once
#include <map>

#include "isolation/steps.hpp"

namespace harness::transactions {

struct Select {
  Range keys, values;
  std::vector<std::pair<Token, Token>> rows;  // key and value

  bool has_found_what_it_asked_for() const {
    return std::all_of(rows.begin(), rows.end(), [&](const auto& row) {
      return keys.has(row.first) && values.has(row.second);
    });
  }
};

class Selects {
 public:
  bool empty() const { return all_.empty(); }

  // Add one to the transaction that was begun last, behind its steps.
  void add(const Steps& steps, Numbers& keys, Token group, const Select& its) {
    all_.push_back({steps.size() - 1, steps.what.size(), group, its.keys, its.values, {}});
    for (auto [key, value] : its.rows) all_.back().rows.emplace(keys.of(group, key), value);
    if (all_.back().rows.size() < its.rows.size()) throw Malformed({steps.size() - 1});
  }

  // Put what was read into its place among the steps.
  void resolve(Steps& steps, const Numbers& keys) {
    sort_written(steps, keys);
    std::vector<uint32_t> first = std::exchange(steps.first, {0});
    std::vector<Step> what = std::exchange(steps.what, {});
    std::vector<int32_t> key = std::exchange(steps.key, {});
    std::vector<int64_t> value = std::exchange(steps.value, {});
    auto next = all_.begin();
    for (int32_t t = 0; t < steps.size(); t++) {
      for (size_t at = first[t];; at++) {
        for (; next != all_.end() && next->transaction == t && next->at == at; ++next) {
          auto begin = static_cast<uint32_t>(steps.what.size());
          add_reads(steps, *next);
          steps.statement.resize(steps.what.size(), begin);
        }
        if (at == first[t + 1]) break;
        steps.statement.push_back(static_cast<uint32_t>(steps.what.size()));
        steps.what.push_back(what[at]);
        steps.key.push_back(key[at]);
        steps.value.push_back(value[at]);
      }
      steps.end();
    }
  }

 private:
  struct Placed {
    int32_t transaction;
    size_t at;  // the step before which it stands
    Token group;
    Range keys, values;
    std::map<int32_t, Token> rows;
  };
  struct Key {
    Token group, token;
    int32_t number;
    auto operator<=>(const Key&) const = default;
  };

  std::vector<Placed> all_;
  std::vector<Key> written_;
  std::map<std::pair<Token, Token>, Token> missed_;  // by range: the value that stands for it

  void sort_written(const Steps& steps, const Numbers& keys) {
    std::vector<uint8_t> is_written(steps.keys());
    for (size_t i = 0; i < steps.what.size(); i++)
      is_written[steps.key[i]] |= steps.what[i] == Step::write;
    keys.each([&](Token group, Token token, int32_t number) {
      if (number < steps.keys() && is_written[number]) written_.push_back({group, token, number});
    });
    std::sort(written_.begin(), written_.end());
  }

  void add_reads(Steps& steps, const Placed& its) {
    for (auto [key, value] : its.rows) steps.add(Step::read, key, value);
    Token missed = missed_in(steps, its.values);
    auto at = std::lower_bound(written_.begin(), written_.end(), Key{its.group, its.keys.low, -1});
    for (; at != written_.end() && at->group == its.group; ++at) {
      if (its.keys.high != NIL && at->token > its.keys.high) break;
      if (its.keys.has(at->token) && !its.rows.contains(at->number))
        steps.add(Step::read, at->number, missed);
    }
  }

  Token missed_in(Steps& steps, const Range& range) {
    auto [at, is_new] = missed_.emplace(std::pair(range.low, range.high),
                                        MISSED + static_cast<Token>(steps.ranges.size()));
    if (is_new) steps.ranges.push_back(range);
    return at->second;
  }
};

}  // namespace harness::transactions
