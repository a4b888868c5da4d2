// Who wrote what each transaction read, and what no order of transactions explains.
//
// Each value is written once to a key, so that a read tells its writer. Steps are sorted by key in
// linear time first: the values of one key fit into the cache, which those of all keys do not.
//
// Who finds nothing may have seen the initial state, or any version that removed the key.
// Anomalies by Adya 1999; Kingsbury & Alvaro 2020 (Elle).
#pragma once
#include <array>
#include <map>
#include <optional>
#include <set>

#include "isolation/steps.hpp"

namespace harness::transactions {

constexpr int32_t INITIAL = -1;      // the version before all writes
constexpr int32_t NOBODY = -2;       // a version that was never written
constexpr int32_t NOTHING_NEW = -3;  // of steps: they say nothing about other transactions
constexpr int32_t SEVERAL = -4;      // any of several versions, see `open`
constexpr int32_t UNSEEN = std::numeric_limits<int32_t>::max();

enum class Anomaly : uint8_t {
  thin_air,
  duplicate_elements,
  cyclic_versions,
  aborted_read,
  intermediate_read,
  incompatible_order,
  future_read,
  internal,
  non_repeatable_read,
  lost_update,
  count
};

class Versions {
 public:
  // by step: the version that it read from another transaction, or wrote; or NOTHING_NEW
  std::vector<int32_t> version;
  // by version; those of a key follow each other from `first` on
  std::vector<uint32_t> first;
  std::vector<int32_t> writer;  // the transaction
  std::vector<uint8_t> last;    // whether its writer did not write the key again
  std::vector<int32_t> place;   // in `order`, UNSEEN where nobody read it
  // by key: the longest list that was read, with what was aborted or never written
  std::vector<std::vector<int32_t>> order;
  // by transaction: aborted ones did not; those of unknown outcome if somebody saw their writes
  std::vector<uint8_t> took_effect;
  // The steps that may have read any of several versions, in their order. For each, `version` is
  // NOTHING_NEW.
  std::vector<uint32_t> open;
  // The transactions that show the first anomaly of each kind; none if there is none.
  std::array<std::vector<int32_t>, static_cast<size_t>(Anomaly::count)> anomalies;

  explicit Versions(const Steps& steps) : steps_(steps) {
    sort_by_key();
    version.assign(steps.what.size(), NOTHING_NEW);
    reserve();
    first.push_back(0);
    order.resize(steps.keys());
    faults_.resize(steps.keys());
    for (Outcome outcome : steps.outcome) took_effect.push_back(outcome == Outcome::committed);
    for (int32_t key = 0; key < steps.keys(); key++) resolve(key);
    by_key_ = std::vector<uint32_t>();  // `= {}` would keep the memory
    transaction_ = std::vector<int32_t>();
    slots_ = std::vector<int32_t>();
    overwriter_.assign(writer.size(), -1);
    first_overwriter_.assign(steps.keys(), -1);
    read_.assign(steps.keys(), -1);
    wrote_.assign(steps.keys(), -1);
    for (int32_t t = 0; t < steps.size(); t++)
      if (steps.outcome[t] == Outcome::committed) check(t);
    read_ = std::vector<int64_t>();
    wrote_ = std::vector<int64_t>();
  }

  // The first transaction that had read a version, INITIAL included, before it wrote the next one.
  int32_t overwriter(int32_t key, int32_t of) const {
    return of == INITIAL ? first_overwriter_[key] : overwriter_[of];
  }

  bool has_removals() const {
    return std::any_of(wrote_it_.begin(), wrote_it_.end(),
                       [&](uint32_t step) { return steps_.value[step] == NIL; });
  }
  bool is_removal(int32_t which) const { return steps_.value[wrote_it_[which]] == NIL; }
  uint32_t step_of(int32_t which) const { return wrote_it_[which]; }

  // Call `visit` with each step of a transaction that read a known version of another one, or
  // INITIAL; with none if it took no effect.
  template <typename Visit>
  void each_read(int32_t t, Visit visit) const {
    if (!took_effect[t]) return;
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (!writes(step) && version[step] != NOTHING_NEW) visit(step);
  }

