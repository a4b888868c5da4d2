// Groups rows by key with a stable counting sort, which runs in parallel on large inputs.
#pragma once
#include <memory>

#include "history.hpp"
#include "large_arrays.hpp"
#include "linearizability/threads.hpp"

namespace harness {

// One item for each selected row of a history, stored contiguously by key and in row order.
template <typename Item>
class RowsByKey {
 public:
  std::vector<int32_t> begin;  // by key: its first index in `row` and `items`, plus an end sentinel
  std::span<int32_t> row;      // by index: the input row of the item
  std::span<Item> items;

  // `key` is empty if there is a single key. `wanted(row)` selects the rows to include, and
  // `make(row)` builds the item for a row.
  template <typename Wanted, typename Make>
  RowsByKey(std::span<const int32_t> key, int32_t keys, size_t n, int threads, Wanted wanted,
            Make make)
      : begin(keys + 1, 0) {
    auto parts = static_cast<size_t>(
        std::clamp<int64_t>(static_cast<int64_t>(n / ROWS_PER_THREAD), 1, threads));
    // By thread and key: first the number of rows, then the index at which the next row goes.
    std::vector<std::vector<int32_t>> next(parts, std::vector<int32_t>(keys, 0));
    auto for_each_row = [&](size_t part, auto action) {
      for (size_t i = n * part / parts; i < n * (part + 1) / parts; i++)
        if (wanted(i)) action(i, next[part][key.empty() ? 0 : key[i]]);
    };
    run_parts_in_parallel(
        parts, [&](size_t part) { for_each_row(part, [](size_t, int32_t& count) { count++; }); });
    int32_t at = 0;
    for (int32_t k = 0; k < keys; k++) {
      begin[k] = at;
      for (auto& part_counts : next) at += std::exchange(part_counts[k], at);
    }
    begin[keys] = at;
    rows_ = std::make_unique_for_overwrite<int32_t[]>(at);
    items_ = std::make_unique_for_overwrite<Item[]>(at);
    row = {rows_.get(), static_cast<size_t>(at)};
    items = {items_.get(), static_cast<size_t>(at)};
    prefer_huge_pages(row.data(), row.size_bytes());
    prefer_huge_pages(items.data(), items.size_bytes());
    run_parts_in_parallel(parts, [&](size_t part) {
      for_each_row(part, [&](size_t i, int32_t& index) {
        row[index] = static_cast<int32_t>(i);
        items[index++] = make(i);
      });
    });
  }

 private:
  static constexpr size_t ROWS_PER_THREAD = 200'000;  // fewer rows do not justify a thread

  std::unique_ptr<int32_t[]> rows_;
  std::unique_ptr<Item[]> items_;

  // Calls `action(i)` for each i below `parts`, each in its own thread, and waits for all of them.
  static void run_parts_in_parallel(size_t parts, const std::function<void(size_t)>& action) {
    ThreadGroup others;
    for (size_t part = 1; part < parts; part++) others.start([&, part] { action(part); });
    action(0);
  }
};

}  // namespace harness
