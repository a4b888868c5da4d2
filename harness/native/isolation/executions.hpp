// Looks for an execution of transactions whose versions no read orders.
//
// A read excludes that another transaction wrote between the version that it saw and itself: that
// one wrote either before both or after both. PolySI (Huang et al. 2023) and Cobra (Tan et al.
// 2020) give a solver all such choices, whose number is quadratic. Here an execution is guessed
// first, and only the reads that it contradicts become choices, until it explains all of them.
//
// A read that found nothing may have seen the initial state, or any version that removed the key.
// So what it did not see was written after it, or one of these came between.
//
// Serializable executions have one moment for each transaction. For snapshot isolation there are
// two: it begins with what is committed, and commits unless another one has written the same keys
// between. There a transaction that removes a key, but found nothing, has not written it.
#pragma once
#include <set>

#include "isolation/choices.hpp"
#include "isolation/dependencies.hpp"
#include "isolation/serial.hpp"

namespace harness::transactions {

constexpr uint8_t ALWAYS = 128;  // edges from the beginning of each to its commit

class Executions {
 public:
  // `kinds`: of the edges that an execution respects. `snapshots`: for snapshot isolation.
  Executions(const Steps& steps, const Versions& versions, uint8_t kinds, bool snapshots,
             bool timed)
      : steps_(steps),
        versions_(versions),
        snapshots_(snapshots),
        edges_(known(kinds)),
        graph_(nodes_, edges_),
        order_(edges_, graph_, ANY_KIND, graph_.sorted(ANY_KIND, ranks(timed))),
        choices_(order_),
        after_(versions.writer.size() + steps.keys()) {
    if (snapshots && versions.has_removals()) removed_.resize(versions.writer.size());
  }

  enum class Found : uint8_t { exists, impossible, undecided };

  // `contradiction`: set to transactions that have no execution. `interrupt`: called now and then;
  // it may throw.
  Found find(int64_t work, std::vector<int32_t>& contradiction, const Interrupt& interrupt) {
    while (true) {
      interrupt();
      auto decided = choices_.decide(work - executed_, interrupt);
      if (decided == Choices::Found::spent) return Found::undecided;
      if (decided == Choices::Found::impossible) {
        contradiction = core();
        return Found::impossible;
      }
      size_t before = choices_.size();
      execute();
      if (choices_.size() == before) return Found::exists;
    }
  }

  int64_t work() const { return executed_ + choices_.work(); }  // as `find` takes it

  // How many pairs of transactions may still have either order, of those that were asked about.
  size_t undecided() const {
    std::set<std::pair<int32_t, int32_t>> pairs;
    for (size_t choice = 0; choice < choices_.size(); choice++)
      if (!choices_.is_decided(choice)) {
        auto [reader, wrote, other] = about_[choice];
        int32_t one = other < 0 ? reader : other;
        pairs.insert({std::min(one, wrote), std::max(one, wrote)});
      }
    return pairs.size();
  }

 private:
  const Steps& steps_;
  const Versions& versions_;
  bool snapshots_;
  int32_t nodes_ = 0;
  std::vector<Edge> edges_;
  Digraph graph_;
  Topological order_;
  Choices choices_;
  int64_t executed_ = 0;                       // nodes, steps and options, each time
  std::vector<int32_t> after_;                 // by version: the one that replaced it
  std::vector<int32_t> removed_;               // by version that removes a key: what was there
  std::vector<std::array<int32_t, 3>> about_;  // by choice: the transactions, -1 for none

  // Where to look first: near an execution that explains most reads. Points come at once.
  std::vector<int32_t> ranks(bool timed) const {
    std::vector<int32_t> found(nodes_, -1);
    Serial serial(steps_, versions_, timed, true);
    for (size_t i = 0; i < serial.order().size(); i++) {
      int32_t t = serial.order()[i];
      found[begin(t)] = found[commit(t)] = static_cast<int32_t>(i);
    }
    return found;
  }