  // The same for the steps that wrote or appended.
  template <typename Visit>
  void each_write(int32_t t, Visit visit) const {
    if (!took_effect[t]) return;
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++)
      if (writes(step)) visit(step);
  }

  // Call `visit` with each step of a transaction that may have read any of several versions.
  template <typename Visit>
  void each_open(int32_t t, Visit visit) const {
    if (open.empty()) return;
    for (auto at = std::lower_bound(open.begin(), open.end(), steps_.first[t]);
         at != open.end() && *at < steps_.first[t + 1]; ++at)
      visit(*at);
  }

  // Whether such a step may have read a version, INITIAL included.
  bool may_have_read(uint32_t step, int32_t which) const {
    return which == INITIAL || steps_.may_miss(step, steps_.value[wrote_it_[which]]);
  }

  // Call `visit` with each version, but INITIAL, that such a step of a transaction may have read.
  // Of a step that removes the key: those that removed it, too.
  template <typename Visit>
  void each_candidate(int32_t t, uint32_t step, Visit visit) const {
    int32_t key = steps_.key[step];
    for (uint32_t each = first[key]; each < first[key + 1]; each++)
      if (last[each] && writer[each] != t && took_effect[writer[each]] &&
          may_have_read(step, static_cast<int32_t>(each)))
        visit(static_cast<int32_t>(each));
  }

  // Call `visit` with each transaction that wrote one of some values to a key, or tried to.
  template <typename Visit>
  void each_writer(int32_t key, const std::set<Token>& values, Visit visit) const {
    for (uint32_t each = first[key]; each < first[key + 1]; each++)
      if (values.contains(steps_.value[wrote_it_[each]])) visit(writer[each]);
  }

  std::span<const int32_t> writers(int32_t key) const {
    return {writer.data() + first[key], first[key + 1] - first[key]};
  }

  // Return the last version of a key that a transaction wrote, or -1.
  int32_t wrote(int32_t t, int32_t key) const {
    auto its = writers(key);
    auto at = std::upper_bound(its.begin(), its.end(), t);
    if (at == its.begin() || *(at - 1) != t) return -1;
    return static_cast<int32_t>(first[key] + (at - its.begin()) - 1);
  }

 private:
  // Places in a list: of the first element that nobody wrote, or that is there twice; of the first
  // one that was aborted.
  struct Faults {
    int32_t untrue = UNSEEN, aborted = UNSEEN;
  };

  const Steps& steps_;
  std::vector<uint32_t> by_key_, first_by_key_;  // steps
  std::vector<int32_t> transaction_;             // by step
  std::vector<Faults> faults_;                   // by key, of `order`
  std::vector<int32_t> overwriter_, first_overwriter_;
  // What one key has been, and its versions of unknown outcome.
  struct Life {
    bool is_removed = false, has_others = false;  // others: values that are no numbers
    Token least = NIL, most = NIL;
    std::vector<int32_t> unsure;
  };
  std::optional<Life> life_;           // of the key that is looked at, once somebody asks
  std::vector<int32_t> slots_;         // versions of one key, by a hash of their values
  std::vector<uint32_t> wrote_it_;     // the step of each version
  std::vector<int64_t> read_, wrote_;  // by key: the last step of a transaction that did

  void note(Anomaly anomaly, std::vector<int32_t> transactions) {
    auto& known = anomalies[static_cast<size_t>(anomaly)];
    if (known.empty()) known = std::move(transactions);
  }

  // Columns that grow are copied to new pages again and again. Pages that are not used cost
  // nothing.
  void reserve() {
    size_t most = steps_.what.size();
    for (auto* column : {&writer, &place}) column->reserve(most);
    wrote_it_.reserve(most);
    last.reserve(most);
    took_effect.reserve(steps_.size());
  }

