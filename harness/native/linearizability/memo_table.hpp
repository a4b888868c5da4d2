// A memoization table for a function of two integers, as an open-addressing hash table.
#pragma once
#include <cstdint>
#include <vector>

#include "history.hpp"

namespace harness {

// Caches the results of a function of two non-negative 32-bit integers.
template <typename T>
class MemoTable {
 public:
  // Returns compute(a, b), which is called only the first time. Both arguments must be
  // non-negative.
  template <typename Compute>
  T get(int32_t a, int32_t b, const Compute& compute) {
    uint64_t key = static_cast<uint64_t>(a) << 32 | static_cast<uint32_t>(b);
    if (!table_.empty())
      if (const Slot& slot = table_[find_slot(key)]; slot.key == key) return slot.value;
    T value = compute(a, b);
    if (2 * size_ >= table_.size()) grow();
    table_[find_slot(key)] = {key, value};
    size_++;
    return value;
  }

  int64_t bytes() const { return static_cast<int64_t>(table_.capacity() * sizeof(Slot)); }

 private:
  static constexpr uint64_t FREE = UINT64_MAX;
  struct Slot {
    uint64_t key = FREE;
    T value{};
  };
  std::vector<Slot> table_;
  size_t size_ = 0;

  // Returns the index that holds `key`, or the free index at which it belongs.
  size_t find_slot(uint64_t key) const {
    size_t at = mix_bits(key) & (table_.size() - 1);
    while (table_[at].key != key && table_[at].key != FREE) at = (at + 1) & (table_.size() - 1);
    return at;
  }

  void grow() {
    std::vector<Slot> old(table_.empty() ? 64 : 2 * table_.size());
    old.swap(table_);
    for (const Slot& slot : old)
      if (slot.key != FREE) table_[find_slot(slot.key)] = slot;
  }
};

}  // namespace harness
