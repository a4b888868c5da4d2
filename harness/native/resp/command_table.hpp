// The facts about commands that the proxy needs.
// `plugins/applications/faults/proxy_commands.py` supplies them.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <unordered_map>
#include <vector>

#include "resp/commands.hpp"

namespace harness {

// Locates keys among a command's arguments
// (https://redis.io/docs/latest/develop/reference/key-specs).
struct KeySpec {
  int64_t start = 1;         // the index at which the keys, or the search for `keyword`, begin
  std::string keyword = {};  // in lower case; a negative `start` searches backwards
  int64_t last = 0, step = 1, limit = 0;
  int64_t count_at = -1, first = 0;  // the offsets of `numkeys`, if any, and of the first key

  std::vector<size_t> indexes(const std::vector<std::string>& args) const {
    int64_t size = std::ssize(args), begin = start < 0 ? size + start : start;
    auto exists = [&](int64_t at) { return at > 0 && at < size; };
    if (!keyword.empty()) {
      while (exists(begin) && to_lower(args[begin]) != keyword) begin += start < 0 ? -1 : 1;
      if (!exists(begin++)) return {};
    }
    int64_t end = begin + last + (last < 0 ? (size - begin) / std::max<int64_t>(limit, 1) : 0);
    if (count_at >= 0) {
      if (!exists(begin + count_at)) return {};
      int64_t count = std::min(parse_count(args[begin + count_at]), args.size());
      begin += first;
      end = begin + (count - 1) * step;
    }
    std::vector<size_t> found;
    for (; exists(begin) && begin <= end; begin += std::max<int64_t>(step, 1))
      found.push_back(begin);
    return found;
  }
};

// The defaults describe an unknown command, which may write the key in its first argument.
struct CommandFacts {
  std::string category = "@write";  // or "@read", "@connection", or empty
  std::vector<KeySpec> keys = {KeySpec{}};
  bool has_subcommands = false;
  bool is_ordinary = false;  // a built-in read or write that neither blocks nor runs a script
};

struct CommandTable {
  std::unordered_map<std::string, CommandFacts> by_name;  // such as "get" or "object|encoding"
  CommandFacts unknown;

  const CommandFacts& find(const std::string& name, std::string_view request) const {
    auto command = by_name.find(name);
    if (command == by_name.end()) return unknown;
    if (!command->second.has_subcommands) return command->second;
    std::vector<std::string> args = split_args(request);
    auto subcommand = args.size() > 1 ? by_name.find(name + "|" + to_lower(args[1])) : command;
    return (subcommand == by_name.end() ? command : subcommand)->second;
  }
};

}  // namespace harness
