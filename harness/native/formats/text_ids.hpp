// Assigns dense ids to texts.
#pragma once
#include <cstdint>
#include <string_view>
#include <vector>

#include "formats/text_buffer.hpp"
#include "large_arrays.hpp"

namespace harness {

// A hash table with open addressing, which copies the texts into one buffer. A history may have
// millions of distinct values, for which `std::unordered_map` needs several times the memory.
class TextIds {
 public:
  size_t size() const { return ends_.size() - 1; }

  // The view is valid until the next call of `id_of`.
  std::string_view text(size_t id) const {
    return {texts_.text().data() + ends_[id], ends_[id + 1] - ends_[id]};
  }

  // Starts to load the slot that `id_of` will need, which is rarely cached in a large table.
  void prefetch(std::string_view wanted) const {
    __builtin_prefetch(&slots_[words::hash_text(wanted) & (slots_.size() - 1)]);
  }

  // Returns the id of a text. A new text gets the id `size()`.
  uint32_t id_of(std::string_view wanted) {
    if (2 * size() >= slots_.size()) grow();
    auto hash = static_cast<uint32_t>(words::hash_text(wanted));
    size_t at = hash & (slots_.size() - 1);
    for (; slots_[at].id != EMPTY; at = (at + 1) & (slots_.size() - 1))
      if (slots_[at].hash == hash && words::equal(text(slots_[at].id), wanted))
        return slots_[at].id;
    slots_[at] = {hash, static_cast<uint32_t>(size())};
    texts_.add(wanted);
    ends_.push_back(texts_.size());
    return slots_[at].id;
  }

 private:
  static constexpr uint32_t EMPTY = UINT32_MAX;
  struct Slot {
    uint32_t hash = 0, id = EMPTY;
  };
  std::vector<Slot> slots_ = std::vector<Slot>(16);  // the size is a power of two
  std::vector<size_t> ends_{0};
  TextBuffer texts_;

  void grow() {
    std::vector<Slot> larger;
    assign_large(larger, 2 * slots_.size(), Slot{0, EMPTY});
    for (Slot slot : slots_) {
      if (slot.id == EMPTY) continue;
      size_t at = slot.hash & (larger.size() - 1);
      while (larger[at].id != EMPTY) at = (at + 1) & (larger.size() - 1);
      larger[at] = slot;
    }
    slots_.swap(larger);
  }
};

}  // namespace harness
