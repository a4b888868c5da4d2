// Scans the text of a history and pairs invocations with their completions. Values stay unparsed
// views into the text, so each consumer parses only what it needs.
#pragma once
#include <algorithm>
#include <functional>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "formats/json.hpp"
#include "large_arrays.hpp"

namespace harness {

// The type of an operation's completion, as in Jepsen. `info` means that the outcome is unknown.
enum class CompletionType : uint8_t { ok, fail, info };

// A client operation: an invocation event, paired with its completion event if there is one.
struct Operation {
  std::string_view invoked, completed;  // the JSON text of each event's value; "null" if absent
  int64_t call, ret = -1;     // positions in the history; `ret` is -1 if it never completed
  size_t line, end_line = 0;  // the byte offsets of the invocation and the completion
  int32_t process, f;         // ids of the process and the function name
  CompletionType ended = CompletionType::info;
  bool bypasses_primary;  // addressed to a specific node, or served by a replica
  // Whether this is a read of nil that `drop_nil_reads` will remove.
  bool dropped = false;

  // Returns the completion's value if the operation succeeded, and otherwise the invocation's.
  std::string_view value() const { return ended == CompletionType::ok ? completed : invoked; }
};

// How to interpret a history:
// - `own`: the harness wrote it, so its events have indexes.
// - `drops_nil`: reads that returned nil are dropped, as in Knossos.
// - `keyed`: values are [key, value] pairs.
//
// The Python reader decides which fields and functions need no interpretation, and which functions
// are writes. Each of these callbacks is called once for a name.
struct ReadOptions {
  bool own = false, drops_nil = false, keyed = false;
  std::function<bool(std::string_view)> is_plain_field, is_plain_function, is_write;
};

// The client operations of a history.
struct Operations {
  std::vector<Operation> all;      // in invocation order
  std::vector<std::string> names;  // function names, by id
  bool timed = false;              // whether events have times
  bool sorted = false;             // whether the times contradicted the line order
  size_t nil_reads = 0;            // reads that returned nil and were dropped
};

// Scans a history in JSON Lines, or a JSON array of events, into a list of client operations.
// Nemesis events are skipped. This is the fastest reader, but it supports only Jepsen's layout with
// whole times. `records.cpp` reads the other layouts.
class OperationScanner : public Operations {
 public:
  // `progress` is called with the number of bytes read so far. Throws `UnsupportedInput`.
  template <typename Progress>
  OperationScanner(std::string_view text, ReadOptions dialect, Progress progress)
      : text_(text), dialect_(dialect) {
    reserve_large(all, text.size() / TYPICAL_OPERATION_BYTES);  // untouched pages cost no memory
    for_each_event([&](const Event& event, size_t line) {
      bool is_nemesis = equals_literal(event.process, "\"nemesis\"");
      if (dialect_.own || !is_nemesis) track_time(event);
      if (!is_nemesis) record_field_names(event);
      if (!sorted) add_event(event, line);
      progress(line);
    });
    if (sorted) add_events_in_time_order();
    timed = last_time_ > 0;
    if (nil_reads) drop_nil_reads();
  }

  // Returns the names of the fields that occur in client events.
  std::vector<std::string> fields() const {
    std::vector<std::string> found;
    for (size_t i = 0; i < std::size(STANDARD_FIELDS); i++)
      if (standard_fields_ >> i & 1) found.emplace_back(STANDARD_FIELDS[i]);
    for (std::string_view name : extra_fields_)
      if (std::find(found.begin(), found.end(), name) == found.end()) found.emplace_back(name);
    return found;
  }

 private:
  enum class Type : uint8_t { none, invoke, ok, fail, info };
  struct Event {
    Type type = Type::none;
    std::string_view process, f, value = "null", node = "null", role;
    int64_t index = -1, time = 0;
    unsigned standard_fields = TYPE | PROCESS | F;  // a bit set of the fields present
  };
  enum : unsigned { INDEX = 1, TIME = 2, TYPE = 4, PROCESS = 8, F = 16, VALUE = 32 };
  static constexpr std::string_view STANDARD_FIELDS[] = {"index",   "time", "type",
                                                         "process", "f",    "value"};
  static constexpr size_t TYPICAL_OPERATION_BYTES = 100;  // both of its events
  static constexpr size_t MAX_NAMES = 100;                // names are looked up by linear search

