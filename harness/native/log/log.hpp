// The appends, polls and trims of ordered logs. Values and records are numbered within each log.
#pragma once
#include <deque>
#include <functional>
#include <map>
#include <span>

#include "formats/operations.hpp"
#include "log/position.hpp"

namespace harness::logs {

constexpr int32_t ABSENT = -1;  // instead of an index

inline bool succeeded(const Operation* op) { return op->ended == CompletionType::ok; }
inline bool precedes(const Operation* a, const Operation* b) {
  return a->ret >= 0 && a->ret < b->call;
}

struct Value {
  Json text;
  int32_t append = ABSENT;
  int32_t record = ABSENT;    // the first record with this value
  int32_t received = ABSENT;  // the record that a successful poll returned
  bool is_lost = false;
};

// A value at a position, according to some reply.
struct Record {
  Position position;
  int32_t value;
  int32_t poll = ABSENT;  // the poll that returned it first
};

struct Append {
  const Operation* op;
  int32_t value;
  int32_t record;                     // absent unless the database returned the position
  bool is_committed;                  // acknowledged, or part of a transaction that is visible
  int32_t previous = ABSENT;          // in `kafka`, the producer's preceding append
  bool follows_reassignment = false;  // the producer gave up the key after `previous`
};

// The position of a reader, which is at least `after` and at most `reached`.
struct Cursor {
  Position after = BEGINNING, reached = ANYWHERE;
  bool is_tentative = false;  // kept across a `subscribe`, whose rebalance may be unrecorded
};

// The records that an operation received from one log.
struct Poll {
  const Operation* op;
  Cursor cursor;
  size_t begin, end;           // in `Log::deliveries`
  Position start = BEGINNING;  // the reply announced that earlier records were trimmed
  bool is_whole = false;       // a read of the whole log
};

struct Trim {
  const Operation* op;
  Position start;
};

// The operations on one log, in order of invocation.
struct Log {
  std::string key;  // as JSON
  std::vector<Value> values;
  std::vector<Record> records;
  std::vector<Append> appends;
  std::vector<Poll> polls;
  std::vector<Trim> trims;
  std::vector<int32_t> deliveries;  // the records of all polls
  bool has_entry_ids = false;

  std::span<const int32_t> records_of(const Poll& poll) const {
    return std::span(deliveries).subspan(poll.begin, poll.end - poll.begin);
  }
  const Append* append_of(int32_t record) const {
    int32_t append = values[records[record].value].append;
    return append == ABSENT ? nullptr : &appends[append];
  }

  Position parse_position(Json text) {
    auto position = Position::parse(text);
    expect(position.has_value(), "a position: an integer, or an entry id such as \"1700-2\"");
    if (Position::is_entry_id(text))
      has_entry_ids = true;
    else
      has_integers_ |= *position > Position{};  // XREAD accepts 0 for 0-0
    expect(!has_entry_ids || !has_integers_, "either integers or entry ids as a log's positions");
    return *position;
  }

  int32_t value_id(Json canonical) {
    auto [at, is_new] = value_ids_.try_emplace(canonical, values.size());
    if (is_new) values.push_back({canonical});
    return at->second;
  }

  int32_t record_id(Position position, int32_t value) {
    int32_t* id = &values[value].record;
    if (*id != ABSENT && records[*id].position != position)
      id = &duplicates_.try_emplace({position, value}, ABSENT).first->second;
    if (*id == ABSENT) {
      *id = static_cast<int32_t>(records.size());
      records.push_back({position, value});
    }
    return *id;
  }

 private:
  bool has_integers_ = false;
  std::unordered_map<Json, int32_t> value_ids_;
  std::map<std::pair<Position, int32_t>, int32_t> duplicates_;
};

// An operation's part in a violation: an append or a poll, and the record that it has or lacks.
struct Source {
  const Log* log = nullptr;
  const Operation* op = nullptr;
  const Poll* poll = nullptr;  // null for an append
  int32_t value = ABSENT, record = ABSENT;