  int32_t begin(int32_t t) const { return snapshots_ ? 2 * t : t; }
  int32_t commit(int32_t t) const { return snapshots_ ? 2 * t + 1 : t; }

  std::vector<Edge> known(uint8_t kinds) {
    Dependencies found(steps_, versions_, kinds);
    nodes_ = found.nodes;
    if (!snapshots_) return found.edges;
    std::vector<Edge> edges = split(found.edges, steps_.size());
    nodes_ = 2 * found.nodes;
    return edges;
  }

 public:
  // The same order between the moments at which transactions begin (2 t) and commit (2 t + 1): one
  // that precedes another by an rw edge begins before that one commits, any other commits before
  // that one begins. So it has the cycles without adjacent rw edges.
  static std::vector<Edge> split(std::span<const Edge> edges, int32_t transactions) {
    std::vector<Edge> found;
    for (int32_t t = 0; t < transactions; t++) found.push_back({2 * t, 2 * t + 1, ALWAYS});
    for (auto [from, to, kinds] : edges) {
      bool leaves = from < transactions, arrives = to < transactions;
      if (kinds & RW) found.push_back({2 * from, 2 * to + arrives, RW});
      if (kinds & ~RW)
        found.push_back({2 * from + leaves, 2 * to, static_cast<uint8_t>(kinds & ~RW)});
    }
    return found;
  }

 private:
  int32_t slot(int32_t key, int32_t version) const {
    return version == INITIAL ? static_cast<int32_t>(versions_.writer.size()) + key : version;
  }
  int32_t writer(int32_t slot) const {
    return slot < static_cast<int32_t>(versions_.writer.size()) ? versions_.writer[slot] : -1;
  }

  // Execute the transactions in the present order, and add a choice for each read that it
  // contradicts.
  void execute() {
    std::vector<int32_t> current(steps_.keys());
    for (int32_t key = 0; key < steps_.keys(); key++) current[key] = slot(key, INITIAL);
    std::vector<int32_t> order = order_.order();
    executed_ += static_cast<int64_t>(order.size() + steps_.what.size());
    for (int32_t node : order) {
      if (node >= (snapshots_ ? 2 : 1) * steps_.size()) continue;
      int32_t t = snapshots_ ? node / 2 : node;
      if (!versions_.took_effect[t]) continue;
      if (!snapshots_ || node % 2 == 0) read(t, current);
      if (!snapshots_ || node % 2 == 1) write(t, current);
    }
  }

