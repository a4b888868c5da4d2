// Seeded property tests of the `command` fault, against a model of a server. Run by test_core.py,
// with sanitizers.
#include <doctest/doctest.h>

#include <random>

#include "resp/interceptor.hpp"

using namespace harness;

namespace {

using Args = std::vector<std::string>;
const std::string INJECTED = "-LOADING injected\r\n";

std::string bulk(const std::string& text) {
  std::string result;
  append_bulk_string(result, text);
  return result;
}

// A server with transactions and pushes. Its replies repeat the last argument of each command. It
// rejects commands on keys that begin with `rejected_prefix`, as a loading server does.
struct ModelServer {
  std::string rejected_prefix = "none";
  bool rejects_exec = false, names_unknown_commands = true;
  std::vector<Args> executed, queued;
  bool in_multi = false, aborted = false;

  std::string execute(const Args& args) {
    const std::string& name = args[0];
    if (name == "MULTI") {
      in_multi = true;
      return "+OK\r\n";
    }
    if (name == "EXEC" || name == "DISCARD") return end_transaction(name);
    if (name != "SET" || args[1].starts_with(rejected_prefix)) {
      aborted = in_multi;
      if (name == "SET") return INJECTED;
      return "-ERR unknown command" + (names_unknown_commands ? " '" + name + "'" : "") + "\r\n";
    }
    (in_multi ? queued : executed).push_back(args);
    if (in_multi) return "+QUEUED\r\n";
    if (args[2].size() % 5 == 0) return ">1\r\n-push\r\n-WRONGTYPE real\r\n";
    return bulk(args[2]);
  }

  std::string end_transaction(const std::string& name) {
    std::vector<Args> commands = std::exchange(queued, {});
    bool failed = std::exchange(aborted, false);
    in_multi = false;
    if (name == "DISCARD") return "+OK\r\n";
    if (rejects_exec) return "-EXECABORT Transaction discarded because of: " + INJECTED.substr(1);
    if (failed) return "-EXECABORT\r\n";
    executed.insert(executed.end(), commands.begin(), commands.end());
    return ":" + std::to_string(commands.size()) + "\r\n";
  }
};

// Returns commands and transactions whose values look like RESP and like the reply to a marker.
std::vector<Args> random_commands(std::mt19937& rng) {
  std::vector<Args> commands;
  auto add_write = [&] {
    std::string value = "\r\n-ERR unknown command 'harness-fault-1-'\r\n*1\r\n";
    commands.push_back({"SET", rng() % 6 ? "other" : "hit:1", value.substr(0, rng() % 50)});
  };
  while (commands.size() < 30) {
    bool transaction = rng() % 4 == 0;
    if (transaction) commands.push_back({"MULTI"});
    for (size_t count = 1 + rng() % 3; count > 0; count--) add_write();
    if (transaction) commands.push_back({"EXEC"});
  }
  return commands;
}

std::string encode(const std::vector<Args>& commands) {
  std::string result;
  for (const Args& args : commands) result += encode_redacted(args, args.size());
  return result;
}

std::string replies_of(ModelServer& server, const std::vector<Args>& commands) {
  std::string result;
  for (const Args& args : commands) result += server.execute(args);
  return result;
}

// An interceptor between a client and a model server. Both streams arrive in random chunks.
struct Scenario final : InterceptedConnection {
  InterceptorSettings settings;
  CommandRules& rules = settings.rules;
  CommandInterceptor interceptor{*this, settings, "n1"};
  ModelServer server;
  MessageSplitter splitter{Sender::CLIENT};
  std::string forwarded, partial, in_flight, received, lost;
  size_t delays = 0, notes = 0, resets = 0;
  bool protocol_error = false;

  void add_rule(CommandAction action, Args commands = {}, std::string key = "hit:*") {
    CommandRule& rule = rules.active.emplace_back();
    rule.id = 1;
    rule.action = action;
    rule.commands = std::move(commands);
    rule.key_pattern = std::move(key);
    rule.error = "LOADING injected";
  }

