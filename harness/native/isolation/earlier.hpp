// Which transactions have to be earlier than those that others read from, where all keys are
// registers, or lists that nobody read.
//
// If a transaction reads a version, every other one of its key that is visible to it is earlier. Of
// those that its session wrote the last one suffices, as the others precede it. So there are about
// as many pairs as reads, and no order has to be guessed to find them (AWDIT, Moldrup &
// Pavlogiannis 2025).
#pragma once
#include "isolation/versions.hpp"

namespace harness::transactions {

class Earlier {
 public:
  // `atomic`: a transaction sees all that it reads from, and what its session wrote before. Else it
  // sees only what it has read from until then.
  Earlier(const Steps& steps, const Versions& versions, bool atomic)
      : steps_(steps), versions_(versions), atomic_(atomic) {}

  // Call `visit(from, to, reader)` for each writer that has to precede another one, or INITIAL,
  // because of what a transaction reads.
  template <typename Visit>
  void each(Visit visit) {
    seen_.assign(steps_.keys(), {});
    wrote_.assign(atomic_ ? steps_.keys() : 0, -1);
    for (int32_t t : by_session()) {
      if (!versions_.took_effect[t]) continue;
      if (atomic_) follow_session(t, visit);
      find_sources(t);
      uint32_t step = steps_.first[t + 1];
      for (auto [first, writer] : sources_) {
        for (uint32_t until = atomic_ ? steps_.first[t] : steps_.end_of(first); step > until;)
          see(t, --step, visit);
        follow_source(t, step, writer, visit);
      }
    }
  }

 private:
  struct Seen {
    int32_t reader = -1, version = INITIAL;
  };

  const Steps& steps_;
  const Versions& versions_;
  bool atomic_;
  std::vector<Seen> seen_;      // by key: the last transaction that read it, and what it saw
  std::vector<int32_t> wrote_;  // by key: the last one that did, of a session
  // Whom a transaction reads from, and the first step that does. The last ones come first.
  std::vector<std::pair<uint32_t, int32_t>> sources_;

  std::vector<int32_t> by_session() const {
    std::vector<uint32_t> next;
    for (int32_t session : steps_.session) {
      if (session + 2 > static_cast<int32_t>(next.size())) next.resize(session + 2);
      next[session + 1]++;
    }
    for (size_t i = 1; i < next.size(); i++) next[i] += next[i - 1];
    std::vector<int32_t> found(steps_.size());
    for (int32_t t = 0; t < steps_.size(); t++) found[next[steps_.session[t]]++] = t;
    return found;
  }

  bool writes(uint32_t step) const {
    return steps_.what[step] == Step::write || steps_.what[step] == Step::append;
  }

  bool reads(uint32_t step) const {
    return !writes(step) && versions_.version[step] != NOTHING_NEW;
  }

  int32_t writer(int32_t version) const {
    return version == INITIAL ? INITIAL : versions_.writer[version];
  }

  // Go back to a read. What it saw is earlier than what a later one did, if that differs.
  template <typename Visit>
  void see(int32_t t, uint32_t step, Visit visit) {
    if (!reads(step)) return;
    int32_t version = versions_.version[step];
    Seen& its = seen_[steps_.key[step]];
    if (its.reader == t && version != INITIAL && writer(its.version) != writer(version))
      visit(writer(version), writer(its.version), t);
    its = {t, version};
  }

  template <typename Visit>
  void follow_session(int32_t t, Visit visit) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t before = wrote_[steps_.key[step]];
      if (!reads(step) || before < 0 || steps_.session[before] != steps_.session[t]) continue;
      if (int32_t its = writer(versions_.version[step]); its != before) visit(before, its, t);
    }
    if (!steps_.has_ended(t)) return;
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (writes(step)) wrote_[steps_.key[step]] = t;
  }

  void find_sources(int32_t t) {
    sources_.clear();
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (reads(step) && versions_.version[step] != INITIAL)
        sources_.push_back({step, versions_.writer[versions_.version[step]]});
    if (sources_.size() < 2) return;
    auto by_writer = [](auto one, auto two) {
      return std::pair(one.second, one.first) < std::pair(two.second, two.first);
    };
    std::sort(sources_.begin(), sources_.end(), by_writer);
    auto same = [](auto one, auto two) { return one.second == two.second; };
    sources_.erase(std::unique(sources_.begin(), sources_.end(), same), sources_.end());
    std::sort(sources_.begin(), sources_.end(), std::greater<>());
  }

  // Where a transaction has read from another one, it sees all that this one wrote in its steps
  // from `first` on. The shorter of them is gone through.
  template <typename Visit>
  void follow_source(int32_t t, uint32_t first, int32_t source, Visit visit) const {
    auto compare = [&](int32_t version) {
      if (int32_t its = writer(version); its != source) visit(source, its, t);
    };
    uint32_t begin = steps_.first[source], end = steps_.first[source + 1];
    if (end - begin <= steps_.first[t + 1] - first) {
      for (uint32_t step = begin; step < end; step++)
        if (const Seen& its = seen_[steps_.key[step]]; writes(step) && its.reader == t)
          compare(its.version);
    } else {
      for (uint32_t step = first; step < steps_.first[t + 1]; step++) {
        if (!reads(step)) continue;
        auto writers = versions_.writers(steps_.key[step]);
        if (std::binary_search(writers.begin(), writers.end(), source))
          compare(versions_.version[step]);
      }
    }
  }
};

}  // namespace harness::transactions
