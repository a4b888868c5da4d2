// Selects the commands that a `command` fault acts on, by name and by key.
#pragma once

#include <fnmatch.h>

#include <algorithm>
#include <cstdint>
#include <random>
#include <string>
#include <vector>

#include "resp/command_table.hpp"

namespace harness {

enum class CommandAction : uint8_t { DELAY, DROP_REQUEST, DROP_REPLY, ERROR };
// The names of the actions, in the same order. The recording and the Python code use them.
constexpr std::string_view ACTION_NAMES[] = {"delay", "drop-request", "drop-reply", "error"};

// An active `command` fault.
struct CommandRule {
  uint64_t id = 0;
  CommandAction action = CommandAction::DELAY;
  std::string node;                   // the destination; empty for all
  std::vector<std::string> commands;  // names or categories; empty for all but "@connection"
  std::string key_pattern;            // a glob; empty for all commands, with or without keys
  std::string error;                  // the reply of ERROR, without the type byte and CRLF
  // DELAY: how long the request is held. Drops: how long the connection is silent before its reset.
  int64_t delay_ns = 0;
  uint64_t max_affected = UINT64_MAX;
  double probability = 1;
  uint64_t matched = 0, affected = 0;

  bool matches(const std::string& destination, const std::vector<std::string>& args,
               const CommandFacts& facts) const {
    if (!node.empty() && node != destination) return false;
    auto selects = [&](const std::string& each) {
      return each == args[0] || each == facts.category;
    };
    if (commands.empty() ? facts.category == "@connection"
                         : std::none_of(commands.begin(), commands.end(), selects))
      return false;
    if (key_pattern.empty()) return true;
    for (const KeySpec& spec : facts.keys)
      for (size_t at : spec.indexes(args))
        if (fnmatch(key_pattern.c_str(), args[at].c_str(), 0) == 0) return true;
    return false;
  }
};

// The active rules of a proxy, oldest first.
struct CommandRules {
  std::vector<CommandRule> active;
  std::mt19937_64 rng;

  // Returns the first rule that acts on a command, or nullptr, and updates the rules' counters.
  // A command that is `queued` in a transaction loses its reply only at EXEC; see `count_deferred`.
  const CommandRule* select(const std::string& destination, const std::vector<std::string>& args,
                            const CommandFacts& facts, bool queued = false) {
    for (CommandRule& rule : active) {
      if (!rule.matches(destination, args, facts)) continue;
      rule.matched++;
      if (rule.affected == rule.max_affected) continue;
      if (static_cast<double>(rng() >> 11) * 0x1p-53 >= rule.probability) continue;
      if (!queued || rule.action != CommandAction::DROP_REPLY) rule.affected++;
      return &rule;
    }
    return nullptr;
  }

  // Counts a transaction whose reply is dropped as one affected command, and returns the rule.
  // Returns nullptr if the rule was removed or has reached its limit since `select` returned it.
  const CommandRule* count_deferred(uint64_t id) {
    for (CommandRule& rule : active) {
      if (rule.id != id || rule.affected == rule.max_affected) continue;
      rule.affected++;
      return &rule;
    }
    return nullptr;
  }
};

}  // namespace harness
