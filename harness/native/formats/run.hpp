// Scans the history of a run into the columns of `harness.history.table`.
//
// Only the exact layout that the harness writes is supported. The fields after `value` are not
// parsed: their text identifies an operation's kind, and Python decodes one example of each kind.
#pragma once
#include <deque>

#include "formats/operations.hpp"

namespace harness {

using Column = std::vector<int64_t>;

// Returns the length of the prefix `[key,` if a valid JSON value is an integer key with a number,
// null or a flat list of those. Returns 0 for any other value.
inline size_t key_prefix_size(std::string_view value) {
  JsonScanner json(value);
  if (!json.consume("[") || json.consume_unsigned() < 0 || !json.consume(",")) return 0;
  size_t size = json.position() - value.data();
  bool is_list = json.consume("[");
  for (const char* at = json.position(); at < &value.back() - is_list; at++)
    if (!(*at >= '0' && *at <= '9') && *at != 'n' && *at != 'u' && *at != 'l' &&
        !(is_list && *at == ','))
      return 0;
  return size;
}

class RunScanner {
 public:
  static constexpr int64_t NEVER = INT64_MAX;  // `ret` and `ended` without a completion

  // Assigns dense ids to texts. It copies them, so that lookups do not reload pages of the file.
  class Ids {
   public:
    int64_t of(std::string_view text) {
      auto known = ids_.find(text);
      return known != ids_.end() ? known->second : ids_[texts_.emplace_back(text)] = unique();
    }
    int64_t unique() { return count_++; }

   private:
    std::deque<std::string> texts_;
    std::unordered_map<std::string_view, int64_t> ids_;
    int64_t count_ = 0;
  };

  struct Row {
    size_t line, end_line;   // byte offsets; `end_line` is 0 without a completion
    std::string_view value;  // of the completion if it is ok, and otherwise of the invocation
    int32_t f;
    CompletionType ended;
  };

  std::deque<Row> rows;
  Column call, ret, began, ended, kind, process, key;
  Column nemesis;                  // the byte offset of each nemesis event
  std::vector<std::string> names;  // function names, by id

  // `progress` is called with the number of bytes read so far. Throws `UnsupportedInput`.
  template <typename Progress>
  RunScanner(std::string_view text, Progress progress) {
    for (Column* column : {&call, &ret, &began, &ended, &kind, &process, &key})
      column->reserve(text.size() / MIN_OPERATION_BYTES);  // untouched pages cost no memory
    for (size_t at = 0, end; at < text.size(); at = end + 1, index_++) {
      require((end = text.find('\n', at)) != text.npos);
      add_line(text.substr(at, end - at), at);
      progress(at);
    }
    for (const Client& each : clients_)
      if (each.row >= 0) kind[each.row] = kinds_.of(each.kind);
  }

 private:
  static constexpr size_t MIN_OPERATION_BYTES = 150;
  struct Client {
    int64_t row = -1;  // the operation in flight
    std::string kind, key_prefix;
  };
  std::vector<Client> clients_;
  Ids kinds_, processes_, keys_, functions_;
  int64_t index_ = 0, time_ = 0;

  static void require(bool is_supported) {
    if (!is_supported) throw UnsupportedInput();
  }

  void add_line(std::string_view line, size_t offset) {
    JsonScanner json(line);
    require(json.consume("{\"index\":") && json.consume_unsigned() == index_);
    require(json.consume(",\"time\":"));
    int64_t previous = std::exchange(time_, json.consume_unsigned());
    require(time_ >= previous && json.consume(",\"type\":"));
    std::string_view type = json.consume_string();
    require(json.consume(",\"process\":"));
    if (json.consume("\"nemesis\"")) return nemesis.push_back(offset);
    const char* digits = json.position();
    require(json.peek() > ' ' && json.consume_unsigned() >= 0);
    size_t id = processes_.of({digits, json.position()});
    require(json.consume(",\"f\":"));
    std::string_view f = json.consume_string();
    std::string_view value = json.consume(",\"value\":") ? json.consume_value() : "null";

    Client& client = id == clients_.size() ? clients_.emplace_back() : clients_[id];
    bool is_invocation = equals_literal(type, "invoke");
    require(is_invocation == (client.row < 0));
    client.kind.append(type) += '\n';
    client.kind.append(f) += '\n';
    client.kind.append(line.substr(json.position() - line.data())) += '\n';
    is_invocation ? invoke(id, f, value, offset) : complete(client, type, value, offset);
  }

  void invoke(size_t id, std::string_view f, std::string_view value, size_t offset) {
    Client& client = clients_[id];
    client.row = rows.size();
    client.key_prefix = value.substr(0, key_prefix_size(value));
    size_t function = functions_.of(f);
    if (function == names.size()) require(names.emplace_back(f).find('\\') == f.npos);
    rows.push_back({offset, 0, value, static_cast<int32_t>(function), CompletionType::info});
    call.push_back(index_);
    began.push_back(time_);
    process.push_back(id);
    key.push_back(client.key_prefix.empty() ? keys_.unique() : keys_.of(client.key_prefix));
    for (Column* column : {&ret, &ended, &kind}) column->push_back(NEVER);
  }

  void complete(Client& client, std::string_view type, std::string_view value, size_t offset) {
    int64_t at = std::exchange(client.row, -1);
    ret[at] = index_;
    ended[at] = time_;
    kind[at] = kinds_.of(client.kind);
    client.kind.clear();
    Row& row = rows[at];
    row.end_line = offset;
    if (equals_literal(type, "fail")) row.ended = CompletionType::fail;
    if (!equals_literal(type, "ok")) return;
    row.ended = CompletionType::ok;
    row.value = value;
    if (value.substr(0, key_prefix_size(value)) != client.key_prefix) key[at] = keys_.unique();
  }
};

}  // namespace harness
