// The operations of a file of records, after their templates have been filled in.
#pragma once
#include "formats/record_order.hpp"
#include "formats/record_templates.hpp"
#include "formats/text_ids.hpp"

namespace harness::records {

class Translation {
 public:
  // A copy of `harness.formats.events.EventOrder`.
  enum class Order { lines, times, intervals };
  // A warning about an operation: those of its template, or else an overlap within its process.
  struct Warning {
    Interval op;
    bool is_overlap;
  };
  static constexpr size_t MAX_WARNINGS = 10;  // further overlaps are only counted

  // --- the input, which `Records` adds
  std::vector<Template> templates;
  std::vector<Interval> ops;
  std::vector<EventId> events;  // in the order of the lines, if the records are events
  TextBuffer values;
  TextIds processes;  // as JSON
  int places = 0;     // of every `Time`
  bool has_fraction = false;
  uint32_t first_untimed_line = 0;

  // --- the results of `arrange`
  std::vector<int64_t> final_reads;
  std::vector<Warning> warnings;
  size_t overlap_count = 0, nil_reads = 0;
  bool has_lanes = false;

  // Returns the events by time, or nullptr if that is also the order of their lines.
  const EventOrder* time_order() {
    auto less = [&](EventId a, EventId b) { return time_of(ops, a) < time_of(ops, b); };
    if (!time_order_ && !std::is_sorted(events.begin(), events.end(), less))
      time_order_.emplace(ops, events, processes.size());
    return time_order_ ? &*time_order_ : nullptr;
  }

  // Puts the events in their final order. If some time has a fraction, all times are multiplied by
  // 10^`fraction_exponent`. With `is_relative`, the first operation starts at time 0.
  void arrange(Order order, bool is_relative, int fraction_exponent) {
    if (ops.empty()) throw UnsupportedInput();
    exponent_ = (has_fraction ? fraction_exponent : 0) - places;
    std::vector<EventId> input = std::exchange(events, {});
    if (order == Order::times) input = std::move(time_order_.value().by_time);
    time_order_.reset();
    reserve_large(events, 2 * ops.size());
    is_in_time_order_ = order != Order::lines;
    if (order != Order::intervals) {
      for (EventId event : input) append_event(event, 0);
      return;
    }
    sort_intervals(ops);
    origin_ = is_relative ? ops[0].start : 0;
    for_each_event(
        ops, processes.size(), [&](EventId event, uint32_t lane) { append_event(event, lane); },
        [&](const Interval& op) {
          if (overlap_count++ < MAX_WARNINGS) warnings.push_back({op, true});
        });
  }

  // Appends an event as a JSON object in Jepsen's layout.
  void add_event(TextBuffer& out, EventId event) const {
    const Interval& op = ops.at(event / 2);
    const Template& form = templates[op.form];
    out.add(event % 2 ? form.completion : form.invocation);
    out.add(",\"time\":");
    add_number(out, nanoseconds(time_of(ops, event)));
    out.add(",\"process\":");
    out.add(processes.text(op.process));
    out.add(",\"value\":");
    out.add(value_of(event));
    out.add('}');
  }

 private:
  friend class ArrangedOperations;
  std::optional<EventOrder> time_order_;
  Time origin_ = 0;
  int exponent_ = 0;
  bool is_in_time_order_ = false;

  Time nanoseconds(Time time) const { return shifted(time - origin_, exponent_); }

  [[gnu::always_inline]] std::string_view value_of(EventId event) const {
    const Interval& op = ops[event / 2];
    const char* invoked = values.text().data() + op.values;
    size_t offset = op.invoked_bytes * !templates[op.form].shares_value;
    if (event % 2) return {invoked + offset, op.completed_bytes};
    return {invoked, op.invoked_bytes};
  }