  std::string_view text_;
  ReadOptions dialect_;
  std::unordered_map<std::string_view, int32_t> processes_;  // process name -> id
  std::vector<int32_t> numeric_process_ids_;  // the same map as an array, for short numeric names
  std::vector<bool> is_write_;                // by function
  std::vector<int32_t> in_flight_;            // by process: its operation, or -1
  int64_t events_ = 0, last_index_ = -1;
  int64_t last_time_ = 0;
  bool has_untimed_event_ = false;
  unsigned standard_fields_ = 0;
  std::vector<std::string_view> extra_fields_, extra_fields_of_event_;

  // Parses each event of the text, and calls `take(event, its byte offset)`.
  template <typename Take>
  void for_each_event(Take take) {
    JsonScanner json(text_);
    bool is_list = json.consume('[');
    json.skip_space();
    bool more = !json.is_done() && json.peek() != ']';
    while (more) {
      json.skip_space();
      size_t line = json.position() - text_.data();
      take(parse_event(json), line);
      json.skip_space();
      more = is_list ? json.consume(',') : !json.is_done();
    }
    if (is_list && !json.consume(']')) throw UnsupportedInput();
    json.skip_space();
    if (!json.is_done()) throw UnsupportedInput();
  }

  // Starts over and adds the events in time order, as `harness.formats.events` does. The threads of
  // older Jepsen tests often log events a few microseconds out of order.
  void add_events_in_time_order() {
    if (has_untimed_event_) throw UnsupportedInput();
    struct TimedEvent {
      int64_t time;
      // `run` numbers the stretches of consecutive events whose times do not decrease.
      size_t line, run;
    };
    std::vector<TimedEvent> by_time;
    size_t run = 0;
    for_each_event([&](const Event& event, size_t line) {
      if (equals_literal(event.process, "\"nemesis\"")) return;
      run += !by_time.empty() && event.time < by_time.back().time;
      by_time.push_back({event.time, line, run});
    });
    sort_nearly_sorted(by_time, [](const auto& a, const auto& b) { return a.time < b.time; });
    all.clear();
    names.clear();
    std::ranges::fill(in_flight_, -1);
    events_ = nil_reads = 0;
    for (size_t i = 0; i < by_time.size(); i++) {
      bool is_tie = i > 0 && by_time[i - 1].time == by_time[i].time;
      // The order of lines breaks a tie between equal times only within one run of non-decreasing
      // times. Other ties are left to the Python reader.
      if (is_tie && by_time[i - 1].run != by_time[i].run) throw UnsupportedInput();
      JsonScanner json(text_.substr(by_time[i].line));
      add_event(parse_event(json), by_time[i].line);
    }
    last_time_ = by_time.back().time;
  }

  // Adds the names of an event's fields to those that `fields` returns.
  void record_field_names(const Event& event) {
    standard_fields_ |= event.standard_fields;
    for (std::string_view name : extra_fields_of_event_) {
      if (std::ranges::find(extra_fields_, name) != extra_fields_.end()) continue;
      if (extra_fields_.size() == MAX_NAMES || !dialect_.is_plain_field(name))
        throw UnsupportedInput();
      extra_fields_.push_back(name);
    }
  }