  // Sends all requests, and calls `between_chunks` after each step.
  template <typename Callback>
  void run(std::mt19937& rng, std::string requests, Callback between_chunks) {
    while (!requests.empty() || !in_flight.empty()) {
      std::string& stream = rng() % 2 ? requests : in_flight;
      std::string chunk = stream.substr(0, 1 + rng() % (rng() % 2 ? 8 : 300));
      stream.erase(0, chunk.size());
      &stream == &requests ? interceptor.on_request(chunk) : interceptor.on_reply(chunk);
      between_chunks();
    }
  }

  void forward_requests(std::string_view bytes) override {
    forwarded += bytes;
    for (size_t at = 0; at < bytes.size() && !protocol_error;) {
      size_t from = at;
      auto found = splitter.scan(bytes, at);
      protocol_error = found == MessageSplitter::Result::NOT_RESP;
      partial += bytes.substr(from, at - from);
      if (found == MessageSplitter::Result::COMPLETE)
        in_flight += server.execute(split_args(std::exchange(partial, {})));
    }
  }
  void delay_requests(const CommandRule&) override { delays++; }
  void forward_replies(std::string_view bytes, bool is_lost) override {
    (is_lost ? lost : received) += bytes;
  }
  void on_injected(CommandAction) override { notes++; }
  void sever(const CommandRule&, bool drained) override { resets += drained; }
};

bool is_hit(const Args& args) { return args.size() > 1 && args[1] == "hit:1"; }

}  // namespace

TEST_CASE("injected errors look like those of a server that rejects the commands itself") {
  for (uint32_t seed = 0; seed < 400; seed++) {
    CAPTURE(seed);
    std::mt19937 rng(seed);
    Scenario scenario;
    ModelServer reference;
    scenario.server.names_unknown_commands = seed % 3 != 0;
    reference.rejects_exec = seed % 4 == 0;
    if (reference.rejects_exec) {
      scenario.add_rule(CommandAction::ERROR, {"exec"}, "");
    } else {
      scenario.add_rule(CommandAction::ERROR);
      reference.rejected_prefix = "hit:";
    }
    std::vector<Args> commands = random_commands(rng);
    scenario.run(rng, encode(commands), [] {});
    CHECK(scenario.received == replies_of(reference, commands));
    CHECK(scenario.server.executed == reference.executed);
    CHECK(scenario.notes == scenario.rules.active[0].affected);
  }
}

TEST_CASE("a rule that comes and goes in the middle of messages rejects only whole commands") {
  uint64_t total = 0;
  for (uint32_t seed = 0; seed < 400; seed++) {
    CAPTURE(seed);
    std::mt19937 rng(seed);
    Scenario scenario;
    std::vector<Args> commands;
    std::vector<std::string> replies;
    for (size_t i = 0; i < 30; i++) {
      commands.push_back({"SET", "hit:1", "v" + std::to_string(i)});
      replies.push_back(bulk(commands.back()[2]));
    }
    scenario.run(rng, encode(commands), [&] {
      scenario.rules.active.clear();
      if (rng() % 2) scenario.add_rule(CommandAction::ERROR);
    });
    std::string expected;
    for (size_t i = 0; i < commands.size(); i++) {
      const std::vector<Args>& done = scenario.server.executed;
      expected += std::count(done.begin(), done.end(), commands[i]) ? replies[i] : INJECTED;
    }
    CHECK(scenario.received == expected);
    total += scenario.notes;
  }
  CHECK(total > 1000);
}

