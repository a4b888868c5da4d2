// Selects the commands that a `command` fault acts on, by name and by key.
#pragma once

#include <fnmatch.h>

#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <random>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "resp/commands.hpp"

namespace harness {

// Where the keys are among a command's arguments.
enum class KeyLayout : uint8_t {
  NONE,
  FIRST,
  SECOND,
  FIRST_TWO,
  ALL,
  ALL_BUT_FIRST,
  ALL_BUT_LAST,
  PAIRS,              // MSET key value key value
  COUNTED,            // LMPOP numkeys key key
  COUNTED_SECOND,     // EVAL script numkeys key key
  FIRST_AND_COUNTED,  // ZUNIONSTORE destination numkeys key key
  STREAMS             // XREAD STREAMS key key id id
};

// Returns the layout of a command, given in lower case. Most commands, including those of modules,
// have one key in the first argument. Channels count as keys.
inline KeyLayout key_layout(const std::string& name) {
  static const auto LAYOUTS = [] {
    std::unordered_map<std::string, KeyLayout> layouts;
    auto add = [&](KeyLayout layout, std::string_view names) {
      for (const std::string& each : split_inline_args(names)) layouts[each] = layout;
    };
    add(KeyLayout::NONE,
        "acl auth bgsave client cluster command config debug echo failover flushall flushdb "
        "function hello info keys latency lolwut migrate module ping psync pubsub replconf "
        "replicaof scan script select sentinel shutdown slaveof slowlog swapdb wait waitaof");
    add(KeyLayout::SECOND, "memory object xgroup xinfo");
    add(KeyLayout::FIRST_TWO,
        "blmove brpoplpush copy geosearchstore lcs lmove rename renamenx rpoplpush smove "
        "zrangestore");
    add(KeyLayout::ALL,
        "del exists mget pfcount pfmerge psubscribe punsubscribe sdiff sdiffstore sinter "
        "sinterstore ssubscribe subscribe sunion sunionstore sunsubscribe touch unlink unsubscribe "
        "watch");
    add(KeyLayout::ALL_BUT_FIRST, "bitop");
    add(KeyLayout::ALL_BUT_LAST, "blpop brpop bzpopmax bzpopmin");
    add(KeyLayout::PAIRS, "mset msetnx");
    add(KeyLayout::COUNTED, "lmpop sintercard zdiff zinter zintercard zmpop zunion");
    add(KeyLayout::COUNTED_SECOND, "blmpop bzmpop eval eval_ro evalsha evalsha_ro fcall fcall_ro");
    add(KeyLayout::FIRST_AND_COUNTED, "zdiffstore zinterstore zunionstore");
    add(KeyLayout::STREAMS, "xread xreadgroup");
    return layouts;
  }();
  auto found = LAYOUTS.find(name);
  return found == LAYOUTS.end() ? KeyLayout::FIRST : found->second;
}

// Returns the indexes of the keys in `args`, whose first element is the command name in lower case.
inline std::vector<size_t> key_indexes(const std::vector<std::string>& args) {
  std::vector<size_t> found;
  size_t size = args.size();
  auto add = [&](size_t from, size_t count, size_t step = 1) {
    for (size_t at = from; count > 0 && at < size; at += step, count--) found.push_back(at);
  };
  auto add_counted = [&](size_t at) {
    if (at < size) add(at + 1, std::strtoul(args[at].c_str(), nullptr, 10));
  };
  switch (key_layout(args[0])) {
    case KeyLayout::NONE:
      break;
    case KeyLayout::FIRST:
      add(1, 1);
      break;
    case KeyLayout::SECOND:
      add(2, 1);
      break;
    case KeyLayout::FIRST_TWO:
      add(1, 2);
      break;
    case KeyLayout::ALL:
      add(1, size);
      break;
    case KeyLayout::ALL_BUT_FIRST:
      add(2, size);
      break;
    case KeyLayout::ALL_BUT_LAST:
      add(1, size - 2);
      break;
    case KeyLayout::PAIRS:
      add(1, size, 2);
      break;
    case KeyLayout::COUNTED:
      add_counted(1);
      break;
    case KeyLayout::FIRST_AND_COUNTED:
      add(1, 1);
      [[fallthrough]];
    case KeyLayout::COUNTED_SECOND:
      add_counted(2);
      break;
    case KeyLayout::STREAMS:
      // The names of a group and a consumer come first, and could be "streams" too.
      for (size_t at = args[0] == "xread" ? 1 : 4; at < size && found.empty(); at++)
        if (to_lower(args[at]) == "streams") add(at + 1, (size - at - 1) / 2);
  }
  return found;
}

// Returns whether a command sets up a connection or delimits a transaction. A rule acts on such a
// command only if it names it, so that a rule for all commands reaches the application's own work.
inline bool is_connection_command(const std::string& name) {
  static const std::unordered_set<std::string_view> COMMANDS = {
      "asking", "auth",   "client",   "cluster", "command",  "discard",   "exec",     "hello",
      "info",   "multi",  "ping",     "quit",    "readonly", "readwrite", "replconf", "reset",
      "role",   "select", "sentinel", "unwatch", "psync",    "sync"};
  return COMMANDS.count(name) > 0;
}

// Returns whether a command is the one that `selector` names, or belongs to its category. "@write"
// has all commands that may change data, including scripts. "@read" has those that only read it.
inline bool is_selected(const std::string& selector, const std::string& name) {
  static const std::unordered_set<std::string_view> READ_NO_DATA = {
      "acl",    "config", "echo",    "lastsave", "latency", "module", "monitor", "publish",
      "pubsub", "script", "slowlog", "spublish", "time",    "wait",   "waitaof", "watch"};
  if (selector == "@write") return !is_read_only(name);
  if (selector != "@read") return selector == name;
  return is_read_only(name) && !is_connection_command(name) && !name.ends_with("subscribe") &&
         READ_NO_DATA.count(name) == 0;
}

enum class CommandAction : uint8_t { DELAY, DROP_REQUEST, DROP_REPLY, ERROR };
// The names of the actions, in the same order. The recording and the Python code use them.
constexpr std::string_view ACTION_NAMES[] = {"delay", "drop-request", "drop-reply", "error"};

// An active `command` fault.
struct CommandRule {
  uint64_t id = 0;
  CommandAction action = CommandAction::DELAY;
  std::string node;                   // the destination; empty for all
  std::vector<std::string> commands;  // for `is_selected`; empty for all but connection commands
  std::string key_pattern;            // a glob; empty for all commands, with or without keys
  std::string error;                  // the reply of ERROR, without the type byte and CRLF
  // DELAY: how long the request is held. Drops: how long the connection is silent before its reset.
  int64_t delay_ns = 0;
  uint64_t max_affected = UINT64_MAX;
  double probability = 1;
  uint64_t matched = 0, affected = 0;

  bool matches(const std::string& destination, const std::vector<std::string>& args) const {
    if (!node.empty() && node != destination) return false;
    auto selects = [&](const std::string& each) { return is_selected(each, args[0]); };
    if (commands.empty() ? is_connection_command(args[0])
                         : std::none_of(commands.begin(), commands.end(), selects))
      return false;
    if (key_pattern.empty()) return true;
    std::vector<size_t> keys = key_indexes(args);
    return std::any_of(keys.begin(), keys.end(), [&](size_t at) {
      return fnmatch(key_pattern.c_str(), args[at].c_str(), 0) == 0;
    });
  }
};

// The active rules of a proxy, oldest first.
struct CommandRules {
  std::vector<CommandRule> active;
  std::mt19937_64 rng;

  // Returns the first rule that acts on a command, or nullptr, and updates the rules' counters.
  // A command that is `queued` in a transaction loses its reply only at EXEC; see `count_deferred`.
  const CommandRule* select(const std::string& destination, const std::vector<std::string>& args,
                            bool queued = false) {
    for (CommandRule& rule : active) {
      if (!rule.matches(destination, args)) continue;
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
