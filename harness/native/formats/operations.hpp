// The operations in the text of a history: who invoked what, how it ended, and where their values
// stand. Values are not read here: who asks reads those that it needs.
#pragma once
#include <algorithm>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "formats/json.hpp"

namespace harness {

enum class Ended : uint8_t { ok, fail, info };  // info: nobody knows whether it happened

struct Operation {
  std::string_view asked, answered;  // values, "null" where there is none
  int64_t call, ret = -1;            // positions in the history; ret is -1 if it never ended
  size_t line, end_line = 0;         // where its events begin in the text
  int32_t process, f;                // numbers of names
  Ended ended = Ended::info;
  bool elsewhere;  // meant for a certain node, or answered by a replica
  bool left_out = false;

  // What it did, as far as it is known.
  std::string_view value() const { return ended == Ended::ok ? answered : asked; }
};

// `own`: the history was written by the harness, with indices. `drops_nil`: reads that returned nil
// are left out, as in Knossos. `keyed`: values are [key, value].
struct Dialect {
  bool own, drops_nil, keyed;
};

class Operations {
 public:
  std::vector<Operation> all;      // of clients, in the order of their invocations
  std::vector<std::string> names;  // of kinds of operations
  bool timed = false;              // whether events have times
  bool sorted = false;             // whether the times contradicted the line order
  size_t nil_reads = 0;            // reads that returned nil and were left out

  // `passed`: told how much of the text was read. Throws `Unusual`.
  template <typename Passed>
  Operations(std::string_view text, Dialect dialect, Passed passed) : text_(text), how_(dialect) {
    all.reserve(text.size() / LINES_MIN);  // pages that are not used cost nothing
    for_each_event([&](const Event& event, size_t line) {
      bool is_nemesis = is(event.process, "\"nemesis\"");
      if (how_.own || !is_nemesis) pass_time(event);
      if (!is_nemesis) note_fields(event);
      if (!sorted) add(event, line);
      passed(line);
    });
    if (sorted) add_by_time();
    timed = last_time_ > 0;
    if (nil_reads) leave_out();
  }

  // Return the names of the fields that the events of clients have.
  std::vector<std::string> fields() const {
    std::vector<std::string> found;
    for (size_t i = 0; i < std::size(USUAL); i++)
      if (usual_ >> i & 1) found.emplace_back(USUAL[i]);
    for (std::string_view name : others_)
      if (std::find(found.begin(), found.end(), name) == found.end()) found.emplace_back(name);
    return found;
  }

 private:
  enum class Type : uint8_t { none, invoke, ok, fail, info };
  struct Event {
    Type type = Type::none;
    std::string_view process, f, value = "null", node = "null", role;
    int64_t index = -1, time = 0;
    unsigned usual = TYPE | PROCESS | F;  // which of the usual fields it has
  };
  enum : unsigned { INDEX = 1, TIME = 2, TYPE = 4, PROCESS = 8, F = 16, VALUE = 32 };
  static constexpr std::string_view USUAL[] = {"index", "time", "type", "process", "f", "value"};
  static constexpr size_t LINES_MIN = 100;  // bytes of two usual events
  static constexpr size_t KINDS_MAX = 100;  // which are looked for one by one

  std::string_view text_;
  Dialect how_;
  std::unordered_map<std::string_view, int32_t> processes_;  // numbers of those with other names
  std::vector<int32_t> by_number_;                           // of those whose name is short
  std::vector<int32_t> open_;                                // by process: its operation, or -1
  int64_t events_ = 0, last_index_ = -1;
  int64_t last_time_ = 0;
  bool lacks_a_time_ = false;
  unsigned usual_ = 0;
  std::vector<std::string_view> others_, others_of_event_;  // names of the other fields

  template <typename Take>
  void for_each_event(Take take) {
    Json json(text_);
    bool is_list = json.pass('[');
    json.skip_space();
    bool more = !json.is_done() && json.peek() != ']';
    while (more) {
      json.skip_space();
      size_t line = json.position() - text_.data();
      take(event(json), line);
      json.skip_space();
      more = is_list ? json.pass(',') : !json.is_done();
    }
    if (is_list && !json.pass(']')) throw Unusual();
    json.skip_space();
    if (!json.is_done()) throw Unusual();
  }

