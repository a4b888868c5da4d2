// Inspects RESP messages: splits requests into arguments, and redacts passwords.
#pragma once

#include <algorithm>
#include <cctype>
#include <charconv>
#include <cstdlib>
#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace harness {

inline std::string to_lower(std::string_view arg) {
  std::string result(arg);
  for (char& c : result)
    if (c >= 'A' && c <= 'Z') c = static_cast<char>(c + 'a' - 'A');
  return result;
}

template <size_t... Sizes>
bool is_one_of(std::string_view text, const char (&... choices)[Sizes]) {
  return ((text == std::string_view(choices, Sizes - 1)) || ...);
}

inline bool is_error(std::string_view reply) {
  return reply.starts_with('-') || reply.starts_with('!');
}

// Returns the number at the start of `text`, or 0.
inline size_t parse_count(std::string_view text) {
  size_t count = 0;
  std::from_chars(text.data(), text.data() + text.size(), count);
  return count;
}

// Splits an inline command into its arguments, which may be quoted.
inline std::vector<std::string> split_inline_args(std::string_view line) {
  std::vector<std::string> args;
  char quote = 0;
  bool in_arg = false;
  for (size_t i = 0; i < line.size(); i++) {
    char c = line[i];
    if (quote == 0 && std::isspace(static_cast<unsigned char>(c))) {
      in_arg = false;
      continue;
    }
    if (!in_arg) args.emplace_back();
    in_arg = true;
    if (quote == 0 && (c == '"' || c == '\'')) {
      quote = c;
    } else if (quote != 0 && c == quote) {
      quote = 0;
    } else if (quote == '"' && c == '\\' && i + 3 < line.size() && line[i + 1] == 'x') {
      args.back() +=
          static_cast<char>(std::strtol(std::string(line.substr(i + 2, 2)).c_str(), nullptr, 16));
      i += 3;
    } else if (quote != 0 && c == '\\' && i + 1 < line.size()) {
      args.back() += line[++i];
    } else {
      args.back() += c;
    }
  }
  return args;
}

// Returns the bulk string at offset `at`, such as "$3\r\nGET\r\n", and advances `at` past it.
// Truncated input yields a truncated or empty string.
inline std::string_view take_bulk_string(std::string_view data, size_t& at) {
  size_t size = 0;
  for (at++; at < data.size() && data[at] >= '0' && data[at] <= '9'; at++)
    size = std::min(10 * size + static_cast<size_t>(data[at] - '0'), data.size());
  size_t begin = std::min(at + 2, data.size());
  std::string_view found = data.substr(begin, size);
  at = std::min(begin + found.size() + 2, data.size());
  return found;
}

// Returns the offset of the first argument of a multibulk request.
inline size_t args_offset(std::string_view request) {
  size_t line_end = request.find('\n');
  return line_end == std::string_view::npos ? request.size() : line_end + 1;
}

// Returns the arguments of a complete request, starting with the command name.
inline std::vector<std::string> split_args(std::string_view request) {
  if (request.empty() || request[0] != '*') return split_inline_args(request);
  std::vector<std::string> args;
  for (size_t at = args_offset(request); at < request.size();)
    args.emplace_back(take_bulk_string(request, at));
  return args;
}

// Returns the command name of a complete request in lower case, or nullopt if the request is empty.
inline std::optional<std::string> command_name(std::string_view request) {
  if (request.empty() || request[0] != '*') {
    std::vector<std::string> args = split_inline_args(request);
    return args.empty() ? std::nullopt : std::optional(to_lower(args[0]));
  }
  size_t at = args_offset(request);
  if (at == request.size()) return std::nullopt;
  return to_lower(take_bulk_string(request, at));
}

// Returns whether a command's arguments may include a password. `name` must be in lower case.
inline bool may_contain_password(const std::string& name) {
  return is_one_of(name, "auth", "hello", "config", "acl", "migrate", "sentinel");
}

// Returns how many leading arguments are safe to record: all, unless they may include a password.
inline size_t count_safe_args(const std::vector<std::string>& args) {
  std::vector<std::string> lowered;
  for (const std::string& arg : args) lowered.push_back(to_lower(arg));
  auto has = [&](std::initializer_list<const char*> names) {
    return std::find_first_of(lowered.begin() + 1, lowered.end(), names.begin(), names.end()) !=
           lowered.end();
  };
  const std::string& name = lowered[0];
  const std::string second = lowered.size() > 1 ? lowered[1] : "";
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
  return args.size();
}

inline void append_bulk_string(std::string& to, std::string_view arg) {
  to.append("$").append(std::to_string(arg.size())).append("\r\n");
  to.append(arg);
  to += "\r\n";
}

constexpr std::string_view REDACTED = "(redacted)";

// Encodes a request with all arguments after the first `shown` redacted.
inline std::string encode_redacted(const std::vector<std::string>& args, size_t shown) {
  std::string result = "*";
  result.append(std::to_string(args.size())).append("\r\n");
  for (size_t i = 0; i < args.size(); i++)
    append_bulk_string(result, i < shown ? args[i] : REDACTED);
  return result;
}

// Redacts the passwords in a CONFIG GET reply.
inline std::string redact_config_reply(std::string_view reply) {
  std::string result(reply);
  for (std::string_view name : {"\r\nrequirepass\r\n$", "\r\nmasterauth\r\n$",
                                "\r\ntls-key-file-pass\r\n$", "\r\ntls-client-key-file-pass\r\n$"})
    for (size_t at = 0; (at = result.find(name, at)) != std::string::npos;) {
      at += name.size() - 1;
      size_t end = at;
      std::string hidden;
      append_bulk_string(hidden, take_bulk_string(result, end).empty() ? "" : REDACTED);
      result.replace(at, end - at, hidden);
    }
  return result;
}

}  // namespace harness