  void read(int32_t t, const std::vector<int32_t>& current) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if ((steps_.what[step] != Step::read && steps_.what[step] != Step::list) ||
          version == NOTHING_NEW)
        continue;
      int32_t seen = slot(key, version);
      if (current[key] != seen) exclude(t, seen, after_[seen]);
    }
    versions_.each_open(t, [&](uint32_t step) {
      int32_t now = current[steps_.key[step]];
      if (writer(now) < 0 || versions_.may_have_read(step, now)) return;
      Options options;
      pass_over(options, t, step, writer(now));
      require(std::move(options));
    });
    if (!removed_.empty()) look_for_removed(t, current);
  }

  void look_for_removed(int32_t t, const std::vector<int32_t>& current) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      if (steps_.what[step] != Step::write || steps_.value[step] != NIL) continue;
      int32_t now = current[steps_.key[step]];
      removed_[versions_.version[step]] = writer(now) < 0 || versions_.is_removal(now) ? -1 : now;
    }
  }

  // Several options, and the transactions that each is about.
  struct Options {
    std::vector<Option> all;
    std::vector<std::array<int32_t, 3>> about;
    size_t nearest = 0;  // to the present order
    int32_t least = std::numeric_limits<int32_t>::max();

    void add(Option option, std::array<int32_t, 3> its, int32_t distance) {
      if (distance < least) nearest = all.size();
      least = std::min(least, distance);
      all.push_back(std::move(option));
      about.push_back(its);
    }
  };

  void require(Options options) {
    executed_ += static_cast<int64_t>(options.all.size());
    about_.insert(about_.end(), options.about.begin(), options.about.end());
    choices_.require(std::move(options.all), options.nearest);
  }

  // A step, which may have read any of several versions, did not read what `other` wrote: that came
  // later, or one of these came between.
  void pass_over(Options& options, int32_t reader, uint32_t step, int32_t other) {
    int32_t now = order_.place(begin(reader)), place = order_.place(commit(other));
    options.add({{{begin(reader), commit(other)}}}, {reader, other, -1}, now - place);
    versions_.each_candidate(reader, step, [&](int32_t version) {
      int32_t its = writer(version), at = order_.place(commit(its));
      if (its != other)
        options.add({{{commit(other), begin(its)}, {commit(its), begin(reader)}}},
                    {reader, its, other}, at > now ? at - now : place - at);
    });
  }

  // Whether a version removes a key, and would not be there if there had been nothing to remove.
  bool is_doubtful(int32_t version) const {
    return snapshots_ && writer(version) >= 0 && versions_.is_removal(version);
  }
  void doubt(Options& options, int32_t version) {
    if (is_doubtful(version))
      pass_over(options, writer(version), versions_.step_of(version), writer(removed_[version]));
  }

  // `next` was not written between a version and a transaction that read it.
  void exclude(int32_t reader, int32_t seen, int32_t next) {
    int32_t wrote = writer(seen), other = writer(next);
    if (other == reader || other == wrote) return;
    Option before, after{{{begin(reader), commit(other)}}};
    if (wrote < 0)
      before.edges.push_back({begin(reader), begin(reader)});  // nothing precedes the initial state
    else
      before.edges.push_back({commit(other), begin(wrote)});
    if (snapshots_ && wrote >= 0) after.edges.push_back({commit(wrote), begin(other)});
    bool late = wrote < 0 || order_.place(begin(reader)) - order_.place(commit(other)) <=
                                 order_.place(commit(other)) - order_.place(commit(wrote));
    if (is_doubtful(next)) {
      Options options;
      options.add(std::move(before), {reader, wrote, other}, late);
      options.add(std::move(after), {reader, wrote, other}, !late);
      doubt(options, next);
      return require(std::move(options));
    }
    choices_.add(std::move(before), std::move(after), late);
    about_.push_back({reader, wrote, other});
  }

  void write(int32_t t, std::vector<int32_t>& current) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if ((steps_.what[step] != Step::write && steps_.what[step] != Step::append) ||
          !versions_.last[version] || (is_doubtful(version) && removed_[version] < 0))
        continue;
      int32_t other = writer(current[key]);
      if (snapshots_ && other >= 0 && order_.place(commit(other)) > order_.place(begin(t)))
        separate(t, version, current[key]);
      after_[current[key]] = version;
      current[key] = version;
    }
  }

  // Two transactions that wrote the same key did not run at the same time.
  void separate(int32_t t, int32_t version, int32_t before) {
    int32_t other = writer(before);
    Option first{{{commit(other), begin(t)}}}, second{{{commit(t), begin(other)}}};
    if (is_doubtful(version) || is_doubtful(before)) {
      Options options;
      options.add(std::move(first), {t, other, -1}, 0);
      options.add(std::move(second), {t, other, -1}, 1);
      doubt(options, version);
      doubt(options, before);
      return require(std::move(options));
    }
    choices_.add(std::move(first), std::move(second), false);
    about_.push_back({t, other, -1});
  }

  std::vector<int32_t> core() const {
    Choices::Core found = choices_.core();
    std::vector<int32_t> its;
    int32_t moments = snapshots_ ? 2 : 1;
    for (int32_t node : found.nodes)
      if (node < moments * steps_.size()) its.push_back(node / moments);
    for (int32_t choice : found.choices)
      for (int32_t t : about_[choice])
        if (t >= 0) its.push_back(t);
    std::sort(its.begin(), its.end());
    its.erase(std::unique(its.begin(), its.end()), its.end());
    return its;
  }
};

}  // namespace harness::transactions