TEST_CASE("a drop executes a prefix of the commands, and delivers a prefix of the replies") {
  for (uint32_t seed = 0; seed < 400; seed++) {
    CAPTURE(seed);
    std::mt19937 rng(seed);
    bool drops_reply = seed % 2;
    Scenario scenario;
    scenario.add_rule(drops_reply ? CommandAction::DROP_REPLY : CommandAction::DROP_REQUEST);
    std::vector<Args> commands = random_commands(rng);
    commands.push_back({"SET", "hit:1", "last"});
    scenario.run(rng, encode(commands), [] {});
    ModelServer reference;
    auto next = std::find_if(commands.begin(), commands.end(), is_hit);
    std::string before = replies_of(reference, {commands.begin(), next}), dropped;
    if (drops_reply) {
      for (dropped = reference.execute(*next); reference.in_multi;)
        before += std::exchange(dropped, reference.execute(*++next));
      CHECK(before.starts_with(scenario.received));
    }
    CHECK(scenario.received + scenario.lost == before + dropped);
    CHECK((drops_reply || scenario.lost.empty()));
    CHECK(scenario.server.executed == reference.executed);
    CHECK(scenario.resets == 1);
  }
}

TEST_CASE("a transaction loses one reply, wherever in it the rule starts") {
  for (uint32_t seed = 0; seed < 400; seed++) {
    CAPTURE(seed);
    std::mt19937 rng(seed);
    Scenario scenario;
    const Args hit = {"SET", "hit:1", "v"};
    std::string multi = seed % 2 ? "MULTI\r\n" : encode({{"MULTI"}});
    std::string before = encode(random_commands(rng)) + multi + encode({hit});
    size_t start = before.size() - rng() % (multi.size() + encode({hit}).size());
    scenario.run(rng, before.substr(0, start), [] {});
    size_t executed = scenario.server.executed.size();
    scenario.add_rule(CommandAction::DROP_REPLY);
    bool commits = seed % 3 != 0;
    std::string rest = encode({hit, hit, {commits ? "EXEC" : "DISCARD"}});
    scenario.run(rng, before.substr(start) + rest, [] {});
    CHECK(scenario.server.executed.size() == executed + (commits ? 3 : 0));
    CHECK(scenario.resets == size_t(commits));
    CHECK(scenario.rules.active[0].affected == uint64_t(commits));
  }
}

TEST_CASE("a delay changes no byte, even of traffic that is not RESP") {
  for (uint32_t seed = 0; seed < 400; seed++) {
    CAPTURE(seed);
    std::mt19937 rng(seed);
    Scenario scenario;
    scenario.add_rule(CommandAction::DELAY);
    std::vector<Args> commands = random_commands(rng);
    std::string requests = encode(commands) + "*2\r\n\x01" + encode(commands);
    scenario.run(rng, requests, [] {});
    CHECK(scenario.forwarded == requests);
    CHECK(scenario.delays == size_t(std::count_if(commands.begin(), commands.end(), is_hit)));
  }
}

TEST_CASE("any key specification yields only indexes of arguments") {
  std::mt19937 rng(0);
  auto number = [&] { return static_cast<int64_t>(rng() % 9) - 3; };
  const Args choices = {"keys", "0", "2", "-1", "18446744073709551615", ""};
  for (int i = 0; i < 5000; i++) {
    KeySpec spec{number(), rng() % 2 ? "keys" : "", number(), number(), number(), number(),
                 number()};
    Args args(1 + rng() % 6);
    for (std::string& arg : args) arg = choices[rng() % choices.size()];
    for (size_t at : spec.indexes(args)) CHECK((at > 0 && at < args.size()));
  }
}

TEST_CASE("count, probability and node limit a rule") {
  CommandRules rules;
  CommandRule& rule = rules.active.emplace_back();
  rule.node = "n1";
  rule.probability = 0.25;
  rule.max_affected = 500;
  CHECK(rules.select("n2", {"get", "a"}, {}) == nullptr);
  CHECK(rules.select("n1", {"hello", "3"}, {"@connection"}) == nullptr);
  for (int i = 0; i < 1000; i++) rules.select("n1", {"get", "a"}, {});
  CHECK((rule.affected > 180 && rule.affected < 320));
  for (int i = 0; i < 4000; i++) rules.select("n1", {"get", "a"}, {});
  CHECK(rule.matched == 5000);
  CHECK(rule.affected == 500);
}
