// Searches for a serializable or snapshot-isolated execution when the reads do not determine the
// version order.
//
// If R reads the version that W wrote, any other writer X of that key must come before W or after
// R. PolySI (Huang et al. 2023) and Cobra (Tan et al. 2020) pass all of these choices to a solver,
// and their number is quadratic. This search adds them lazily: it replays a guessed order, turns
// only the reads that the order contradicts into choices, solves, and repeats until no read is
// contradicted.
//
// Example: W writes x=1. X writes x=2 and y=2. R reads x=1 and y=2.
//
// 1. The known edges are W -> R and X -> R. Suppose that the first guess is W, X, R.
// 2. In the replay R would read x=2, so the search adds the choice "X -> W or R -> X".
// 3. R -> X closes a cycle with X -> R, so the solver takes X -> W.
// 4. The replay of X, W, R explains every read, so the history is serializable.
//
// A read that found nothing may have seen the initial state or any deletion of the key. A write
// that it did not see must therefore come after the read, or be followed by such a deletion before
// the read.
//
// For serializability each transaction is one node. For snapshot isolation it is two: the
// transaction takes its snapshot at its begin node, and may commit only if no other transaction has
// written the same keys in between. Under snapshot isolation, deleting a key that is absent from
// the snapshot does not count as a write.
#pragma once
#include <set>

#include "isolation/choice_solver.hpp"
#include "isolation/dependencies.hpp"
#include "isolation/serial.hpp"

namespace harness::transactions {

constexpr uint8_t BEGIN_TO_COMMIT = 128;  // the kind of the edge inside each transaction

// The exact search for a serializable or snapshot-isolated execution.
class ExecutionSearch {
 public:
  // `kinds`: the edges that an execution must respect. `snapshots`: check snapshot isolation
  // instead of serializability.
  ExecutionSearch(const Steps& steps, const Versions& versions, uint8_t kinds, bool snapshots,
                  bool timed)
      : steps_(steps),
        versions_(versions),
        snapshots_(snapshots),
        edges_(known_edges(kinds)),
        graph_(nodes_, edges_),
        order_(edges_, graph_, ANY_KIND, graph_.topological_order(ANY_KIND, initial_ranks(timed))),
        choices_(order_),
        replaced_by_(versions.writer.size() + steps.keys()) {
    if (snapshots && versions.has_deletions()) removed_.resize(versions.writer.size());
  }

  enum class Result : uint8_t { exists, impossible, undecided };

  // Runs the search, visiting at most about `work` graph nodes, micro-operations and solver
  // literals. If no execution exists, sets `counterexample` to the transactions that prove it.
  // `interrupt` is called periodically and may throw.
  Result find(int64_t work, std::vector<int32_t>& counterexample, const InterruptCheck& interrupt) {
    while (true) {
      interrupt();
      auto decided = choices_.solve(work - replay_work_, interrupt);
      if (decided == ChoiceSolver::Result::out_of_budget) return Result::undecided;
      if (decided == ChoiceSolver::Result::impossible) {
        counterexample = core_transactions();
        return Result::impossible;
      }
      size_t before = choices_.size();
      replay();
      if (choices_.size() == before) return Result::exists;
    }
  }

  // Returns the work done so far, in the unit of the budget of `find`.
  int64_t work() const { return replay_work_ + choices_.work(); }