  // Start over, and add the events in the order of their times, as `harness.formats.events` does.
  // The threads of older Jepsen tests often log events a few microseconds out of order.
  void add_by_time() {
    if (lacks_a_time_) throw Unusual();
    struct Place {
      int64_t time;
      size_t line, run;  // run: counts the stretches of lines within which time does not go back
    };
    std::vector<Place> places;
    size_t run = 0;
    for_each_event([&](const Event& event, size_t line) {
      if (is(event.process, "\"nemesis\"")) return;
      run += !places.empty() && event.time < places.back().time;
      places.push_back({event.time, line, run});
    });
    std::ranges::stable_sort(places, {}, &Place::time);
    all.clear();
    names.clear();
    std::ranges::fill(open_, -1);
    events_ = nil_reads = 0;
    for (size_t i = 0; i < places.size(); i++) {
      bool is_tie = i > 0 && places[i - 1].time == places[i].time;
      if (is_tie && places[i - 1].run != places[i].run) throw Unusual();
      Json json(text_.substr(places[i].line));
      add(event(json), places[i].line);
    }
    last_time_ = places.back().time;
  }

  void note_fields(const Event& event) {
    usual_ |= event.usual;
    for (std::string_view name : others_of_event_) {
      if (std::ranges::find(others_, name) != others_.end()) continue;
      if (others_.size() == KINDS_MAX) throw Unusual();
      others_.push_back(name);
    }
  }

  static int64_t number(std::string_view text) {
    int64_t found = 0;
    if (text.starts_with('-')) return -number(text.substr(1));
    for (char c : text) {
      if (c < '0' || c > '9') throw Unusual();
      found = 10 * found + (c - '0');
    }
    return found;
  }

  Event event(Json& json) {
    Event found;
    others_of_event_.clear();
    if (!json.pass('{')) throw Unusual();
    do {  // the usual fields are known by their text, which takes less than to find its end
      if (json.pass("\"index\":"))
        found.index = number(json), found.usual |= INDEX;
      else if (json.pass("\"time\":"))
        found.time = number(json), found.usual |= TIME;
      else if (json.pass("\"type\":"))
        found.type = type(json);
      else if (json.pass("\"process\":"))
        found.process = json.value();
      else if (json.pass("\"f\":"))
        found.f = json.value();
      else if (json.pass("\"value\":"))
        found.value = json.value(), found.usual |= VALUE;
      else
        read_field(json, found);
    } while (json.pass(','));
    if (!json.pass('}') || found.type == Type::none || !found.f.starts_with('"') ||
        !is_process(found.process))
      throw Unusual();
    return found;
  }

