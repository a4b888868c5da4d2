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

  // Returns the arranged operations, whose `line` and `end_line` are the ids of their events.
  Operations operations() const {
    Operations found;
    reserve_large(found.all, ops.size());
    found.timed = is_timed();
    std::vector<uint32_t> position;
    assign_large(position, ops.size());
    std::vector<int32_t> function_ids(templates.size(), -1), process_ids(processes.size(), -1);
    TextIds functions;
    int32_t sessions = 0;
    for (size_t at = 0; at < events.size(); at++) {
      EventId event = events[at];
      const Interval& op = ops[event / 2];
      const Template& form = templates[op.form];
      if (event % 2) {
        Operation& each = found.all[position[event / 2]];
        each.completed = value_of(event);
        each.ret = at;
        each.end_line = event;
        each.ended = form.outcome;
        continue;
      }
      if (function_ids[op.form] < 0) function_ids[op.form] = functions.id_of(form.f);
      if (process_ids[op.process] < 0) process_ids[op.process] = sessions++;
      position[event / 2] = found.all.size();
      Operation& each = found.all.emplace_back();
      each.invoked = value_of(event);
      each.call = at;
      each.line = event;
      each.process = process_ids[op.process];
      each.f = function_ids[op.form];
    }
    for (size_t id = 0; id < functions.size(); id++) found.names.emplace_back(functions.text(id));
    return found;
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
  std::optional<EventOrder> time_order_;
  Time origin_ = 0;
  int exponent_ = 0;
  bool is_in_time_order_ = false;

  Time nanoseconds(Time time) const { return shifted(time - origin_, exponent_); }

  std::string_view value_of(EventId event) const {
    const Interval& op = ops[event / 2];
    const char* invoked = values.text().data() + op.values;
    if (event % 2) return {invoked + op.invoked_bytes, op.completed_bytes};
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
    if (completes && lane) move_to_lane(op, lane);
    if (completes && form.has_warnings && warnings.size() < MAX_WARNINGS)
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

}  // namespace harness::records
