// Scans the text of a history and pairs invocations with their completions. Values stay unparsed
// views into the text, so each consumer parses only what it needs.
#pragma once
#include <algorithm>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "formats/json.hpp"

namespace harness {

// The type of an operation's completion, as in Jepsen. `info` means that the outcome is unknown.
enum class Ended : uint8_t { ok, fail, info };

// A client operation: an invocation event, paired with its completion event if there is one.
struct Operation {
  std::string_view invoked, completed;  // the JSON text of each event's value; "null" if absent
  int64_t call, ret = -1;     // positions in the history; `ret` is -1 if it never completed
  size_t line, end_line = 0;  // the byte offsets of the invocation and the completion
  int32_t process, f;         // ids of the process and the function name
  Ended ended = Ended::info;
  bool elsewhere;  // addressed to a specific node, or served by a replica
  // a read of nil that `drop_nil_reads` will remove
  bool dropped = false;

  // Returns the completion's value if the operation succeeded, and otherwise the invocation's.
  std::string_view value() const { return ended == Ended::ok ? completed : invoked; }
};

// How to interpret a history:
// - `own`: the harness wrote it, so its events have indexes.
// - `drops_nil`: reads that returned nil are dropped, as in Knossos.
// - `keyed`: values are [key, value] pairs.
struct Dialect {
  bool own, drops_nil, keyed;
};

// Scans a history in JSON Lines, or a JSON array of events, into a list of client operations.
// Nemesis events are skipped.
class Operations {
 public:
  std::vector<Operation> all;      // client operations, in invocation order
  std::vector<std::string> names;  // function names, by id
  bool timed = false;              // whether events have times
  bool sorted = false;             // whether the times contradicted the line order
  size_t nil_reads = 0;            // reads that returned nil and were dropped

  // `progress` is called with the number of bytes read so far. Throws `UnsupportedInput`.
  template <typename Progress>
  Operations(std::string_view text, Dialect dialect, Progress progress)
      : text_(text), dialect_(dialect) {
    all.reserve(text.size() / TYPICAL_OPERATION_BYTES);  // untouched pages cost no memory
    for_each_event([&](const Event& event, size_t line) {
      bool is_nemesis = is(event.process, "\"nemesis\"");
      if (dialect_.own || !is_nemesis) track_time(event);
      if (!is_nemesis) note_fields(event);
      if (!sorted) add(event, line);
      progress(line);
    });
    if (sorted) add_by_time();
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
  Dialect dialect_;
  std::unordered_map<std::string_view, int32_t> processes_;  // process name -> id
  std::vector<int32_t> by_number_;  // the same map as an array, for short numeric names
  std::vector<int32_t> in_flight_;  // by process: its operation, or -1
  int64_t events_ = 0, last_index_ = -1;
  int64_t last_time_ = 0;
  bool lacks_a_time_ = false;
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
      take(event(json), line);
      json.skip_space();
      more = is_list ? json.consume(',') : !json.is_done();
    }
    if (is_list && !json.consume(']')) throw UnsupportedInput();
    json.skip_space();
    if (!json.is_done()) throw UnsupportedInput();
  }

  // Starts over and adds the events in time order, as `harness.formats.events` does. The threads of
  // older Jepsen tests often log events a few microseconds out of order.
  void add_by_time() {
    if (lacks_a_time_) throw UnsupportedInput();
    struct TimedEvent {
      int64_t time;
      // `run` numbers the stretches of consecutive events whose times do not decrease.
      size_t line, run;
    };
    std::vector<TimedEvent> by_time;
    size_t run = 0;
    for_each_event([&](const Event& event, size_t line) {
      if (is(event.process, "\"nemesis\"")) return;
      run += !by_time.empty() && event.time < by_time.back().time;
      by_time.push_back({event.time, line, run});
    });
    std::ranges::stable_sort(by_time, {}, &TimedEvent::time);
    all.clear();
    names.clear();
    std::ranges::fill(in_flight_, -1);
    events_ = nil_reads = 0;
    for (size_t i = 0; i < by_time.size(); i++) {
      bool is_tie = i > 0 && by_time[i - 1].time == by_time[i].time;
      // Line order breaks a tie only within one stretch. Other ties are left to the Python reader.
      if (is_tie && by_time[i - 1].run != by_time[i].run) throw UnsupportedInput();
      JsonScanner json(text_.substr(by_time[i].line));
      add(event(json), by_time[i].line);
    }
    last_time_ = by_time.back().time;
  }

  // Adds the names of an event's fields to those that `fields` returns.
  void note_fields(const Event& event) {
    standard_fields_ |= event.standard_fields;
    for (std::string_view name : extra_fields_of_event_) {
      if (std::ranges::find(extra_fields_, name) != extra_fields_.end()) continue;
      if (extra_fields_.size() == MAX_NAMES) throw UnsupportedInput();
      extra_fields_.push_back(name);
    }
  }

  static int64_t number(std::string_view text) {
    int64_t found = 0;
    if (text.starts_with('-')) return -number(text.substr(1));
    for (char c : text) {
      if (c < '0' || c > '9') throw UnsupportedInput();
      found = 10 * found + (c - '0');
    }
    return found;
  }