  void read_field(Json& json, Event& found) {
    std::string_view field = json.string();
    if (!json.pass(':') || is(field, "returned")) throw Unusual();
    others_of_event_.push_back(field);
    if (is(field, "time")) found.usual |= TIME;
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

  static int64_t number(Json& json) {
    int64_t natural = json.natural();
    return natural < 0 ? number(json.value()) : natural;
  }

  static Type type(Json& json) {
    json.skip_space();
    if (json.pass("\"invoke\"")) return Type::invoke;
    if (json.pass("\"ok\"")) return Type::ok;
    if (json.pass("\"fail\"")) return Type::fail;
    if (json.pass("\"info\"")) return Type::info;
    throw Unusual();
  }

  static bool is_process(std::string_view text) {
    if (text.starts_with('"')) text = text.substr(1, text.size() - 2);
    for (char c : text)
      if (!(c == '_' || (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')))
        return false;
    return !text.empty();
  }

  int32_t process_of(std::string_view text) {
    bool is_short = text.size() < 6 && !text.starts_with('"');
    if (!is_short)
      return processes_.emplace(text, static_cast<int32_t>(open_.size())).first->second;
    size_t number_ = number(text);
    if (number_ >= by_number_.size())
      by_number_.resize(std::max(number_ + 1, 2 * by_number_.size()), -1);
    if (by_number_[number_] < 0) by_number_[number_] = static_cast<int32_t>(open_.size());
    return by_number_[number_];
  }

  // Short texts are compared sooner without a call.
  static bool is_same(std::string_view one, std::string_view other) {
    if (one.size() != other.size()) return false;
    for (size_t i = 0; i < one.size(); i++)
      if (one[i] != other[i]) return false;
    return true;
  }

  int32_t kind_of(std::string_view text) {
    text = text.substr(1, text.size() - 2);
    for (size_t i = 0; i < names.size(); i++)
      if (is_same(names[i], text)) return static_cast<int32_t>(i);
    if (names.size() == KINDS_MAX) throw Unusual();
    names.emplace_back(text);
    return static_cast<int32_t>(names.size()) - 1;
  }

  void pass_time(const Event& event) {
    lacks_a_time_ |= !(event.usual & TIME);
    sorted |= event.time < last_time_;
    if (sorted && how_.own) throw Unusual();
    last_time_ = event.time;
  }

  void add(const Event& event, size_t line) {
    if (how_.own && event.index <= last_index_) throw Unusual();
    last_index_ = event.index;
    if (is(event.process, "\"nemesis\"")) return;
    int64_t at = how_.own ? event.index : events_;
    events_++;
    int32_t process = process_of(event.process), f = kind_of(event.f);
    if (process == static_cast<int32_t>(open_.size())) open_.push_back(-1);
    if (event.type != Type::invoke) return end(process, f, event, at, line);
    if (open_[process] >= 0 || (!how_.own && is_special(names[f]))) throw Unusual();
    if (how_.keyed && !how_.own && names[f] == "cas") pair(event.value);  // not [key, old, new]
    open_[process] = static_cast<int32_t>(all.size());
    Operation its{};
    its.asked = event.value;
    its.call = at;
    its.ret = -1;
    its.line = line;
    its.process = process;
    its.f = f;
    its.ended = Ended::info;
    its.elsewhere = !is(event.node, "null");
    all.push_back(its);
  }

  static bool is_special(std::string_view name) {
    return name == "acquire" || name == "release" || name == "drain";
  }

  void end(int32_t process, int32_t f, const Event& event, int64_t at, size_t line) {
    int32_t open = std::exchange(open_[process], -1);
    if (open < 0 || (all[open].f != f && !how_.own)) throw Unusual();
    Operation& its = all[open];
    its.answered = event.value;
    its.ret = at;
    its.end_line = line;
    its.elsewhere |= is(event.role, "\"replica\"");
    if (event.type == Type::ok) {
      its.ended = Ended::ok;
      if (!how_.own) check_answer(its);
    } else if (event.type == Type::fail) {
      its.ended = Ended::fail;
    } else if (names[its.f] != "read" && its.asked.find("null") != its.asked.npos) {
      check_indeterminate(its);
    }
  }

  // The completion may supply a value that the invocation lacks, or a write may have no value.
  void check_indeterminate(const Operation& its) const {
    bool has_more = its.asked != its.answered && !is(its.answered, "null");
    if (its.asked.starts_with("[["))
      return has_more ? check_steps(its.asked, its.answered) : void();
    constexpr std::string_view WRITES[] = {"write", "put",     "set",  "append",
                                           "add",   "enqueue", "push", "insert"};
    if (has_more || std::ranges::count(WRITES, names[its.f])) throw Unusual();
  }

  // --- answers, as `harness.formats.answers` compares them

  void check_answer(Operation& its) {
    bool is_read = names[its.f] == "read", is_nothing = is(its.answered, "null");
    if (how_.keyed && !is_nothing && its.asked != its.answered) {
      auto [key, value] = pair(its.answered);
      if (pair(its.asked).first != key) throw Unusual();
      is_nothing = is(value, "null");
      if (!is_read) throw Unusual();
    } else if (how_.keyed && is_read && !is_nothing) {
      is_nothing = pair(its.answered).second == "null";
    }
    if (is_read && is_nothing && how_.drops_nil) {
      its.left_out = true;
      nil_reads++;
      return;
    }
    bool has_steps = its.asked.starts_with("[[");  // a read-only transaction may be named read
    if ((is_read && !has_steps) || its.asked == its.answered || is(its.asked, "null")) return;
    if (!has_steps || is_nothing || how_.keyed) throw Unusual();
    check_steps(its.asked, its.answered);
  }

  static std::pair<std::string_view, std::string_view> pair(std::string_view text) {
    Json json(text);
    if (!json.pass('[')) throw Unusual();
    std::string_view key = json.value();
    if (!json.pass(',')) throw Unusual();
    std::string_view value = json.value();
    if (!json.pass(']')) throw Unusual();
    return {key, value};
  }

  static void check_steps(std::string_view asked, std::string_view answered) {
    Json one(asked), other(answered);
    bool more = one.pass('[') && other.pass('[');
    if (!more) throw Unusual();
    while (more) {
      if (!one.pass('[') || !other.pass('[')) throw Unusual();
      std::string_view what = one.value();
      bool same = what == other.value() && one.pass(',') && other.pass(',') &&
                  one.value() == other.value() && one.pass(',') && other.pass(',');
      bool reads = is(what, "\"r\"") || is(what, "\"read\"") || is(what, "\"select\"");
      if (!same || (one.value() != other.value() && !reads)) throw Unusual();
      if (!one.pass(']') || !other.pass(']')) throw Unusual();
      more = one.pass(',');
      if (more != other.pass(',')) throw Unusual();
    }
  }

  // Leave out some operations, and count positions without them.
  void leave_out() {
    std::vector<int64_t> place(events_, 1);
    for (const Operation& each : all)
      if (each.left_out) place[each.call] = place[each.ret] = 0;
    int64_t count = 0;
    for (int64_t& its : place) {
      count += its;
      its = count - its;
    }
    std::erase_if(all, [](const Operation& each) { return each.left_out; });
    std::vector<std::string> kinds = std::exchange(names, {});
    for (Operation& each : all) {
      each.f = kind_of('"' + kinds[each.f] + '"');
      each.call = place[each.call];
      if (each.ret >= 0) each.ret = place[each.ret];
    }
  }
};

}  // namespace harness