  // Returns the number of transaction pairs that the solver was asked to order, and whose order is
  // not forced.
  size_t count_undecided_pairs() const {
    std::set<std::pair<int32_t, int32_t>> pairs;
    for (size_t choice = 0; choice < choices_.size(); choice++)
      if (!choices_.is_decided(choice)) {
        auto [reader, wrote, other] = involved_[choice];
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
  TopologicalOrder order_;
  ChoiceSolver choices_;
  int64_t replay_work_ = 0;  // the share of `work()` spent on replaying candidate orders
  // By version (see `version_slot`): the version that replaced it.
  std::vector<int32_t> replaced_by_;
  std::vector<int32_t> removed_;  // by deletion: the version that it deleted, or -1
  // By solver variable: the transactions that it orders, padded with -1.
  std::vector<std::array<int32_t, 3>> involved_;

  // Ranks the graph nodes for the first candidate order, following a greedy execution that explains
  // most reads. Auxiliary nodes, which are not transactions, get the lowest rank.
  std::vector<int32_t> initial_ranks(bool timed) const {
    std::vector<int32_t> found(nodes_, -1);
    SerialScheduler serial(steps_, versions_, timed, true);
    for (size_t i = 0; i < serial.order().size(); i++) {
      int32_t t = serial.order()[i];
      found[begin_node(t)] = found[commit_node(t)] = static_cast<int32_t>(i);
    }
    return found;
  }

  // The graph nodes at which `t` reads and writes. For serializability they are the same node.
  int32_t begin_node(int32_t t) const { return snapshots_ ? 2 * t : t; }
  int32_t commit_node(int32_t t) const { return snapshots_ ? 2 * t + 1 : t; }

  // Returns the dependency edges that hold in every execution, and sets `nodes_`.
  std::vector<Edge> known_edges(uint8_t kinds) {
    DependencyGraphBuilder found(steps_, versions_, kinds);
    nodes_ = found.nodes;
    if (!snapshots_) return found.edges;
    std::vector<Edge> edges = split_begin_commit(found.edges, steps_.size());
    nodes_ = 2 * found.nodes;
    return edges;
  }

 public:
  // Splits each transaction t into a begin node (2t) and a commit node (2t + 1). An rw edge runs
  // from begin to commit, and every other edge from commit to begin. The cycles that remain are
  // those without two adjacent rw edges, which snapshot isolation forbids.
  static std::vector<Edge> split_begin_commit(std::span<const Edge> edges, int32_t transactions) {
    std::vector<Edge> found;
    for (int32_t t = 0; t < transactions; t++) found.push_back({2 * t, 2 * t + 1, BEGIN_TO_COMMIT});
    for (auto [from, to, kinds] : edges) {
      bool leaves = from < transactions, arrives = to < transactions;
      if (kinds & RW) found.push_back({2 * from, 2 * to + arrives, RW});
      if (kinds & ~RW)
        found.push_back({2 * from + leaves, 2 * to, static_cast<uint8_t>(kinds & ~RW)});
    }
    return found;
  }

 private:
  // Returns an array index for a version: its id, or for INITIAL one extra index per key.
  int32_t version_slot(int32_t key, int32_t version) const {
    return version == INITIAL ? static_cast<int32_t>(versions_.writer.size()) + key : version;
  }
  // Returns the transaction that wrote a version, or -1 for an initial state. `slot` is the
  // version's index from `version_slot`.
  int32_t writer_of_slot(int32_t slot) const {
    return slot < static_cast<int32_t>(versions_.writer.size()) ? versions_.writer[slot] : -1;
  }

  // Executes the transactions in the current candidate order. For each read that would return a
  // different version than it did, adds an ordering constraint to the solver.
  void replay() {
    std::vector<int32_t> current(steps_.keys());
    for (int32_t key = 0; key < steps_.keys(); key++) current[key] = version_slot(key, INITIAL);
    std::vector<int32_t> order = order_.order();
    replay_work_ += static_cast<int64_t>(order.size() + steps_.what.size());
    for (int32_t node : order) {
      if (node >= (snapshots_ ? 2 : 1) * steps_.size()) continue;
      int32_t t = snapshots_ ? node / 2 : node;
      if (!versions_.took_effect[t]) continue;
      if (!snapshots_ || node % 2 == 0) replay_reads(t, current);
      if (!snapshots_ || node % 2 == 1) replay_writes(t, current);
    }
  }

  // Replays the reads of `t`, and adds an ordering constraint to the solver for each read that did
  // not see the current version. `current` holds each key's current version, as an index from
  // `version_slot`.
  void replay_reads(int32_t t, const std::vector<int32_t>& current) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if ((steps_.what[step] != Step::read && steps_.what[step] != Step::list) ||
          version == NOT_EXTERNAL)
        continue;
      int32_t seen = version_slot(key, version);
      if (current[key] != seen) forbid_intervening_write(t, seen, replaced_by_[seen]);
    }
    versions_.for_each_ambiguous_read(t, [&](uint32_t step) {
      int32_t now = current[steps_.key[step]];
      if (writer_of_slot(now) < 0 || versions_.may_have_read(step, now)) return;
      Disjunction options;
      add_unseen_write_options(options, t, step, writer_of_slot(now));
      add_disjunction(std::move(options));
    });
    if (!removed_.empty()) record_deleted_versions(t, current);
  }

