// What is to be known of a request by its words: whether it may write, and which of them are
// secret.
#pragma once

#include <algorithm>
#include <cctype>
#include <cstdlib>
#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_set>
#include <vector>

namespace harness {

inline std::string lower(std::string_view word) {
  std::string made(word);
  for (char& c : made)
    if (c >= 'A' && c <= 'Z') c = static_cast<char>(c + 'a' - 'A');
  return made;
}

// The words of an inline command, which may be quoted.
inline std::vector<std::string> inline_words(std::string_view line) {
  std::vector<std::string> words;
  char quote = 0;
  bool open = false;
  for (size_t i = 0; i < line.size(); i++) {
    char c = line[i];
    if (quote == 0 && std::isspace(static_cast<unsigned char>(c))) {
      open = false;
      continue;
    }
    if (!open) words.emplace_back();
    open = true;
    if (quote == 0 && (c == '"' || c == '\'')) {
      quote = c;
    } else if (quote != 0 && c == quote) {
      quote = 0;
    } else if (quote == '"' && c == '\\' && i + 3 < line.size() && line[i + 1] == 'x') {
      words.back() +=
          static_cast<char>(std::strtol(std::string(line.substr(i + 2, 2)).c_str(), nullptr, 16));
      i += 3;
    } else if (quote != 0 && c == '\\' && i + 1 < line.size()) {
      words.back() += line[++i];
    } else {
      words.back() += c;
    }
  }
  return words;
}

// The string that begins with its size at `at`, as in "$3\r\nGET\r\n"; moves `at` behind it. No
// more than there is: none, if the size has no end.
inline std::string_view take_string(std::string_view data, size_t& at) {
  size_t size = 0;
  for (at++; at < data.size() && data[at] >= '0' && data[at] <= '9'; at++)
    size = std::min(10 * size + static_cast<size_t>(data[at] - '0'), data.size());
  size_t begin = std::min(at + 2, data.size());
  std::string_view found = data.substr(begin, size);
  at = std::min(begin + found.size() + 2, data.size());
  return found;
}

// Where the words of a request begin that is no inline command.
inline size_t words_begin(std::string_view request) {
  size_t line_end = request.find('\n');
  return line_end == std::string_view::npos ? request.size() : line_end + 1;
}

// The words of a whole request.
inline std::vector<std::string> words_of(std::string_view request) {
  if (request.empty() || request[0] != '*') return inline_words(request);
  std::vector<std::string> words;
  for (size_t at = words_begin(request); at < request.size();)
    words.emplace_back(take_string(request, at));
  return words;
}

// The first word of a whole request in lower case, if it has words.
inline std::optional<std::string> name_of(std::string_view request) {
  if (request.empty() || request[0] != '*') {
    std::vector<std::string> words = inline_words(request);
    return words.empty() ? std::nullopt : std::optional(lower(words[0]));
  }
  size_t at = words_begin(request);
  if (at == request.size()) return std::nullopt;
  return lower(take_string(request, at));
}

// Whether a command leaves the data as it is; `name` in lower case.
inline bool only_asks(const std::string& name) {
  static const std::unordered_set<std::string> KNOWN = {
      "acl",           "asking",      "auth",        "bitcount",       "bitfield_ro",
      "bitpos",        "client",      "cluster",     "command",        "config",
      "dbsize",        "discard",     "dump",        "echo",           "eval_ro",
      "evalsha_ro",    "exec",        "exists",      "expiretime",     "fcall_ro",
      "geodist",       "geohash",     "geopos",      "georadius_ro",   "georadiusbymember_ro",
      "geosearch",     "get",         "getbit",      "getrange",       "hello",
      "hexists",       "hget",        "hgetall",     "hkeys",          "hlen",
      "hmget",         "hrandfield",  "hscan",       "hstrlen",        "hvals",
      "info",          "keys",        "lastsave",    "latency",        "lcs",
      "lindex",        "llen",        "lolwut",      "lpos",           "lrange",
      "memory",        "mget",        "module",      "monitor",        "multi",
      "object",        "pexpiretime", "pfcount",     "ping",           "psubscribe",
      "psync",         "pttl",        "publish",     "pubsub",         "punsubscribe",
      "quit",          "randomkey",   "readonly",    "readwrite",      "replconf",
      "reset",         "role",        "scan",        "scard",          "script",
      "sdiff",         "select",      "sentinel",    "sinter",         "sintercard",
      "sismember",     "slowlog",     "smembers",    "smismember",     "sort_ro",
      "spublish",      "srandmember", "sscan",       "ssubscribe",     "strlen",
      "subscribe",     "substr",      "sunion",      "sunsubscribe",   "sync",
      "time",          "touch",       "ttl",         "type",           "unsubscribe",
      "unwatch",       "wait",        "waitaof",     "watch",          "xinfo",
      "xlen",          "xpending",    "xrange",      "xread",          "xrevrange",
      "zcard",         "zcount",      "zdiff",       "zinter",         "zintercard",
      "zlexcount",     "zmscore",     "zrandmember", "zrange",         "zrangebylex",
      "zrangebyscore", "zrank",       "zrevrange",   "zrevrangebylex", "zrevrangebyscore",
      "zrevrank",      "zscan",       "zscore",      "zunion"};
  return KNOWN.count(name) > 0;
}

inline bool may_have_secrets(const std::string& name) {
  static const std::unordered_set<std::string> KNOWN = {"auth", "hello",   "config",
                                                        "acl",  "migrate", "sentinel"};
  return KNOWN.count(name) > 0;
}

// How many words of a request may be shown: all, unless a password is among them.
inline size_t shown_words(const std::vector<std::string>& words) {
  std::vector<std::string> plain;
  for (const std::string& word : words) plain.push_back(lower(word));
  auto has = [&](std::initializer_list<const char*> names) {
    return std::find_first_of(plain.begin() + 1, plain.end(), names.begin(), names.end()) !=
           plain.end();
  };
  const std::string& name = plain[0];
  const std::string second = plain.size() > 1 ? plain[1] : "";
  if (name == "auth") return 1;
  if (name == "hello" && has({"auth"})) return 2;
  if (name == "config" && second == "set" &&
      has({"requirepass", "masterauth", "masteruser", "user", "tls-key-file-pass",
           "tls-client-key-file-pass"}))
    return 2;
  if (name == "acl" && second == "setuser") return 2;
  if (name == "migrate" && has({"auth", "auth2"})) return 1;
  if (name == "sentinel" && has({"auth-pass", "auth-user", "sentinel-pass", "sentinel-user"}))
    return 2;
  return words.size();
}

inline void append_word(std::string& to, std::string_view word) {
  to.append("$").append(std::to_string(word.size())).append("\r\n");
  to.append(word);
  to += "\r\n";
}

constexpr std::string_view REDACTED = "(redacted)";

// A request whose words after the first `shown` are replaced.
inline std::string redacted(const std::vector<std::string>& words, size_t shown) {
  std::string made = "*";
  made.append(std::to_string(words.size())).append("\r\n");
  for (size_t i = 0; i < words.size(); i++) append_word(made, i < shown ? words[i] : REDACTED);
  return made;
}

// A reply of CONFIG GET whose passwords are replaced.
inline std::string without_passwords(std::string_view reply) {
  std::string made(reply);
  for (std::string_view name : {"\r\nrequirepass\r\n$", "\r\nmasterauth\r\n$",
                                "\r\ntls-key-file-pass\r\n$", "\r\ntls-client-key-file-pass\r\n$"})
    for (size_t at = 0; (at = made.find(name, at)) != std::string::npos;) {
      at += name.size() - 1;
      size_t end = at;
      std::string hidden;
      append_word(hidden, take_string(made, end).empty() ? "" : REDACTED);
      made.replace(at, end - at, hidden);
    }
  return made;
}

}  // namespace harness