  // Returns whether the times never decrease, and are not all 0.
  bool is_timed() const {
    if (is_in_time_order_ && !events.empty()) return nanoseconds(time_of(ops, events.back())) > 0;
    Time last = origin_;
    for (EventId event : events) {
      Time time = time_of(ops, event);
      if (time < last && nanoseconds(time) < nanoseconds(last)) return false;
      last = time;
    }
    return nanoseconds(last) > 0;
  }

  void append_event(EventId event, uint32_t lane) {
    Interval& op = ops[event / 2];
    const Template& form = templates[op.form];
    bool completes = event % 2;
    // `for_each_event` needs the original process until the operation completes.
    if (lane && completes) move_to_lane(op, lane);
    if (form.has_warnings && warnings.size() < MAX_WARNINGS && completes)
      warnings.push_back({op, false});
    if (form.is_dropped) {
      nil_reads += completes;
      return;
    }
    if (form.is_final && !completes) final_reads.push_back(events.size());
    events.push_back(event);
  }

  // Gives an operation that overlaps another of its process the process "NAME/LANE".
  void move_to_lane(Interval& op, uint32_t lane) {
    std::string_view name = processes.text(op.process);
    if (name.starts_with('"')) name = name.substr(1, name.size() - 2);
    op.process = processes.id_of('"' + std::string(name) + '/' + std::to_string(lane) + '"');
    has_lanes = true;
  }
};

// A view of the operations of an arranged `Translation`, in invocation order. It builds each
// `Operation` on demand, because an array of them would take ten times the memory of this index.
class ArrangedOperations {
 public:
  std::vector<std::string> names;  // function names, by id
  size_t successes = 0;

  explicit ArrangedOperations(const Translation& from)
      : from_(from),
        function_ids_(from.templates.size(), -1),
        sessions_(from.processes.size(), -1) {
    // Invocations and completions alternate unpredictably, so this loop does not branch on them.
    assign_large(calls_, from.ops.size() + 1);
    assign_large(last_positions_, from.ops.size(), 0);
    size_t count = 0;
    for (size_t at = 0; at < from.events.size(); at++) {
      EventId event = from.events[at];
      calls_[count] = last_positions_[event / 2] = at;
      count += event % 2 == 0;
    }
    calls_.resize(count);
    TextIds functions;
    int32_t sessions = 0;
    for (uint32_t call : calls_) {
      size_t number = from.events[call] / 2;
      const Interval& op = from.ops[number];
      const Template& form = from.templates[op.form];
      if (function_ids_[op.form] < 0) function_ids_[op.form] = functions.id_of(form.f);
      if (sessions_[op.process] < 0) sessions_[op.process] = sessions++;
      successes += last_positions_[number] != call && form.outcome == CompletionType::ok;
    }
    for (size_t id = 0; id < functions.size(); id++) names.emplace_back(functions.text(id));
  }

  size_t size() const { return calls_.size(); }
  bool is_timed() const { return from_.is_timed(); }
  bool may_have_lists() const { return from_.values.text().find('[') != std::string_view::npos; }

  // Returns an operation, whose `line` and `end_line` are the ids of its events.
  [[gnu::always_inline]] Operation operator[](size_t i) const {
    EventId event = from_.events[calls_[i]] & ~1u;  // lets `value_of` skip its test
    const Interval& op = from_.ops[event / 2];
    Operation found{};
    found.invoked = from_.value_of(event);
    found.call = calls_[i];
    found.line = event;
    found.process = sessions_[op.process];
    found.f = function_ids_[op.form];
    if (uint32_t last = last_positions_[event / 2]; last != calls_[i]) {
      found.completed = from_.value_of(event + 1);
      found.ret = last;
      found.end_line = event + 1;
      found.ended = from_.templates[op.form].outcome;
    }
    return found;
  }

 private:
  const Translation& from_;
  std::vector<uint32_t> calls_;           // by operation: the position of its invocation
  std::vector<uint32_t> last_positions_;  // by interval: the position of its last event
  std::vector<int32_t> function_ids_;     // by template
  std::vector<int32_t> sessions_;         // by process: its id in the order of first invocations
};

}  // namespace harness::records
