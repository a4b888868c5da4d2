// Encodes columns of recorded values as input for the search.
//
// For registers, each row is encoded directly as the states that it requires and installs. For
// other models, rows that differ only in time and key count as one distinct operation, so the model
// is consulted once for all of them.
#pragma once
#include <optional>

#include "history.hpp"

namespace harness {

// The recorded function and value of each operation, as columns. `f` is the id of the function. A
// value that is a flat list of two or three elements has that length as its `shape`, and the ids of
// its elements in `a`, `b` and `c`. Any other value has shape 0, and its id in `a`.
struct ValueColumns {
  std::span<const int32_t> f, shape, a, b, c;
  std::span<const int64_t> ret;  // INT64_MAX for an unknown outcome
};

// The operations of a history (rows), grouped so that those that differ only in time and key share
// an id.
struct DistinctOps {
  std::vector<int32_t> distinct_op, first_row;  // the id of each row; the first row with each id
};

// Numbers the distinct operations. Rows that differ only in time and key get the same id.
inline DistinctOps number_distinct_ops(const ValueColumns& v) {
  size_t n = v.f.size(), size = 16;
  while (size < 2 * n) size *= 2;
  DistinctOps found;
  found.distinct_op.resize(n);
  std::vector<int32_t> table(size, -1);
  auto same = [&](size_t i, size_t j) {
    return v.f[i] == v.f[j] && v.shape[i] == v.shape[j] && v.a[i] == v.a[j] && v.b[i] == v.b[j] &&
           v.c[i] == v.c[j] && (v.ret[i] == INT64_MAX) == (v.ret[j] == INT64_MAX);
  };
  for (size_t i = 0; i < n; i++) {
    uint64_t hash = static_cast<uint64_t>(v.f[i]) << 3 ^ static_cast<uint64_t>(v.shape[i]) ^
                    static_cast<uint64_t>(v.ret[i] == INT64_MAX) << 2;
    for (int32_t part : {v.a[i], v.b[i], v.c[i]})
      hash = mix_bits(hash << 32 ^ hash >> 32 ^ static_cast<uint32_t>(part));
    for (size_t at = hash & (size - 1);; at = (at + 1) & (size - 1)) {
      int32_t other = table[at];
      if (other >= 0 && !same(i, static_cast<size_t>(other))) continue;
      if (other < 0) {
        table[at] = other = static_cast<int32_t>(i);
        found.distinct_op[i] = static_cast<int32_t>(found.first_row.size());
        found.first_row.push_back(other);
      } else {
        found.distinct_op[i] = found.distinct_op[static_cast<size_t>(other)];
      }
      break;
    }
  }
  return found;
}

// The register state that each operation requires, and the state after it, encoded as in `Op`.
struct RegisterTransitions {
  std::vector<int32_t> requires_, installs;  // by row
};

// What a function does to a register. The values must match harness/models/base.py.
enum RegisterRole : int32_t { READ, WRITE, CAS };

// Encodes register operations, whose states are the values themselves. Returns nullopt if a value
// has an unexpected shape.
//
// The value of a `cas` is (old, new), or (old, new, seen) if the value that it saw is known. `seen`
// equals `differed` if the only thing known is that the value was not `old`.
inline std::optional<RegisterTransitions> encode_register_ops(const ValueColumns& v,
                                                              std::span<const int32_t> roles,
                                                              int32_t differed) {
  size_t n = v.f.size();
  RegisterTransitions transitions;
  transitions.requires_.resize(n);
  transitions.installs.resize(n);
  for (size_t i = 0; i < n; i++) {
    int32_t role = roles[v.f[i]], shape = v.shape[i];
    if (role == CAS ? shape != 2 && shape != 3 : shape != 0) return {};
    bool known = v.ret[i] != INT64_MAX;
    int32_t& requires_ = transitions.requires_[i];
    int32_t& installs = transitions.installs[i];
    if (role == READ) {
      // A read of unknown outcome returned nothing to check.
      requires_ = known ? v.a[i] : ANY;
      installs = KEEP;
    } else if (role == WRITE) {
      requires_ = ANY;
      installs = v.a[i];
    } else if (!known || shape == 2 || v.c[i] == v.a[i]) {
      requires_ = v.a[i];
      installs = v.b[i];
    } else {
      // The compare-and-set saw another value and wrote nothing, so it counts as a read.
      requires_ = v.c[i] == differed ? all_states_except(v.a[i]) : v.c[i];
      installs = KEEP;
    }
  }
  return transitions;
}

}  // namespace harness
