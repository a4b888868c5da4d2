// Fills in the templates that `harness.formats.record_templates` derives from the Python reader.
#pragma once
#include "formats/operations.hpp"
#include "formats/record_times.hpp"
#include "formats/text_buffer.hpp"

namespace harness::records {

// Appends JSON text without its whitespace.
inline void add_compact(TextBuffer& out, std::string_view json) {
  bool quoted = false, escaped = false;
  for (char c : json) {
    quoted ^= c == '"' && !escaped;
    escaped = c == '\\' && !escaped;
    if (quoted || c > ' ') out.add(c);
  }
}

// The rows of one operation. They are the same row unless the file has events.
struct OperationRows {
  const Row &first, &last;
  bool is_json;
};

// A copy of `harness.formats.record_templates.Placeholder`.
struct Placeholder {
  int field;  // negative for the row's line
  bool in_completion, in_string;
  std::vector<std::string> members;

  bool operator==(const Placeholder&) const = default;

  // Appends a cell as JSON. `CellShapes` has validated the cell.
  [[gnu::always_inline]] void fill(TextBuffer& out, const OperationRows& rows) const {
    const Row& row = in_completion ? rows.last : rows.first;
    if (field < 0) return add_number(out, row.line);
    std::string_view cell = row.cell(field);
    if (!members.empty()) return add_pairs(out, cell);
    if (words::is_short_natural(cell)) return out.add(cell);
    add_cell(out, cell, rows.is_json);
  }

  void add_cell(TextBuffer& out, std::string_view cell, bool is_json) const {
    if (cell.starts_with('[') || cell.starts_with('{')) return add_compact(out, cell);
    if (in_string && cell.starts_with('"')) return out.add(cell.substr(1, cell.size() - 2));
    if (is_json || words::parse_unsigned(cell) >= 0 || is_number(cell)) return out.add(cell);
    if (!in_string) out.add('"');
    for (char c : cell) {
      if (c == '"' || c == '\\') out.add('\\');
      out.add(c);
    }
    if (!in_string) out.add('"');
  }

  void add_pairs(TextBuffer& out, std::string_view objects) const {
    JsonScanner json(objects);
    for (char separator = '['; json.consume(separator); separator = ',') {
      std::string_view pair[2];
      for (char before = '{'; json.consume(before); before = ',') {
        size_t at = std::ranges::find(members, json.consume_string()) - members.begin();
        json.consume(':');
        std::string_view value = json.consume_value();
        if (at < 2) pair[at] = value;
      }
      if (!json.consume('}') || pair[0].empty() || pair[1].empty()) throw UnsupportedInput();
      out.add(separator);
      for (int i = 0; i < 2; i++) {
        out.add(i ? ',' : '[');
        add_compact(out, pair[i]);
      }
      out.add(']');
    }
    out.add(']');
  }
};

// JSON text with placeholders for the cells of an operation.
struct Pattern {
  std::vector<std::string> texts{""};
  std::vector<Placeholder> placeholders;  // between the texts

  bool operator==(const Pattern&) const = default;

  // Appends the text for an operation, and returns its size.
  [[gnu::always_inline]] uint32_t fill(TextBuffer& out, const OperationRows& rows) const {
    size_t before = out.size();
    const std::string* text = texts.data();
    for (const Placeholder& each : placeholders) {
      if (!text->empty()) out.add(*text);
      text++;
      each.fill(out, rows);
    }
    if (!text->empty()) out.add(*text);
    if (out.size() - before > UINT32_MAX) throw UnsupportedInput();
    return out.size() - before;
  }
};

// A copy of `harness.formats.record_templates.RowTemplate`.
struct RowTemplate {
  enum class Kind { operation, invocation, completion } kind;
  Pattern process;
  TimeField start, end;
};

// A copy of `harness.formats.record_templates.Template`.
struct Template {
  std::string f, invocation, completion;
  CompletionType outcome;
  Pattern invoked, completed;
  bool is_final, is_dropped, is_general, has_warnings;
  bool shares_value = invoked == completed;  // so that the value is stored once
};

}  // namespace harness::records
