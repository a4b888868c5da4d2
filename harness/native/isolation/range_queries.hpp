// Range queries (predicate reads) over keys and values.
//
// A query is expanded into a read for each row that it returned, and a read that found nothing for
// each other written key in its range. It therefore costs as much as a scan.
#pragma once
#include <map>

#include "isolation/steps.hpp"

namespace harness::transactions {

// A range query and its result.
struct RangeQuery {
  TokenRange keys, values;
  std::vector<std::pair<Token, Token>> rows;  // the (key, value) pairs that the query returned

  bool rows_match_query() const {
    return std::all_of(rows.begin(), rows.end(), [&](const auto& row) {
      return keys.contains(row.first) && values.contains(row.second);
    });
  }
};

// Collects range queries, and expands them into reads once all written keys are known.
class RangeQueryExpander {
 public:
  bool empty() const { return range_queries_.empty(); }

  // Adds a range query after the steps that the current transaction has so far.
  void add(const Steps& steps, TokenIds& keys, Token group, const RangeQuery& select) {
    range_queries_.push_back(
        {steps.size() - 1, steps.what.size(), group, select.keys, select.values, {}});
    for (auto [key, value] : select.rows)
      range_queries_.back().rows.emplace(keys.id_of(group, key), value);
    if (range_queries_.back().rows.size() < select.rows.size())
      throw MalformedHistory({steps.size() - 1});
  }

  // Expands the range queries into reads, at their positions among the steps.
  void expand_into_reads(Steps& steps, const TokenIds& keys) {
    collect_written_keys(steps, keys);
    std::vector<uint32_t> first = std::exchange(steps.first, {0});
    std::vector<Step> what = std::exchange(steps.what, {});
    std::vector<int32_t> key = std::exchange(steps.key, {});
    std::vector<int64_t> value = std::exchange(steps.value, {});
    auto next = range_queries_.begin();
    for (int32_t t = 0; t < steps.size(); t++) {
      for (size_t at = first[t];; at++) {
        for (; next != range_queries_.end() && next->transaction == t && next->at == at; ++next) {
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
  // A range query that has not been expanded yet. `rows` maps key ids to the values returned.
  struct PendingRangeQuery {
    int32_t transaction;
    size_t at;  // the index of the step that follows the query
    Token group;
    TokenRange keys, values;
    std::map<int32_t, Token> rows;
  };
  // A key that some transaction writes, with its dense id in `number`.
  struct WrittenKey {
    Token group, token;
    int32_t number;
    auto operator<=>(const WrittenKey&) const = default;
  };

  std::vector<PendingRangeQuery> range_queries_;
  std::vector<WrittenKey> written_;
  // By value range: the marker that stands for "no value in this range"; see RANGE_MISS.
  std::map<std::pair<Token, Token>, Token> missed_;

  // Fills `written_` with the written keys, sorted so that a key range is contiguous.
  void collect_written_keys(const Steps& steps, const TokenIds& keys) {
    std::vector<uint8_t> is_written(steps.keys());
    for (size_t i = 0; i < steps.what.size(); i++)
      is_written[steps.key[i]] |= steps.what[i] == Step::write;
    keys.for_each([&](Token group, Token token, int32_t number) {
      if (number < steps.keys() && is_written[number]) written_.push_back({group, token, number});
    });
    std::sort(written_.begin(), written_.end());
  }

  // Adds a read for each returned row, and a read that found nothing for every other written key in
  // the range.
  void add_reads(Steps& steps, const PendingRangeQuery& select) {
    for (auto [key, value] : select.rows) steps.add(Step::read, key, value);
    Token missed = miss_token(steps, select.values);
    auto at = std::lower_bound(written_.begin(), written_.end(),
                               WrittenKey{select.group, select.keys.low, -1});
    for (; at != written_.end() && at->group == select.group; ++at) {
      if (select.keys.high != NIL && at->token > select.keys.high) break;
      if (select.keys.contains(at->token) && !select.rows.contains(at->number))
        steps.add(Step::read, at->number, missed);
    }
  }

  // Returns the marker that a read gets as its value if it found no value within `range`; see
  // RANGE_MISS.
  Token miss_token(Steps& steps, const TokenRange& range) {
    auto [at, is_new] = missed_.emplace(std::pair(range.low, range.high),
                                        RANGE_MISS + static_cast<Token>(steps.ranges.size()));
    if (is_new) steps.ranges.push_back(range);
    return at->second;
  }
};

}  // namespace harness::transactions
