// Orders the invocations and completions of records by time. `harness.formats.events` explains the
// rules and chooses among them, and tests compare the two readers.
#pragma once
#include <numeric>
#include <utility>

#include "formats/record_times.hpp"
#include "large_arrays.hpp"

namespace harness::records {

// An operation, which is one row or the rows of two events.
struct Interval {
  static constexpr uint32_t PENDING = UINT32_MAX;
  Time start, end;
  // The offset of the invocation's value. The completion's follows, unless the template shares it.
  size_t values;
  uint32_t invoked_bytes, completed_bytes;
  uint32_t first_line, last_line;  // `last_line` is PENDING if the file lacks the completion
  uint32_t process, form;          // `form` is the number of the template
};

// An event is identified by 2 * operation + whether it is the completion.
using EventId = uint32_t;

inline Time time_of(const std::vector<Interval>& ops, EventId event) {
  return event % 2 ? ops[event / 2].end : ops[event / 2].start;
}

inline uint32_t line_of(const std::vector<Interval>& ops, EventId event) {
  return event % 2 ? ops[event / 2].last_line : ops[event / 2].first_line;
}

inline void sort_intervals(std::vector<Interval>& ops) {
  auto less = [](const Interval& a, const Interval& b) {
    if (a.start != b.start) return a.start < b.start;
    if (a.end != b.end) return a.end < b.end;
    return a.last_line != b.last_line ? a.last_line < b.last_line : a.first_line < b.first_line;
  };
  sort_nearly_sorted(ops, less);
}

// Events in the order of their lines, and stably sorted by time.
class EventOrder {
 public:
  std::vector<EventId> by_time;
  bool has_ambiguous_ties = false;
  uint32_t first_backward_line = 0;  // where a process's time first decreases

  // `by_line` must not be in time order.
  EventOrder(const std::vector<Interval>& ops, const std::vector<EventId>& by_line,
             size_t processes) {
    std::vector<Timed> events;
    reserve_large(events, by_line.size());
    std::vector<Time> latest(processes);
    bool increases = false;
    for (EventId event : by_line) {
      Timed next{time_of(ops, event), event, 0};
      if (!events.empty()) {
        next.run = events.back().run + (next.time < events.back().time);
        increases |= next.time > events.back().time;
      }
      bool is_backward = std::exchange(latest[ops[event / 2].process], next.time) > next.time;
      if (is_backward && !first_backward_line) first_backward_line = line_of(ops, event);
      events.push_back(next);
    }
    if (!increases) throw UnsupportedInput();  // the file may list the newest event first
    sort_nearly_sorted(events, [&](const Timed& a, const Timed& b) {
      return a.time != b.time ? a.time < b.time : line_of(ops, a.event) < line_of(ops, b.event);
    });
    find_ambiguous_ties(ops, events);
    by_time.reserve(events.size());
    for (const Timed& each : events) by_time.push_back(each.event);
  }

  // Returns whether each process completes an operation before it invokes the next, in time order.
  bool alternates(const std::vector<Interval>& ops, size_t processes) const {
    std::vector<bool> is_busy(processes);
    for (EventId event : by_time) {
      auto busy = is_busy[ops[event / 2].process];
      if (busy != (event % 2 == 1)) return false;
      busy.flip();
    }
    return true;
  }

 private:
  struct Timed {
    Time time;
    EventId event;
    uint32_t run;  // numbers the stretches of lines whose times do not decrease
  };

  void find_ambiguous_ties(const std::vector<Interval>& ops, const std::vector<Timed>& events) {
    for (size_t begin = 0, end; begin < events.size() && !has_ambiguous_ties; begin = end) {
      const Timed& first = events[begin];
      bool mixes_types = false, mixes_processes = false;
      for (end = begin + 1; end < events.size() && events[end].time == first.time; end++) {
        mixes_types |= events[end].event % 2 != first.event % 2;
        mixes_processes |= ops[events[end].event / 2].process != ops[first.event / 2].process;
      }
      has_ambiguous_ties = mixes_types && mixes_processes && events[end - 1].run != first.run;
    }
  }
};

// Returns the indexes of sorted operations, stably sorted by their ends. A counting sort on the
// leading bits leaves few comparisons, whose results the CPU cannot predict, to the merge sort.
inline std::vector<uint32_t> order_by_end(const std::vector<Interval>& ops) {
  std::vector<uint32_t> by_end, next;
  if (ops.empty()) return by_end;
  Time first = ops.front().start, range = ops.back().start - first;
  int shift = 0;
  while (range >> shift > static_cast<Time>(ops.size())) shift++;
  auto bucket = [&](const Interval& op) -> size_t {
    return std::min(op.end - first, range) >> shift;
  };
  assign_large(next, static_cast<size_t>(range >> shift) + 2);
  for (const Interval& op : ops) next[bucket(op) + 1]++;
  std::partial_sum(next.begin(), next.end(), next.begin());
  assign_large(by_end, ops.size());
  for (size_t i = 0; i < ops.size(); i++) by_end[next[bucket(ops[i])]++] = i;
  sort_nearly_sorted(by_end,
                     [at = ops.data()](uint32_t a, uint32_t b) { return at[a].end < at[b].end; });
  return by_end;
}

// Calls `emit(event, lane)` for each event of sorted operations, in real-time order,
// and `overlaps(operation)` for an operation that starts while its process is busy. No operation
// may end before it starts.
template <typename Emit, typename Overlaps>
void for_each_event(const std::vector<Interval>& ops, size_t processes, Emit emit,
                    Overlaps overlaps) {
  constexpr Time FREE = -1;  // all bits are set
  std::vector<std::vector<Time>> lane_ends(processes, {FREE});
  std::vector<uint32_t> by_end = order_by_end(ops), lane_of;
  assign_large(lane_of, ops.size());
  // The CPU cannot predict whether the next event is a completion, so the usual case, without ties
  // or lanes, uses arithmetic instead of branches.
  auto add = [&](EventId event) {
    const Interval& op = ops[event / 2];
    std::vector<Time>& ends = lane_ends[op.process];
    uint32_t& lane = lane_of[event / 2];
    bool completes = event % 2;
    bool needs_lane = (ends.size() > 1) | (ends[0] != FREE);
    if (needs_lane > completes) {
      if (std::ranges::any_of(ends, [&](Time end) { return end > op.start; })) overlaps(op);
      lane = std::ranges::find(ends, FREE) - ends.begin();
      if (lane == ends.size()) ends.push_back(FREE);
    }
    ends[lane] = op.end | FREE * completes;
    emit(event, lane);
  };
  std::vector<EventId> tied;
  size_t started = 0, ended = 0, count = ops.size();
  while (started < count) {
    Time now = ops[started].start, end = ops[by_end[ended]].end;
    if (now != end) {
      uint32_t completes = end < now;
      add(2 * (completes * by_end[ended] + (1 - completes) * started) + completes);
      ended += completes;
      started += 1 - completes;
      continue;
    }
    tied.clear();
    for (; started < count && ops[started].start == now; started++) tied.push_back(2 * started);
    for (; ended < count && ops[by_end[ended]].end == now; ended++)
      tied.push_back(2 * by_end[ended] + 1);
    auto same_process = [&](size_t e) { return ops[e / 2].process == ops[tied[0] / 2].process; };
    if (std::ranges::all_of(tied, same_process)) std::sort(tied.begin(), tied.end());
    for (EventId event : tied) add(event);
  }
  for (; ended < count; ended++) add(2 * by_end[ended] + 1);
}

}  // namespace harness::records