  // Records, for each deletion by `t`, the version that it removes from its snapshot, or -1.
  void record_deleted_versions(int32_t t, const std::vector<int32_t>& current) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      if (steps_.what[step] != Step::write || steps_.value[step] != NIL) continue;
      int32_t now = current[steps_.key[step]];
      removed_[versions_.version[step]] =
          writer_of_slot(now) < 0 || versions_.is_deletion(now) ? -1 : now;
    }
  }

  // Alternative sets of ordering edges (options), of which at least one must hold.
  struct Disjunction {
    std::vector<Option> all;
    // By option: its transactions, padded with -1.
    std::vector<std::array<int32_t, 3>> transactions_by_option;
    size_t nearest = 0;  // the index of the option closest to the current order, to try first
    int32_t min_distance = std::numeric_limits<int32_t>::max();

    void add(Option option, std::array<int32_t, 3> transactions, int32_t distance) {
      if (distance < min_distance) nearest = all.size();
      min_distance = std::min(min_distance, distance);
      all.push_back(std::move(option));
      transactions_by_option.push_back(transactions);
    }
  };

  // Passes a disjunction to the solver.
  void add_disjunction(Disjunction options) {
    replay_work_ += static_cast<int64_t>(options.all.size());
    involved_.insert(involved_.end(), options.transactions_by_option.begin(),
                     options.transactions_by_option.end());
    choices_.require_one_of(std::move(options.all), options.nearest);
  }

  // Adds to `options` the ways in which a read that found no value can have missed the write of
  // `other`: that write came later, or a version that the read may have seen came in between.
  void add_unseen_write_options(Disjunction& options, int32_t reader, uint32_t step,
                                int32_t other) {
    int32_t now = order_.position(begin_node(reader)),
            position = order_.position(commit_node(other));
    options.add({{{begin_node(reader), commit_node(other)}}}, {reader, other, -1}, now - position);
    versions_.for_each_candidate(reader, step, [&](int32_t version) {
      int32_t candidate = writer_of_slot(version), at = order_.position(commit_node(candidate));
      if (candidate != other)
        options.add({{{commit_node(other), begin_node(candidate)},
                      {commit_node(candidate), begin_node(reader)}}},
                    {reader, candidate, other}, at > now ? at - now : position - at);
    });
  }

  // Returns whether a version is a deletion, which does not count as a write if the key was absent.
  bool may_be_noop_delete(int32_t version) const {
    return snapshots_ && writer_of_slot(version) >= 0 && versions_.is_deletion(version);
  }
  // If `version` is a deletion, adds to `options` the orderings in which it found the key absent,
  // and so wrote nothing.
  void add_noop_delete_options(Disjunction& options, int32_t version) {
    if (may_be_noop_delete(version))
      add_unseen_write_options(options, writer_of_slot(version), versions_.step_of(version),
                               writer_of_slot(removed_[version]));
  }

  // Requires that `next` was not written between the version `seen` and its reader.
  void forbid_intervening_write(int32_t reader, int32_t seen, int32_t next) {
    int32_t wrote = writer_of_slot(seen), other = writer_of_slot(next);
    if (other == reader || other == wrote) return;
    Option before, after{{{begin_node(reader), commit_node(other)}}};
    if (wrote < 0)
      // Nothing precedes the initial state.
      before.edges.push_back({begin_node(reader), begin_node(reader)});
    else
      before.edges.push_back({commit_node(other), begin_node(wrote)});
    if (snapshots_ && wrote >= 0) after.edges.push_back({commit_node(wrote), begin_node(other)});
    bool prefer_after =
        wrote < 0 || order_.position(begin_node(reader)) - order_.position(commit_node(other)) <=
                         order_.position(commit_node(other)) - order_.position(commit_node(wrote));
    if (may_be_noop_delete(next)) {
      Disjunction options;
      options.add(std::move(before), {reader, wrote, other}, prefer_after);
      options.add(std::move(after), {reader, wrote, other}, !prefer_after);
      add_noop_delete_options(options, next);
      return add_disjunction(std::move(options));
    }
    choices_.add(std::move(before), std::move(after), prefer_after);
    involved_.push_back({reader, wrote, other});
  }

  // Replays the writes of `t`. Under snapshot isolation, adds an ordering constraint to the solver
  // for each write that conflicts with a concurrent transaction.
  void replay_writes(int32_t t, std::vector<int32_t>& current) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t version = versions_.version[step], key = steps_.key[step];
      if ((steps_.what[step] != Step::write && steps_.what[step] != Step::append) ||
          !versions_.last[version] || (may_be_noop_delete(version) && removed_[version] < 0))
        continue;
      int32_t other = writer_of_slot(current[key]);
      if (snapshots_ && other >= 0 &&
          order_.position(commit_node(other)) > order_.position(begin_node(t)))
        forbid_concurrent_writes(t, version, current[key]);
      replaced_by_[current[key]] = version;
      current[key] = version;
    }
  }

  // Requires that two writers of the same key did not run concurrently (first committer wins).
  void forbid_concurrent_writes(int32_t t, int32_t version, int32_t before) {
    int32_t other = writer_of_slot(before);
    Option first{{{commit_node(other), begin_node(t)}}},
        second{{{commit_node(t), begin_node(other)}}};
    if (may_be_noop_delete(version) || may_be_noop_delete(before)) {
      Disjunction options;
      options.add(std::move(first), {t, other, -1}, 0);
      options.add(std::move(second), {t, other, -1}, 1);
      add_noop_delete_options(options, version);
      add_noop_delete_options(options, before);
      return add_disjunction(std::move(options));
    }
    choices_.add(std::move(first), std::move(second), false);
    involved_.push_back({t, other, -1});
  }

  // Returns the transactions in the solver's unsatisfiable core, in ascending order.
  std::vector<int32_t> core_transactions() const {
    ChoiceSolver::UnsatisfiableCore found = choices_.unsatisfiable_core();
    std::vector<int32_t> involved;
    int32_t nodes_per_transaction = snapshots_ ? 2 : 1;
    for (int32_t node : found.nodes)
      if (node < nodes_per_transaction * steps_.size())
        involved.push_back(node / nodes_per_transaction);
    for (int32_t choice : found.choices)
      for (int32_t t : involved_[choice])
        if (t >= 0) involved.push_back(t);
    std::sort(involved.begin(), involved.end());
    involved.erase(std::unique(involved.begin(), involved.end()), involved.end());
    return involved;
  }
};

}  // namespace harness::transactions