  Source() = default;
  Source(const Log& in, const Append& append)
      : log(&in), op(append.op), value(append.value), record(append.record) {}
  Source(const Log& in, const Poll& by, int32_t subject)
      : log(&in),
        op(by.op),
        poll(&by),
        value(subject == ABSENT ? ABSENT : in.records[subject].value),
        record(subject) {}
};

// A contradiction between two operations, or within `wrong`.
struct Violation {
  std::string_view id;  // the type, in `harness.violations`
  Source wrong, first = {};
  std::vector<Source> context = {};
};

// `Counts` in harness/checkers/log/report.py describes these.
struct Counts {
  int64_t acknowledged = 0, trimmed_unread = 0, unread = 0, polls = 0, unread_logs = 0;
  int64_t lagging_reads = 0, missing_results = 0, altered_steps = 0, unchecked_resumes = 0;
  int64_t excused_sends = 0, unresolved_sends = 0, committed_unread = 0, transactions = 0;
  int64_t unexplained_moves = 0;
};

// The logs of a history, and the results of checking them.
struct Logs {
  // `Options` in harness/checkers/log/checker.py describes these.
  bool is_kafka = false, is_run = false, acknowledged_only = false, records_rebalances = false;
  std::function<std::string(Json)> normalize;

  std::deque<Log> all;
  int64_t last_missing_result = -1;  // when the last successful poll without a result ended
  // For an indeterminate transaction, a poll that proves its commit.
  std::unordered_map<const Operation*, Source> commit_proofs;
  std::vector<Violation> violations;
  Counts counts;

  // In `kafka`, the keys 1 and "1" are the same, because polls return them in JSON objects.
  Log& log(Json key) {
    expect(!is_nil(key) && !is_list(key) && !is_object(key), "an integer or a string as the key");
    key = canonical(key);
    Log*& found = by_key_[is_kafka ? unquoted(key) : key];
    if (!found) {
      found = &all.emplace_back();
      found->key = is_kafka ? '"' + std::string(unquoted(key)) + '"' : std::string(key);
    }
    return *found;
  }

  // Returns the same text for equal values. Integers, and strings without escapes, have only one
  // spelling.
  Json canonical(Json text) {
    auto is_digit = [](char c) { return c == '-' || (c >= '0' && c <= '9'); };
    bool is_plain_string = text.starts_with('"') && text.find('\\') == text.npos;
    if (is_plain_string || std::all_of(text.begin(), text.end(), is_digit)) return text;
    std::string& found = normalized_[text];
    if (found.empty()) found = normalize(text);
    return found;
  }
  bool are_equal(Json a, Json b) { return a == b || canonical(a) == canonical(b); }

  Append& add_append(Log& log, const Operation& op, Json text, Json position) {
    int32_t value = log.value_id(canonical(text));
    if (log.values[value].append != ABSENT)
      throw std::invalid_argument(
          "this value was appended before; the values of a log must be unique");
    log.values[value].append = static_cast<int32_t>(log.appends.size());
    int32_t record = is_nil(position) ? ABSENT : log.record_id(log.parse_position(position), value);
    return log.appends.emplace_back(Append{&op, value, record, succeeded(&op)});
  }

  Poll& add_poll(Log& log, const Operation& op, Cursor cursor, Json records) {
    const char* form = "a list of records, [[position, value], ...], or [] if there are none";
    expect(is_list(records), form);
    size_t begin = log.deliveries.size();
    Elements elements(records);
    for (Json record; elements.next(record);) {
      auto [position, value] = expect_pair(record, form);
      log.deliveries.push_back(
          log.record_id(log.parse_position(position), log.value_id(canonical(value))));
    }
    return log.polls.emplace_back(Poll{&op, cursor, begin, log.deliveries.size()});
  }

 private:
  std::unordered_map<std::string_view, Log*> by_key_;
  std::unordered_map<Json, std::string> normalized_;
};

}  // namespace harness::logs
