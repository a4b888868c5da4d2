// The versions that each ambiguous read may still have seen, as saturation discards the others.
//
// A discard holds only for one isolation level, so these lists are kept apart from `Versions`.
#pragma once
#include "isolation/versions.hpp"

namespace harness::transactions {

// The remaining candidates of the ambiguous reads, and the reason for each discard.
class Candidates {
 public:
  // A version that a read cannot have seen. Either `overwriter` replaced it before the read, or
  // `overwriter` is -1 and the read precedes the version's writer.
  struct Discard {
    int32_t version, overwriter, round;
  };
  // The candidates of one read. `remaining` may include INITIAL, and is empty until it is listed.
  struct List {
    std::vector<int32_t> remaining;
    std::vector<Discard> discarded;

    // Returns the version that the read saw, if it is known and is not INITIAL. Otherwise -1.
    int32_t only_version() const { return remaining.size() == 1 ? remaining[0] : -1; }
  };

  explicit Candidates(const Versions& versions)
      : versions_(versions), lists_(versions.ambiguous_reads.size()) {}

  // Returns the list of the ambiguous read `step`.
  const List& of(uint32_t step) const { return lists_[versions_.ambiguous_read_index(step)]; }

  // Returns the list of the ambiguous read `step` of `t`, and fills it on first use. It stays empty
  // once the lists are too large, because their total size is quadratic for a flag.
  List& list(int32_t t, uint32_t step) {
    List& found = lists_[versions_.ambiguous_read_index(step)];
    if (!found.remaining.empty() || listed_ > MAX_LISTED) return found;
    versions_.for_each_candidate(t, step, [&](int32_t each) { found.remaining.push_back(each); });
    if (versions_.may_have_read(step, INITIAL)) found.remaining.push_back(INITIAL);
    listed_ += found.remaining.size();
    return found;
  }

 private:
  static constexpr size_t MAX_LISTED = 4 << 20;

  const Versions& versions_;
  std::vector<List> lists_;  // by index in `Versions::ambiguous_reads`
  size_t listed_ = 0;
};

}  // namespace harness::transactions
