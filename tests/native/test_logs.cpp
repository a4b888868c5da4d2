// Runs the checker of ordered logs on correct and arbitrary histories, without Python. Run by
// test_core.py, with sanitizers. tests/checkers/log compares the verdicts with oracles.
#include <doctest/doctest.h>

#include <random>

#include "log/analysis.hpp"
#include "log/kafka_reader.hpp"
#include "log/log_reader.hpp"
#include "log/report.hpp"
#include "log/transactions.hpp"

using namespace harness;
using std::to_string;

namespace {

// A history of one log. Unless `is_correct`, some of its numbers and outcomes are random.
struct RandomHistory {
  std::mt19937 rng;
  bool is_kafka, is_correct;
  std::deque<std::string> texts = {};  // the operations refer to these
  std::vector<std::string_view> names = {};
  std::vector<Operation> operations = {};
  int length = 0;

  bool deviates() { return !is_correct && rng() % 8 == 0; }
  std::string number(int correct) { return to_string(deviates() ? rng() % 12 : correct); }

  void add(std::string_view f, std::string invoked, std::string completed) {
    Operation op{};
    op.call = 2 * static_cast<int64_t>(operations.size());
    op.ret = op.call + (deviates() ? 7 : 1);
    op.process = static_cast<int32_t>(is_correct ? operations.size() : rng() % 3);
    op.ended = CompletionType::ok;
    if (deviates()) op.ended = rng() % 2 ? CompletionType::info : CompletionType::fail;
    if (!is_correct && rng() % 100 == 0) completed = rng() % 2 ? "[[]]" : "null";
    op.invoked = texts.emplace_back(invoked);
    op.completed = texts.emplace_back(completed);
    operations.push_back(op);
    names.push_back(f);
  }

  std::string records() {
    std::string found;
    for (int i = 0; i < length; i++)
      if (!deviates()) found += (found.empty() ? "[" : ",[") + number(i) + "," + number(i) + "]";
    return "[" + found + "]";
  }

  void add_log_operation() {
    std::string value = to_string(length);
    if (deviates())
      add("trim", "[0," + number(length / 2) + "]", "null");
    else if (rng() % 2)
      add("append", "[0," + value + "]", "[0,[" + value + "," + number(length++) + "]]");
    else
      add(rng() % 2 ? "poll" : "read", deviates() ? "[0,2]" : "[0,null]", "[0," + records() + "]");
  }

  void add_kafka_operation() {
    if (deviates()) return add(rng() % 2 ? "assign" : "subscribe", "[0]", "[0]");
    std::string value = to_string(length), poll = R"([["poll",{"0":)" + records() + "}]";
    if (rng() % 2) return add("poll", R"([["poll"]])", poll + "]");
    add("txn", R"([["poll"],["send",0,)" + value + "]]",
        poll + R"(,["send",0,[)" + number(length++) + "," + value + "]]]");
  }
};

// Returns the types of the violations in a random history, or "malformed".
std::set<std::string_view> check_random_history(uint32_t seed, bool is_correct) {
  RandomHistory history{std::mt19937(seed), seed % 2 == 0, is_correct};
  for (uint32_t i = 0; i < seed % 17; i++)
    history.is_kafka ? history.add_kafka_operation() : history.add_log_operation();
  logs::Logs found;
  found.is_kafka = history.is_kafka;
  found.is_run = seed % 3 == 0;
  found.acknowledged_only = seed % 5 == 0;
  logs::KafkaReader kafka(found, history.operations);
  try {
    for (size_t i = 0; i < history.operations.size(); i++)
      found.is_kafka ? kafka.read(history.operations[i], history.names[i], {})
                     : logs::read_log_operation(found, history.operations[i], history.names[i]);
  } catch (const std::invalid_argument&) {
    return {"malformed"};
  }
  if (found.is_kafka) logs::infer_commits(found);
  for (logs::Log& log : found.all) logs::LogAnalysis(found, log).run();
  logs::find_read_cycle(found, history.operations);
  std::string report = logs::ReportWriter().write(found, 2);
  std::set<std::string_view> types;
  for (const logs::Violation& each : found.violations) types.insert(each.id);
  for (std::string_view type : types) CHECK(report.find(type) != std::string::npos);
  return types;
}

}  // namespace

TEST_CASE("a correct log has no violations") {
  for (uint32_t seed = 0; seed < 100; seed++) CHECK(check_random_history(seed, true).empty());
}

TEST_CASE("arbitrary replies reach every type of violation safely") {
  std::set<std::string_view> types;
  for (uint32_t seed = 0; seed < 1500; seed++) types.merge(check_random_history(seed, false));
  CHECK(types.erase("malformed") == 1);
  CHECK(types.size() == 13);
}