  // Consumes and returns one event, which is a JSON object.
  Event event(JsonScanner& json) {
    Event found;
    extra_fields_of_event_.clear();
    if (!json.consume('{')) throw UnsupportedInput();
    // Matching the standard fields literally is faster than scanning for the end of the name.
    do {
      if (json.consume("\"index\":"))
        found.index = number(json), found.standard_fields |= INDEX;
      else if (json.consume("\"time\":"))
        found.time = number(json), found.standard_fields |= TIME;
      else if (json.consume("\"type\":"))
        found.type = type(json);
      else if (json.consume("\"process\":"))
        found.process = json.value();
      else if (json.consume("\"f\":"))
        found.f = json.value();
      else if (json.consume("\"value\":"))
        found.value = json.value(), found.standard_fields |= VALUE;
      else
        read_field(json, found);
    } while (json.consume(','));
    if (!json.consume('}') || found.type == Type::none || !found.f.starts_with('"') ||
        !is_process(found.process))
      throw UnsupportedInput();
    return found;
  }

  // Consumes a field that `event` did not match literally: a non-standard field, or a standard
  // field with whitespace before its colon.
  void read_field(JsonScanner& json, Event& found) {
    std::string_view field = json.string();
    if (!json.consume(':') || is(field, "returned")) throw UnsupportedInput();
    extra_fields_of_event_.push_back(field);
    if (is(field, "time")) found.standard_fields |= TIME;
    if (is(field, "index") || is(field, "time")) {
      (is(field, "index") ? found.index : found.time) = number(json);
    } else if (is(field, "type")) {
      found.type = type(json);
    } else {
      std::string_view value = json.value();
      if (is(field, "node")) found.node = value;
      if (is(field, "role")) found.role = value;
      if (is(field, "f")) found.f = value;
      if (is(field, "value")) found.value = value;
      if (is(field, "process")) found.process = value;
    }
  }

  static int64_t number(JsonScanner& json) {
    int64_t natural = json.natural();
    return natural < 0 ? number(json.value()) : natural;
  }

  static Type type(JsonScanner& json) {
    json.skip_space();
    if (json.consume("\"invoke\"")) return Type::invoke;
    if (json.consume("\"ok\"")) return Type::ok;
    if (json.consume("\"fail\"")) return Type::fail;
    if (json.consume("\"info\"")) return Type::info;
    throw UnsupportedInput();
  }