  static int64_t parse_integer(std::string_view text) {
    int64_t found = 0;
    auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), found);
    if (error != std::errc() || end != text.data() + text.size()) throw UnsupportedInput();
    return found;
  }

  // Consumes and returns one event, which is a JSON object.
  Event parse_event(JsonScanner& json) {
    Event found;
    extra_fields_of_event_.clear();
    if (!json.consume('{')) throw UnsupportedInput();
    // Matching the standard fields literally is faster than scanning for the end of the name.
    do {
      if (json.consume("\"index\":"))
        found.index = parse_integer(json), found.standard_fields |= INDEX;
      else if (json.consume("\"time\":"))
        found.time = parse_integer(json), found.standard_fields |= TIME;
      else if (json.consume("\"type\":"))
        found.type = parse_event_type(json);
      else if (json.consume("\"process\":"))
        found.process = json.consume_likely_scalar();
      else if (json.consume("\"f\":"))
        found.f = json.consume_likely_scalar();
      else if (json.consume("\"value\":"))
        found.value = json.consume_value(), found.standard_fields |= VALUE;
      else
        read_field(json, found);
    } while (json.consume(','));
    if (!json.consume('}') || found.type == Type::none || !found.f.starts_with('"') ||
        !is_valid_process_name(found.process))
      throw UnsupportedInput();
    return found;
  }

  // Consumes a field that `parse_event` did not match literally: a non-standard field, or a
  // standard field with whitespace before its colon.
  void read_field(JsonScanner& json, Event& found) {
    std::string_view field = json.consume_string();
    if (!json.consume(':')) throw UnsupportedInput();
    extra_fields_of_event_.push_back(field);
    if (equals_literal(field, "time")) found.standard_fields |= TIME;
    if (equals_literal(field, "index") || equals_literal(field, "time")) {
      (equals_literal(field, "index") ? found.index : found.time) = parse_integer(json);
    } else if (equals_literal(field, "type")) {
      found.type = parse_event_type(json);
    } else {
      std::string_view value = json.consume_value();
      if (equals_literal(field, "node")) found.node = value;
      if (equals_literal(field, "role")) found.role = value;
      if (equals_literal(field, "f")) found.f = value;
      if (equals_literal(field, "value")) found.value = value;
      if (equals_literal(field, "process")) found.process = value;
    }
  }

  static int64_t parse_integer(JsonScanner& json) {
    int64_t natural = json.consume_unsigned();
    return natural < 0 ? parse_integer(json.consume_value()) : natural;
  }

  static Type parse_event_type(JsonScanner& json) {
    json.skip_space();
    if (json.consume("\"invoke\"")) return Type::invoke;
    if (json.consume("\"ok\"")) return Type::ok;
    if (json.consume("\"fail\"")) return Type::fail;
    if (json.consume("\"info\"")) return Type::info;
    throw UnsupportedInput();
  }

  // Returns whether a JSON value is a supported process name: only letters, digits and underscores,
  // optionally quoted.
  static bool is_valid_process_name(std::string_view text) {
    if (text.starts_with('"')) text = text.substr(1, text.size() - 2);
    for (char c : text)
      if (!(c == '_' || (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')))
        return false;
    return !text.empty();
  }

  // Returns the dense id of a process. A new process gets the next id, `in_flight_.size()`.
  int32_t process_id(std::string_view text) {
    bool is_short = text.size() < 6 && text[0] != '"' && text[0] != '-';
    if (!is_short)
      return processes_.emplace(text, static_cast<int32_t>(in_flight_.size())).first->second;
    size_t number_ = 0;
    for (char digit : text) {
      if (!is_digit(digit)) throw UnsupportedInput();
      number_ = 10 * number_ + (digit - '0');
    }
    if (number_ >= numeric_process_ids_.size())
      numeric_process_ids_.resize(std::max(number_ + 1, 2 * numeric_process_ids_.size()), -1);
    if (numeric_process_ids_[number_] < 0)
      numeric_process_ids_[number_] = static_cast<int32_t>(in_flight_.size());
    return numeric_process_ids_[number_];
  }

  // Returns the id of a function name, which `text` holds in quotes, and registers a new name.
  int32_t function_id(std::string_view text) {
    text = text.substr(1, text.size() - 2);
    for (size_t i = 0; i < names.size(); i++)
      if (words::equal(names[i], text)) return static_cast<int32_t>(i);
    if (names.size() == MAX_NAMES || !dialect_.is_plain_function(text)) throw UnsupportedInput();
    is_write_.resize(names.size());
    is_write_.push_back(dialect_.is_write(text));
    names.emplace_back(text);
    return static_cast<int32_t>(names.size()) - 1;
  }

  // Detects missing or decreasing timestamps. A history that the harness wrote must be in order.
  void track_time(const Event& event) {
    has_untimed_event_ |= !(event.standard_fields & TIME);
    sorted |= event.time < last_time_;
    if (sorted && dialect_.own) throw UnsupportedInput();
    last_time_ = event.time;
  }

  // Adds an event at byte offset `line`: an invocation starts an operation, and a completion ends
  // it.
  void add_event(const Event& event, size_t line) {
    if (dialect_.own && event.index <= last_index_) throw UnsupportedInput();
    last_index_ = event.index;
    if (equals_literal(event.process, "\"nemesis\"")) return;
    int64_t at = dialect_.own ? event.index : events_;
    events_++;
    int32_t process = process_id(event.process), f = function_id(event.f);
    if (process == static_cast<int32_t>(in_flight_.size())) in_flight_.push_back(-1);
    if (event.type != Type::invoke) return complete_operation(process, f, event, at, line);
    if (in_flight_[process] >= 0) throw UnsupportedInput();
    if (dialect_.keyed && !dialect_.own && equals_literal(names[f], "cas"))
      // Throws for the form [key, old, new], which only the Python reader supports.
      split_key_value(event.value);
    in_flight_[process] = static_cast<int32_t>(all.size());
    Operation& op = all.emplace_back();
    op.invoked = event.value;
    op.call = at;
    op.ret = -1;
    op.line = line;
    op.process = process;
    op.f = f;
    op.ended = CompletionType::info;
    op.bypasses_primary = !equals_literal(event.node, "null");
  }

  // Completes the operation that `process` has in flight. `at` is the position in the history.
  void complete_operation(int32_t process, int32_t f, const Event& event, int64_t at, size_t line) {
    int32_t open = std::exchange(in_flight_[process], -1);
    if (open < 0 || (all[open].f != f && !dialect_.own)) throw UnsupportedInput();
    Operation& op = all[open];
    op.completed = event.value;
    op.ret = at;
    op.end_line = line;
    op.bypasses_primary |= equals_literal(event.role, "\"replica\"");
    if (event.type == Type::ok) {
      op.ended = CompletionType::ok;
      if (!dialect_.own) check_completion(op);
    } else if (event.type == Type::fail) {
      op.ended = CompletionType::fail;
    } else if (names[op.f] != "read" && op.invoked.find("null") != op.invoked.npos) {
      check_indeterminate(op);
    }
  }

  // Checks an operation of unknown outcome whose invocation contains null. Two cases are left to
  // the Python reader: the completion supplies a value that the invocation lacks, or a write has no
  // value.
  void check_indeterminate(const Operation& op) const {
    bool has_more = op.invoked != op.completed && !equals_literal(op.completed, "null");
    if (op.invoked.starts_with("[["))
      return has_more ? check_steps_match(op.invoked, op.completed) : void();
    if (has_more || is_write_[op.f]) throw UnsupportedInput();
  }

  // --- checks that a completion matches its invocation, as the Python reader requires

  // Checks the completion of a successful operation, and marks a read of nil for dropping.
  void check_completion(Operation& op) {
    bool is_read = equals_literal(names[op.f], "read"),
         is_nil = equals_literal(op.completed, "null");
    if (dialect_.keyed && !is_nil && op.invoked != op.completed) {
      auto [key, value] = split_key_value(op.completed);
      if (!words::equal(split_key_value(op.invoked).first, key)) throw UnsupportedInput();
      is_nil = equals_literal(value, "null");
      if (!is_read && !is_log_operation(op)) throw UnsupportedInput();
    } else if (dialect_.keyed && is_read && !is_nil) {
      is_nil = split_key_value(op.completed).second == "null";
    }
    if (is_read && is_nil && dialect_.drops_nil) {
      op.dropped = true;
      nil_reads++;
      return;
    }
    bool has_steps = op.invoked.starts_with("[[");  // a read-only transaction may be named read
    if ((is_read && !has_steps) || op.invoked == op.completed || equals_literal(op.invoked, "null"))
      return;
    if (is_kafka_operation(op) || is_log_operation(op)) return;
    if (!has_steps || is_nil || dialect_.keyed) throw UnsupportedInput();
    check_steps_match(op.invoked, op.completed);
  }

  // The completions of Jepsen's workload `kafka` differ from their invocations by design.
  bool is_kafka_operation(const Operation& op) const {
    const std::string& f = names[op.f];
    bool has_steps = op.invoked.starts_with("[[\"send\"") || op.invoked.starts_with("[[\"poll\"");
    return has_steps ? f == "send" || f == "poll" || f == "txn" : f == "debug-topic-partitions";
  }

  // Returns whether an operation is a log's append, which returns [key, [value, position]], or its
  // poll, which returns [key, records].
  bool is_log_operation(const Operation& op) const {
    const std::string& f = names[op.f];
    if ((f != "append" && f != "poll") || op.invoked.starts_with("[[")) return false;
    auto [key, argument] = split_key_value(op.invoked);
    auto [returned_key, result] = split_key_value(op.completed);
    if (key != returned_key) return false;
    if (f == "append") return split_key_value(result).first == argument;
    return result.starts_with('[') || result.starts_with('{');
  }

  // Splits the JSON text `[key, value]` into its two elements.
  static std::pair<std::string_view, std::string_view> split_key_value(std::string_view text) {
    JsonScanner json(text);
    if (!json.consume('[')) throw UnsupportedInput();
    std::string_view key = json.consume_likely_scalar();
    if (!json.consume(',')) throw UnsupportedInput();
    std::string_view value = json.consume_likely_scalar();
    if (!json.consume(']')) throw UnsupportedInput();
    return {key, value};
  }

  // Checks that a transaction's completion has the same steps as its invocation, except for the
  // results of reads.
  static void check_steps_match(std::string_view invoked, std::string_view completed) {
    JsonScanner one(invoked), other(completed);
    bool more = one.consume('[') && other.consume('[');
    if (!more) throw UnsupportedInput();
    while (more) {
      if (!one.consume('[') || !other.consume('[')) throw UnsupportedInput();
      std::string_view what = one.consume_value();
      bool same = what == other.consume_value() && one.consume(',') && other.consume(',') &&
                  one.consume_value() == other.consume_value() && one.consume(',') &&
                  other.consume(',');
      bool reads = equals_literal(what, "\"r\"") || equals_literal(what, "\"read\"") ||
                   equals_literal(what, "\"select\"");
      if (!same || (one.consume_value() != other.consume_value() && !reads))
        throw UnsupportedInput();
      if (!one.consume(']') || !other.consume(']')) throw UnsupportedInput();
      more = one.consume(',');
      if (more != other.consume(',')) throw UnsupportedInput();
    }
  }

  // Removes the reads that returned nil and were marked as dropped, and renumbers history positions
  // and function names without them.
  void drop_nil_reads() {
    std::vector<int64_t> position(events_, 1);
    for (const Operation& each : all)
      if (each.dropped) position[each.call] = position[each.ret] = 0;
    int64_t count = 0;
    for (int64_t& entry : position) {
      count += entry;
      entry = count - entry;
    }
    std::erase_if(all, [](const Operation& each) { return each.dropped; });
    std::vector<std::string> kinds = std::exchange(names, {});
    for (Operation& each : all) {
      each.f = function_id('"' + kinds[each.f] + '"');
      each.call = position[each.call];
      if (each.ret >= 0) each.ret = position[each.ret];
    }
  }
};

}  // namespace harness