  void sort_by_key() {
    first_by_key_.assign(steps_.keys() + 1, 0);
    for (int32_t key : steps_.key) first_by_key_[key + 1]++;
    for (int32_t key = 0; key < steps_.keys(); key++) first_by_key_[key + 1] += first_by_key_[key];
    std::vector<uint32_t> next(first_by_key_.begin(), first_by_key_.end() - 1);
    by_key_.resize(steps_.what.size());
    transaction_.resize(steps_.what.size());
    for (int32_t t = 0; t < steps_.size(); t++)
      for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
        by_key_[next[steps_.key[step]]++] = step;
        transaction_[step] = t;
      }
  }

  std::span<const uint32_t> steps_of(int32_t key) const {
    return {by_key_.data() + first_by_key_[key], first_by_key_[key + 1] - first_by_key_[key]};
  }

  bool writes(uint32_t step) const {
    return steps_.what[step] == Step::write || steps_.what[step] == Step::append;
  }

  // --- the values of one key

  size_t slot(Token value) const {
    size_t mask = slots_.size() - 1, at = mix(static_cast<uint64_t>(value)) & mask;
    while (slots_[at] >= 0 && steps_.value[wrote_it_[slots_[at]]] != value) at = (at + 1) & mask;
    return at;
  }

  // Return the version with a value that was read: so its writer took effect.
  int32_t source(Token value) {
    int32_t found = value == NOTHING ? -1 : slots_[slot(value)];
    if (found < 0) return NOBODY;
    if (steps_.outcome[writer[found]] == Outcome::unknown) took_effect[writer[found]] = 1;
    return found;
  }

  void resolve(int32_t key) {
    auto its = steps_of(key);
    size_t count =
        std::count_if(its.begin(), its.end(), [&](uint32_t step) { return writes(step); });
    size_t capacity = 4;
    while (capacity < 2 * count) capacity *= 2;
    slots_.assign(capacity, -1);
    for (uint32_t step : its)
      if (writes(step)) add_write(key, step);
    first.push_back(static_cast<uint32_t>(writer.size()));
    life_.reset();
    for (uint32_t step : its)
      if (steps_.what[step] == Step::read) version[step] = read_register(key, step);
    if (!steps_.appended[key]) return;
    for (Token element : steps_.longest[key].elements) order[key].push_back(source(element));
    faults_[key] = faults(order[key]);
    place_appends(key);
    for (uint32_t step : its)
      if (steps_.what[step] == Step::list && steps_.value[step] < 0) check_odd(key, step);
  }

  void add_write(int32_t key, uint32_t step) {
    int32_t t = transaction_[step];
    if (steps_.appended[key] && steps_.what[step] == Step::write)
      throw Malformed({appender(key), t});
    auto made = static_cast<int32_t>(writer.size());
    if (steps_.value[step] != NIL) index(t, steps_.value[step], made);
    if (made > static_cast<int32_t>(first[key]) && writer.back() == t) last.back() = 0;
    writer.push_back(t);
    last.push_back(1);
    place.push_back(UNSEEN);
    wrote_it_.push_back(step);
    version[step] = made;
  }

  void index(int32_t t, Token value, int32_t made) {
    bool aborted = steps_.outcome[t] == Outcome::aborted;
    size_t at = slot(value);
    if (slots_[at] >= 0 && !aborted) {  // aborted transactions may have tried the same value
      int32_t other = writer[slots_[at]];
      if (steps_.outcome[other] != Outcome::aborted) throw Malformed({other, t});
    }
    if (slots_[at] < 0 || !aborted) slots_[at] = made;
  }

  Life life(int32_t key) const {
    Life found;
    for (uint32_t each = first[key]; each < first[key + 1]; each++) {
      Outcome outcome = steps_.outcome[writer[each]];
      if (!last[each] || outcome == Outcome::aborted) continue;
      if (outcome == Outcome::unknown) found.unsure.push_back(static_cast<int32_t>(each));
      Token value = steps_.value[wrote_it_[each]];
      found.is_removed |= value == NIL;
      found.has_others |= value % 2 != 0 || value == EMPTY;
      if (value == NIL) continue;
      found.least = found.least == NIL ? value : std::min(found.least, value);
      found.most = std::max(found.most, value);
    }
    return found;
  }

  // Return the version that a step may have read which found nothing. Those of unknown outcome take
  // part: nobody read anything else of them, so that they may come last.
  int32_t read_nothing(uint32_t step) {
    if (!life_) life_ = life(steps_.key[step]);
    Range range = steps_.is_outside(step) ? steps_.ranges[steps_.value[step] - MISSED] : Range();
    bool is_inside = range.is_open() || life_->least == NIL ||
                     (!life_->has_others && range.has(life_->least) && range.has(life_->most));
    if (!life_->is_removed && is_inside) return INITIAL;
    std::erase_if(life_->unsure, [&](int32_t each) {
      if (may_have_read(step, each)) took_effect[writer[each]] = 1;
      return took_effect[writer[each]];
    });
    return SEVERAL;
  }

  int32_t appender(int32_t key) const {
    for (uint32_t step : steps_of(key))
      if (steps_.what[step] == Step::append) return transaction_[step];
    return 0;
  }

  int32_t read_register(int32_t key, uint32_t step) {
    Token value = steps_.value[step];
    bool none = value == NIL || value == NOTHING;
    if (steps_.appended[key] && !none) throw Malformed({transaction_[step], appender(key)});
    if (steps_.appended[key]) return INITIAL;
    if (steps_.is_missing(step)) return read_nothing(step);
    return source(value);
  }

  // --- lists

  Faults faults(std::span<const int32_t> seen) const {
    Faults found;
    std::vector<std::pair<int32_t, int32_t>> places;
    for (size_t i = 0; i < seen.size(); i++) places.push_back({seen[i], static_cast<int32_t>(i)});
    std::sort(places.begin(), places.end());
    for (size_t i = 0; i < places.size(); i++) {
      auto [version, its] = places[i];
      if (version == NOBODY || (i > 0 && places[i - 1].first == version))
        found.untrue = std::min(found.untrue, its);
      else if (steps_.outcome[writer[version]] == Outcome::aborted)
        found.aborted = std::min(found.aborted, its);
    }
    return found;
  }

  // Return whether the first elements of a list that was read are what others appended.
  bool are_true(int32_t reader, std::span<const int32_t> seen, const Faults& its, int64_t length) {
    if (its.untrue < length)
      note(seen[its.untrue] == NOBODY ? Anomaly::thin_air : Anomaly::duplicate_elements, {reader});
    if (its.aborted < length) note(Anomaly::aborted_read, {reader, writer[seen[its.aborted]]});
    return std::min(its.untrue, its.aborted) >= length;
  }

  void place_appends(int32_t key) {
    for (size_t i = order[key].size(); i-- > 0;)
      if (order[key][i] != NOBODY) place[order[key][i]] = static_cast<int32_t>(i);
    for (uint32_t each = first[key]; each + 1 < first[key + 1]; each++)
      if (writer[each] == writer[each + 1] && place[each] > place[each + 1])
        note(Anomaly::cyclic_versions, {writer[each], steps_.longest[key].reader});
  }

  // Note what is wrong with a list that does not agree with the longest one.
  void check_odd(int32_t key, uint32_t step) {
    size_t at = ~steps_.value[step];
    int32_t reader = transaction_[step];
    std::vector<Token> elements = steps_.odd[at].elements;
    std::sort(elements.begin(), elements.end());
    if (std::adjacent_find(elements.begin(), elements.end()) != elements.end())
      return note(Anomaly::duplicate_elements, {reader});
    std::vector<int32_t> seen;
    for (Token element : steps_.odd[at].elements) seen.push_back(source(element));
    if (steps_.lacks_own[at]) return note(Anomaly::internal, {reader});
    are_true(reader, seen, faults(seen), static_cast<int64_t>(seen.size()));
    note(Anomaly::incompatible_order, {reader, steps_.longest[key].reader});
    if (seen.size() <= order[key].size()) return;
    std::map<int32_t, int32_t> latest;  // by writer: this is the longest list that was read
    for (int32_t each : seen)
      if (each != NOBODY && std::exchange(latest[writer[each]], each) > each)
        note(Anomaly::cyclic_versions, {writer[each], reader});
  }

  // --- one transaction after the other

  void check(int32_t t) {
    for (uint32_t step = steps_.first[t]; step < steps_.first[t + 1]; step++) {
      int32_t key = steps_.key[step];
      bool had_read = read_[key] >= steps_.first[t], had_written = wrote_[key] >= steps_.first[t];
      if (writes(step)) {
        wrote_[key] = step;
        if (had_read) overwrite(t, key, read_[key], version[step]);
        continue;
      }
      bool of_list = steps_.appended[key];
      if (had_written && (!of_list || steps_.what[step] == Step::read)) {  // nil is no list
        if (!is_own(step, steps_.value[wrote_[key]])) note(Anomaly::internal, {t});
        version[step] = NOTHING_NEW;
        continue;
      }
      bool knows_more = had_read && is_vague(read_[key]);
      if (had_read && !knows_more && !is_vague(step) && !same(step, read_[key]))
        note(Anomaly::non_repeatable_read, {t});
      if (!had_read || knows_more) read_[key] = step;
      if (version[step] == SEVERAL) {
        open.push_back(step);
        version[step] = NOTHING_NEW;
        continue;
      }
      version[step] = of_list ? read_list(t, key, step) : read_other(t, version[step]);
      if (had_written && !had_read) overwrite(t, key, step, NOTHING_NEW);
    }
  }

  // Whether a step read what its transaction had written before.
  bool is_own(uint32_t step, Token own) const {
    return steps_.is_outside(step) ? steps_.may_miss(step, own) : steps_.value[step] == own;
  }

  // Whether a step found nothing in a range, though the key may have had another value.
  bool is_vague(int64_t step) const {
    return steps_.is_outside(static_cast<uint32_t>(step)) && version[step] != INITIAL;
  }

  // Whether two steps read the same; what lacks the reader's own appends is wrong for another
  // reason.
  bool same(int64_t step, int64_t other) const {
    int64_t one = length_or_value(step), two = length_or_value(other);
    if (one == two || !steps_.appended[steps_.key[step]]) return one == two;
    if ((one < 0 && steps_.lacks_own[~one]) || (two < 0 && steps_.lacks_own[~two])) return true;
    return one < 0 && two < 0 && steps_.odd[~one].elements == steps_.odd[~two].elements;
  }

  int64_t length_or_value(int64_t step) const {
    bool is_empty = steps_.what[step] == Step::read && steps_.appended[steps_.key[step]];
    if (steps_.is_outside(static_cast<uint32_t>(step))) return NIL;
    return is_empty ? 0 : steps_.value[step];
  }

  int32_t read_list(int32_t t, int32_t key, uint32_t step) {
    int64_t length = length_or_value(step);
    if (length < 0) return NOTHING_NEW;  // `check_odd` has told
    if (length == 0) return INITIAL;
    if (!are_true(t, order[key], faults_[key], length)) return NOTHING_NEW;
    return read_other(t, order[key][length - 1]);
  }

  // Return the version that was read if another transaction wrote it.
  int32_t read_other(int32_t t, int32_t found) {
    if (found == INITIAL) return INITIAL;
    if (found == NOBODY) {
      note(Anomaly::thin_air, {t});
    } else if (writer[found] == t) {
      note(Anomaly::future_read, {t});
    } else if (steps_.outcome[writer[found]] == Outcome::aborted) {
      note(Anomaly::aborted_read, {t, writer[found]});
    } else {
      if (!last[found]) note(Anomaly::intermediate_read, {t, writer[found]});
      return found;
    }
    return NOTHING_NEW;
  }

  // A transaction has read a version of a key and wrote another one. `made`: that, if it wrote it
  // after the read.
  void overwrite(int32_t t, int32_t key, int64_t read, int32_t made) {
    if (made >= 0 && steps_.appended[key] && place[made] < length_or_value(read))
      note(Anomaly::future_read, {t});
    int32_t before = version[read];
    if (before == NOTHING_NEW) return;
    int32_t& known = before == INITIAL ? first_overwriter_[key] : overwriter_[before];
    if (known >= 0 && known != t) note(Anomaly::lost_update, {known, t});
    if (known < 0) known = t;
  }
};

}  // namespace harness::transactions