  // Returns whether a JSON value is a supported process name: only letters, digits and underscores,
  // optionally quoted.
  static bool is_process(std::string_view text) {
    if (text.starts_with('"')) text = text.substr(1, text.size() - 2);
    for (char c : text)
      if (!(c == '_' || (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')))
        return false;
    return !text.empty();
  }

  // Returns the dense id of a process. A new process gets the next id, `in_flight_.size()`.
  int32_t process_of(std::string_view text) {
    bool is_short = text.size() < 6 && !text.starts_with('"');
    if (!is_short)
      return processes_.emplace(text, static_cast<int32_t>(in_flight_.size())).first->second;
    size_t number_ = number(text);
    if (number_ >= by_number_.size())
      by_number_.resize(std::max(number_ + 1, 2 * by_number_.size()), -1);
    if (by_number_[number_] < 0) by_number_[number_] = static_cast<int32_t>(in_flight_.size());
    return by_number_[number_];
  }

  // For short strings, an inline loop is faster than a call to memcmp.
  static bool is_same(std::string_view one, std::string_view other) {
    if (one.size() != other.size()) return false;
    for (size_t i = 0; i < one.size(); i++)
      if (one[i] != other[i]) return false;
    return true;
  }

  // Returns the id of a function name, which `text` holds in quotes, and registers a new name.
  int32_t kind_of(std::string_view text) {
    text = text.substr(1, text.size() - 2);
    for (size_t i = 0; i < names.size(); i++)
      if (is_same(names[i], text)) return static_cast<int32_t>(i);
    if (names.size() == MAX_NAMES) throw UnsupportedInput();
    names.emplace_back(text);
    return static_cast<int32_t>(names.size()) - 1;
  }

  // Detects missing or decreasing timestamps. A history that the harness wrote must be in order.
  void track_time(const Event& event) {
    lacks_a_time_ |= !(event.standard_fields & TIME);
    sorted |= event.time < last_time_;
    if (sorted && dialect_.own) throw UnsupportedInput();
    last_time_ = event.time;
  }

  // Adds an event at byte offset `line`: an invocation starts an operation, and a completion ends
  // it.
  void add(const Event& event, size_t line) {
    if (dialect_.own && event.index <= last_index_) throw UnsupportedInput();
    last_index_ = event.index;
    if (is(event.process, "\"nemesis\"")) return;
    int64_t at = dialect_.own ? event.index : events_;
    events_++;
    int32_t process = process_of(event.process), f = kind_of(event.f);
    if (process == static_cast<int32_t>(in_flight_.size())) in_flight_.push_back(-1);
    if (event.type != Type::invoke) return end(process, f, event, at, line);
    if (in_flight_[process] >= 0 || (!dialect_.own && is_special(names[f])))
      throw UnsupportedInput();
    if (dialect_.keyed && !dialect_.own && names[f] == "cas")
      // throws for the form [key, old, new], which only the Python reader supports
      pair(event.value);
    in_flight_[process] = static_cast<int32_t>(all.size());
    Operation op{};
    op.invoked = event.value;
    op.call = at;
    op.ret = -1;
    op.line = line;
    op.process = process;
    op.f = f;
    op.ended = Ended::info;
    op.elsewhere = !is(event.node, "null");
    all.push_back(op);
  }

  // Returns whether only the Python reader supports a function: lock operations, and queue drains.
  static bool is_special(std::string_view name) {
    return name == "acquire" || name == "release" || name == "drain";
  }

  // Completes the operation that `process` has in flight. `at` is the position in the history.
  void end(int32_t process, int32_t f, const Event& event, int64_t at, size_t line) {
    int32_t open = std::exchange(in_flight_[process], -1);
    if (open < 0 || (all[open].f != f && !dialect_.own)) throw UnsupportedInput();
    Operation& op = all[open];
    op.completed = event.value;
    op.ret = at;
    op.end_line = line;
    op.elsewhere |= is(event.role, "\"replica\"");
    if (event.type == Type::ok) {
      op.ended = Ended::ok;
      if (!dialect_.own) check_completion(op);
    } else if (event.type == Type::fail) {
      op.ended = Ended::fail;
    } else if (names[op.f] != "read" && op.invoked.find("null") != op.invoked.npos) {
      check_indeterminate(op);
    }
  }

  // Checks an operation of unknown outcome whose invocation contains null. Two cases are left to
  // the Python reader: the completion supplies a value that the invocation lacks, or a write has no
  // value.
  void check_indeterminate(const Operation& op) const {
    bool has_more = op.invoked != op.completed && !is(op.completed, "null");
    if (op.invoked.starts_with("[["))
      return has_more ? check_steps(op.invoked, op.completed) : void();
    constexpr std::string_view WRITES[] = {"write", "put",     "set",  "append",
                                           "add",   "enqueue", "push", "insert"};
    if (has_more || std::ranges::count(WRITES, names[op.f])) throw UnsupportedInput();
  }

  // --- checks that a completion matches its invocation, as the Python reader requires

  // Checks the completion of a successful operation, and marks a read of nil for dropping.
  void check_completion(Operation& op) {
    bool is_read = names[op.f] == "read", is_nil = is(op.completed, "null");
    if (dialect_.keyed && !is_nil && op.invoked != op.completed) {
      auto [key, value] = pair(op.completed);
      if (pair(op.invoked).first != key) throw UnsupportedInput();
      is_nil = is(value, "null");
      if (!is_read) throw UnsupportedInput();
    } else if (dialect_.keyed && is_read && !is_nil) {
      is_nil = pair(op.completed).second == "null";
    }
    if (is_read && is_nil && dialect_.drops_nil) {
      op.dropped = true;
      nil_reads++;
      return;
    }
    bool has_steps = op.invoked.starts_with("[[");  // a read-only transaction may be named read
    if ((is_read && !has_steps) || op.invoked == op.completed || is(op.invoked, "null")) return;
    if (!has_steps || is_nil || dialect_.keyed) throw UnsupportedInput();
    check_steps(op.invoked, op.completed);
  }

  // Splits the JSON text `[key, value]` into its two elements.
  static std::pair<std::string_view, std::string_view> pair(std::string_view text) {
    JsonScanner json(text);
    if (!json.consume('[')) throw UnsupportedInput();
    std::string_view key = json.value();
    if (!json.consume(',')) throw UnsupportedInput();
    std::string_view value = json.value();
    if (!json.consume(']')) throw UnsupportedInput();
    return {key, value};
  }

  // Checks that a transaction's completion has the same steps as its invocation, except for the
  // results of reads.
  static void check_steps(std::string_view invoked, std::string_view completed) {
    JsonScanner one(invoked), other(completed);
    bool more = one.consume('[') && other.consume('[');
    if (!more) throw UnsupportedInput();
    while (more) {
      if (!one.consume('[') || !other.consume('[')) throw UnsupportedInput();
      std::string_view what = one.value();
      bool same = what == other.value() && one.consume(',') && other.consume(',') &&
                  one.value() == other.value() && one.consume(',') && other.consume(',');
      bool reads = is(what, "\"r\"") || is(what, "\"read\"") || is(what, "\"select\"");
      if (!same || (one.value() != other.value() && !reads)) throw UnsupportedInput();
      if (!one.consume(']') || !other.consume(']')) throw UnsupportedInput();
      more = one.consume(',');
      if (more != other.consume(',')) throw UnsupportedInput();
    }
  }

  // Removes the dropped operations, and renumbers positions and function names without them.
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
      each.f = kind_of('"' + kinds[each.f] + '"');
      each.call = position[each.call];
      if (each.ret >= 0) each.ret = position[each.ret];
    }
  }
};

}  // namespace harness
