// Helpers for arrays that have an item for each operation of a history.
#pragma once
#include <sys/mman.h>

#include <algorithm>
#include <cstdint>
#include <vector>

namespace harness {

// Asks for huge pages for untouched memory that will be filled. Linux otherwise takes a page fault
// for every 4 KB, which costs more than most passes over the array.
inline void prefer_huge_pages([[maybe_unused]] void* memory, [[maybe_unused]] size_t bytes) {
#ifdef MADV_HUGEPAGE
  constexpr uintptr_t HUGE_PAGE = 1 << 21;
  auto address = reinterpret_cast<uintptr_t>(memory);
  uintptr_t begin = (address + HUGE_PAGE - 1) & -HUGE_PAGE, end = (address + bytes) & -HUGE_PAGE;
  if (begin < end) madvise(reinterpret_cast<void*>(begin), end - begin, MADV_HUGEPAGE);
#endif
}

// Like `items.reserve(size)`, with huge pages.
template <typename T>
void reserve_large(std::vector<T>& items, size_t size) {
  if (size <= items.capacity()) return;
  items.reserve(size);
  prefer_huge_pages(items.data(), size * sizeof(T));
}

// Like `items.assign(size, item)`, with huge pages.
template <typename T>
void assign_large(std::vector<T>& items, size_t size, const std::type_identity_t<T>& item = {}) {
  items.clear();
  reserve_large(items, size);
  items.assign(size, item);
}

// A stable merge sort that merges only the overlap of two halves. It takes O(n log d) if no item is
// more than d positions from its place. Histories are sorted except among concurrent operations.
template <typename T, typename Less>
void sort_nearly_sorted(T* begin, T* end, const Less& less, std::vector<T>& scratch) {
  constexpr ptrdiff_t MAX_INSERTION_SORT = 32;
  if (end - begin <= MAX_INSERTION_SORT) {
    for (T* next = begin; next < end; next++) {
      if (next == begin || !less(*next, next[-1])) continue;
      T item = *next, *at = next;
      do *at = at[-1];
      while (--at > begin && less(item, at[-1]));
      *at = item;
    }
    return;
  }
  T* right = begin + (end - begin) / 2;
  sort_nearly_sorted(begin, right, less, scratch);
  sort_nearly_sorted(right, end, less, scratch);
  T* out = right;
  while (out > begin && less(*right, out[-1])) out--;
  scratch.assign(out, right);
  for (const T& left : scratch) {
    while (right < end && less(*right, left)) *out++ = *right++;
    *out++ = left;
  }
}

template <typename T, typename Less>
void sort_nearly_sorted(std::vector<T>& items, const Less& less) {
  std::vector<T> scratch;
  sort_nearly_sorted(items.data(), items.data() + items.size(), less, scratch);
}

}  // namespace harness
