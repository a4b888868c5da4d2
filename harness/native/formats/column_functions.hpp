// Loops over columns of 64-bit integers for `harness.history.table`; `_core.pyi` describes them.
// NumPy has equivalents, but importing it would slow down every short run.
#pragma once
#include <nanobind/nanobind.h>

#include <algorithm>
#include <numeric>
#include <stdexcept>
#include <utility>
#include <vector>

namespace harness::column_functions {

namespace nb = nanobind;

// A view of a Python buffer of integers, with checked indices.
class Integers {
 public:
  explicit Integers(nb::handle owner) {
    if (PyObject_GetBuffer(owner.ptr(), &view_, PyBUF_SIMPLE)) nb::raise_python_error();
  }
  Integers(const Integers&) = delete;
  ~Integers() { PyBuffer_Release(&view_); }
  size_t size() const { return view_.len / sizeof(int64_t); }
  const int64_t* begin() const { return static_cast<const int64_t*>(view_.buf); }
  const int64_t* end() const { return begin() + size(); }
  int64_t operator[](size_t at) const {
    if (at >= size()) throw std::out_of_range("the column has no such row");
    return begin()[at];
  }

 private:
  Py_buffer view_;
};

// Returns a new column, as a memoryview, and points `items` at its uninitialized items.
inline nb::object allocate(size_t size, int64_t*& items) {
  nb::object bytes = nb::steal(PyBytes_FromStringAndSize(nullptr, size * sizeof(int64_t)));
  nb::object view = nb::steal(bytes.is_valid() ? PyMemoryView_FromObject(bytes.ptr()) : nullptr);
  if (!view.is_valid()) nb::raise_python_error();
  items = reinterpret_cast<int64_t*>(PyBytes_AsString(bytes.ptr()));
  return view.attr("cast")("q");
}

// Returns the column of `item(0)`, `item(1)` and so on.
template <typename Item>
nb::object generate(size_t size, Item item) {
  int64_t* items;
  nb::object column = allocate(size, items);
  for (size_t i = 0; i < size; i++) items[i] = item(i);
  return column;
}

inline nb::object to_column(std::vector<int64_t> items) {
  return generate(items.size(), [&](size_t i) { return items[i]; });
}

inline nb::object row_numbers(size_t count) {
  return generate(count, [](size_t i) { return i; });
}

inline nb::object take(nb::handle column, nb::handle rows) {
  Integers items(column), at(rows);
  return generate(at.size(), [&](size_t i) { return items[at[i]]; });
}

inline nb::object subtract(nb::handle column, nb::handle other) {
  Integers a(column), b(other);
  return generate(a.size(), [&](size_t i) { return static_cast<uint64_t>(a[i]) - b[i]; });
}

inline nb::object running_max(nb::handle column) {
  Integers items(column);
  int64_t largest = INT64_MIN;
  return generate(items.size(), [&](size_t i) { return largest = std::max(largest, items[i]); });
}

inline nb::object running_max_in_groups(nb::handle column, nb::handle groups, size_t count) {
  Integers items(column), group_of(groups);
  std::vector<int64_t> largest(count, INT64_MIN);
  return generate(items.size(), [&](size_t i) {
    int64_t& own = largest.at(group_of[i]);
    return own = std::max(own, items[i]);
  });
}

// A radix sort, because latencies are in random order, but differ only in their low bytes.
inline nb::object sort(nb::handle column) {
  Integers items(column);
  int64_t* sorted;
  nb::object found = allocate(items.size(), sorted);
  int64_t* end = std::copy(items.begin(), items.end(), sorted);
  if (std::is_sorted(sorted, end)) return found;
  auto [low, high] = std::minmax_element(items.begin(), items.end());
  uint64_t base = *low, range = *high - base;
  std::vector<int64_t> before;
  for (int shift = 0; shift < 64 && range >> shift; shift += 8) {
    auto digit = [&](int64_t item) { return (item - base) >> shift & 255; };
    size_t next[257] = {};
    before.assign(sorted, end);
    for (int64_t item : before) next[digit(item) + 1]++;
    std::partial_sum(next, next + 257, next);
    for (int64_t item : before) sorted[next[digit(item)]++] = item;
  }
  return found;
}

inline nb::object sort_rows(nb::handle column, nb::handle rows) {
  Integers items(column), at(rows);
  auto less = [&](int64_t a, int64_t b) { return items[a] < items[b]; };
  if (std::is_sorted(at.begin(), at.end(), less)) return nb::borrow(rows);
  int64_t* sorted;
  nb::object found = allocate(at.size(), sorted);
  int64_t* end = std::copy(at.begin(), at.end(), sorted);
  // Operations complete almost in the order of their invocation, which suits an insertion sort.
  // The budget of moves keeps other inputs from taking quadratic time.
  int64_t budget = 16 * at.size();
  for (int64_t* next = sorted; next != end && budget >= 0; next++) {
    int64_t row = *next, item = items[row], *to = next;
    for (; to != sorted && item < items[to[-1]]; to--) *to = to[-1];
    *to = row;
    budget -= next - to;
  }
  if (budget < 0) std::stable_sort(sorted, end, less);
  return found;
}

inline nb::object rows_between(nb::handle column, nb::handle rows, int64_t low, int64_t high) {
  Integers items(column), at(rows);
  auto matches = [&](int64_t row) { return low <= items[row] && items[row] <= high; };
  int64_t* kept;
  nb::object found = allocate(std::count_if(at.begin(), at.end(), matches), kept);
  std::copy_if(at.begin(), at.end(), kept, matches);
  return found;
}

inline nb::object first_rows(nb::handle column, nb::handle rows) {
  Integers ids(column);
  std::vector<char> seen(2 * ids.size());  // an operation uses up at most two ids
  std::vector<int64_t> first;
  for (int64_t row : Integers(rows))
    if (!std::exchange(seen.at(ids[row]), true)) first.push_back(row);
  return to_column(std::move(first));
}

inline nb::object split_rows(nb::handle column, nb::handle rows, nb::handle groups, size_t count) {
  Integers ids(column), at(rows), group_of(groups);
  std::vector<size_t> sizes(count);
  for (int64_t row : at) sizes.at(group_of[ids[row]])++;
  std::vector<int64_t*> next(count);
  nb::list found;
  for (size_t i = 0; i < count; i++) found.append(allocate(sizes[i], next[i]));
  for (int64_t row : at) *next[group_of[ids[row]]]++ = row;
  return found;
}

inline void bind(nb::module_& m) {
  using namespace nb::literals;
  m.def("row_numbers", &row_numbers, "count"_a);
  m.def("take", &take, "column"_a, "rows"_a);
  m.def("subtract", &subtract, "column"_a, "other"_a);
  m.def("running_max", &running_max, "column"_a);
  m.def("running_max_in_groups", &running_max_in_groups, "column"_a, "groups"_a, "count"_a);
  m.def("sort", &sort, "column"_a);
  m.def("sort_rows", &sort_rows, "column"_a, "rows"_a);
  m.def("rows_between", &rows_between, "column"_a, "rows"_a, "low"_a, "high"_a);
  m.def("first_rows", &first_rows, "column"_a, "rows"_a);
  m.def("split_rows", &split_rows, "column"_a, "rows"_a, "groups"_a, "count"_a);
}

}  // namespace harness::column_functions
