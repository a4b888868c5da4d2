// The Python binding of the reader for tables, and for JSON and EDN in any layout. `_core.pyi`
// describes it, and `harness.formats.record_shapes` explains the method.
#include <nanobind/stl/string.h>
#include <nanobind/stl/unique_ptr.h>
#include <nanobind/stl/vector.h>

#include <span>

#include "formats/bindings.hpp"
#include "formats/python_buffer.hpp"
#include "formats/record_translator.hpp"

namespace harness::records {

namespace nb = nanobind;

static nb::bytes to_bytes(std::string_view text) { return nb::bytes(text.data(), text.size()); }

template <typename T>
T attribute(nb::handle owner, const char* name) {
  return nb::cast<T>(owner.attr(name));
}

static Pattern to_pattern(nb::handle parts) {
  Pattern found;
  for (nb::handle part : parts) {
    if (nb::isinstance<nb::str>(part)) {
      found.texts.back() += nb::cast<std::string>(part);
      continue;
    }
    nb::object cell = part.attr("cell");
    found.placeholders.push_back(
        {attribute<int>(cell, "field"), attribute<bool>(cell, "in_completion"),
         attribute<bool>(part, "in_string"), attribute<std::vector<std::string>>(part, "members")});
    found.texts.emplace_back();
  }
  return found;
}

static TimeField to_time_field(nb::handle from) {
  if (from.is_none()) return {};
  return {attribute<int>(from, "field"), attribute<int>(from, "exponent"),
          attribute<bool>(from, "is_duration")};
}

static std::optional<RowTemplate> to_row_template(nb::handle from) {
  if (from.is_none()) return {};
  return RowTemplate{RowTemplate::Kind(attribute<int>(from, "kind")),
                     to_pattern(from.attr("process")), to_time_field(from.attr("start")),
                     to_time_field(from.attr("end"))};
}

static Template to_template(nb::handle from) {
  auto outcome = attribute<std::string>(from, "outcome");
  return {attribute<std::string>(from, "f"),
          attribute<std::string>(from, "invocation"),
          attribute<std::string>(from, "completion"),
          outcome == "ok"     ? CompletionType::ok
          : outcome == "fail" ? CompletionType::fail
                              : CompletionType::info,
          to_pattern(from.attr("invoked")),
          to_pattern(from.attr("completed")),
          attribute<bool>(from, "is_final"),
          attribute<bool>(from, "is_dropped"),
          attribute<bool>(from, "is_general"),
          nb::len(attribute<nb::object>(from, "warnings")) > 0};
}

class Records {
 public:
  Records(nb::object data, bool mapped, nb::object parse_minute, int duration_places)
      : buffer_(data),
        text_(buffer_.text()),
        mapped_(mapped),
        parse_minute_(parse_minute),
        duration_places_(duration_places) {}

  const std::vector<std::string>& names() const { return syntax_.names; }
  size_t list_end() const { return syntax_.list_end; }
  nb::bytes text(size_t begin, size_t size) const { return to_bytes(text_.substr(begin, size)); }

  void translate_edn(nb::object fallback) {
    EdnToJson translator(text_, true, true, edn_fallback(fallback));
    auto lines = translator.translate(PageReleaser(text_, mapped_));
    if (!lines) throw UnsupportedInput();
    json_ = std::move(*lines);
    text_ = json_.text();
    mapped_ = false;
  }

  void set_syntax(nb::handle from) {
    syntax_ = {attribute<std::string>(from, "delimiter")[0], attribute<size_t>(from, "header_line"),
               attribute<std::vector<std::string>>(from, "names"),
               attribute<std::vector<std::string>>(from, "nested"),
               attribute<size_t>(from, "list_begin")};
  }

  nb::list head(size_t count) {
    nb::list found;
    for (RowReader row(text_, syntax_); count-- && row.next();)
      found.append(nb::make_tuple(row.line, to_bytes(row.text)));
    return found;
  }

  nb::tuple classify(std::vector<int> uses, const std::vector<std::string>& words,
                     const std::vector<std::string>& stems, nb::handle is_plain,
                     size_t max_shapes) {
    CellShapes cells(words, stems, [&](std::string_view text, bool is_json) {
      return nb::cast<bool>(is_plain(to_bytes(text), is_json));
    });
    times_.emplace(syntax_.delimiter, duration_places_,
                   [this](std::string_view before, std::string_view after) {
                     return nb::cast<int64_t>(parse_minute_(to_bytes(before), to_bytes(after)));
                   });
    std::unordered_map<Hash, uint32_t> ids;
    std::array<std::pair<Hash, uint32_t>, 256> recent;  // a cache of `ids`, which needs no division
    recent.fill({0, UINT32_MAX});
    std::vector<FieldEvidence> evidence(uses.size());
    bool has_unrecognized = std::ranges::count(uses, static_cast<int>(Use::unrecognized));
    std::deque<std::pair<size_t, std::string_view>> texts;  // of the rows in `selected`
    std::vector<bool> selected;
    std::vector<int> counts;
    nb::list shapes, examples;
    shape_of_row_.clear();
    reserve_large(shape_of_row_, text_.size() / TYPICAL_ROW_BYTES);
    for_each_row([&](const Row& row) {
      if (uses.size() < row.cells.size()) uses.resize(row.cells.size());
      Hash shape = shape_of(row, uses, cells);
      auto& [recent_shape, id] = recent[shape % recent.size()];
      if (recent_shape != shape || id == UINT32_MAX)
        id = ids.try_emplace(recent_shape = shape, ids.size()).first->second;
      bool is_new = id == counts.size();
      if (ids.size() > max_shapes || row.line > INT32_MAX) throw UnsupportedInput();
      if (is_new) {
        std::vector<int> variable;
        shape_of(row, uses, cells, &variable);
        shapes.append(nb::make_tuple(row.line, variable));
        counts.push_back(0);
      }
      counts[id]++;
      shape_of_row_.push_back(id);
      if (!is_new && !has_unrecognized) return;
      texts.emplace_back(row.line, row.text);
      selected.push_back(is_new);
      if (!has_unrecognized) return;
      Hash key = hash_of(row, uses, Use::key), process = hash_of(row, uses, Use::process);
      for (size_t i = 0; i < evidence.size(); i++)
        if (Use(uses[i]) == Use::unrecognized)
          evidence[i].add(selected, hash_word(row.cell(i)), shape, key, process);
    });
    for (size_t i = 0; i < texts.size(); i++)
      if (selected[i]) examples.append(nb::make_tuple(texts[i].first, to_bytes(texts[i].second)));
    return nb::make_tuple(shapes, counts, examples);
  }

  std::unique_ptr<Translation> translate(nb::handle by_shape, nb::handle derive) {
    std::vector<ShapeInfo> shapes;
    for (nb::handle each : by_shape) {
      shapes.push_back({to_row_template(each), {}});
      if (!each.is_none()) shapes.back().compared = attribute<std::vector<int>>(each, "compared");
    }
    auto derive_template = [&](const Translator::Request& request) {
      nb::list rows;
      for (const ShapedRow* each : {request.first, request.last})
        if (each)
          rows.append(nb::make_tuple(each->row.line, to_bytes(each->row.text), each->shape));
      nb::dict relations;
      for (auto [field, relation] : request.relations)
        relations[nb::int_(field)] = static_cast<int>(relation);
      return to_template(derive(rows, relations, request.is_first));
    };
    Translator translator(std::move(shapes), times_.value(), !syntax_.delimiter, derive_template,
                          shape_of_row_.size());
    size_t number = 0;
    for_each_row([&](const Row& row) { translator.add({row, shape_of_row_.at(number++)}); });
    return translator.finish();
  }

 private:
  static constexpr size_t TYPICAL_ROW_BYTES = 24;  // of a narrow table
  PythonBuffer buffer_;
  TextBuffer json_;  // the translation, if the input is EDN
  std::string_view text_;
  bool mapped_;
  nb::object parse_minute_;
  int duration_places_;
  Syntax syntax_;
  std::optional<TimeParser> times_;
  std::vector<uint32_t> shape_of_row_;

  template <typename Take>
  void for_each_row(Take take) {
    PageReleaser release_pages(text_, mapped_);
    for (RowReader row(text_, syntax_); row.next();) {
      take(row);
      release_pages(row.text.data() - text_.data());
    }
  }

  // Returns the shape of a row, and appends to `variable` the fields that are not literals.
  Hash shape_of(const Row& row, const std::vector<int>& uses, CellShapes& cells,
                std::vector<int>* variable = nullptr) {
    Hash shape = 0;
    std::span<const std::string_view> texts = row.cells;
    for (size_t i = 0; i < texts.size(); i++) {
      std::string_view cell = texts[i];
      if (!cell.data()) continue;
      Use use = Use(uses[i]);
      bool is_time = use == Use::time || use == Use::duration;
      CellShape found;
      if (use != Use::word && !is_time)
        found = cells.of(cell, !syntax_.delimiter, use);
      else if (Hash form = is_time ? times_->form(cell, use == Use::duration) : TimeParser::OTHER)
        found = {form};
      else
        found = CellShapes::literal(cell);
      shape = mix(shape + i, found.hash);
      if (variable && !found.is_literal) variable->push_back(i);
    }
    return shape;
  }

  static Hash hash_of(const Row& row, const std::vector<int>& uses, Use use) {
    Hash found = 0;
    for (size_t i = 0; i < row.cells.size(); i++) {
      std::string_view cell = row.cells[i];
      if (Use(uses[i]) != use || cell.empty()) continue;
      found = mix(found, hash_text(cell[0] == '"' ? cell.substr(1, cell.size() - 2) : cell));
    }
    return found;
  }
};

// Returns the arguments of `harness.formats.events.TimeConflict`, or None.
static nb::object time_conflict(Translation& found) {
  const EventOrder* order = found.time_order();
  if (!order) return nb::none();
  // The events were paired in line order. The time order may pair them differently.
  bool may_be_sorted = order->first_backward_line && !found.first_untimed_line;
  if (may_be_sorted && order->alternates(found.ops, found.processes.size()))
    throw UnsupportedInput();
  auto line_or_none = [](uint32_t line) { return line ? nb::cast(line) : nb::none(); };
  return nb::make_tuple(line_or_none(found.first_untimed_line),
                        line_or_none(order->first_backward_line), order->has_ambiguous_ties);
}

static nb::list warnings(const Translation& found) {
  nb::list all;
  for (const auto& [op, is_overlap] : found.warnings) {
    uint32_t line = op.last_line == Interval::PENDING ? op.first_line : op.last_line;
    nb::object process = to_bytes(found.processes.text(op.process));
    all.append(nb::make_tuple(line, op.form, is_overlap ? process : nb::none()));
  }
  return all;
}

static nb::bytes json_lines(const Translation& found) {
  TextBuffer out;
  for (EventId event : found.events) {
    found.add_event(out, event);
    out.add('\n');
  }
  return to_bytes(out.text());
}

}  // namespace harness::records

void harness::bind_records(nanobind::module_& m) {
  namespace nb = nanobind;
  using namespace nb::literals;
  using records::Records;
  using records::Translation;
  nb::class_<Records>(m, "Records", "A file whose records are operations or events.")
      .def(nb::init<nb::object, bool, nb::object, int>(), "data"_a, "mapped"_a, "parse_minute"_a,
           "duration_places"_a)
      .def_prop_ro("names", &Records::names)
      .def_prop_ro("list_end", &Records::list_end)
      .def("text", &Records::text, "begin"_a, "size"_a)
      .def("translate_edn", &Records::translate_edn, "fallback"_a)
      .def("set_syntax", &Records::set_syntax, "syntax"_a)
      .def("head", &Records::head, "count"_a)
      .def("classify", &Records::classify, "uses"_a, "words"_a, "stems"_a, "is_plain"_a,
           "max_shapes"_a)
      .def("translate", &Records::translate, "by_shape"_a, "derive"_a);
  nb::class_<Translation>(m, "Translation", "The operations of a file of records.")
      .def("time_conflict", &records::time_conflict)
      .def(
          "arrange",
          [](Translation& self, int order, bool is_relative, int fraction_exponent) {
            self.arrange(Translation::Order(order), is_relative, fraction_exponent);
          },
          "order"_a, "is_relative"_a, "fraction_exponent"_a)
      .def_ro("final_reads", &Translation::final_reads)
      .def_ro("overlap_count", &Translation::overlap_count)
      .def_ro("nil_reads", &Translation::nil_reads)
      .def_ro("has_lanes", &Translation::has_lanes)
      .def_prop_ro("warnings", &records::warnings)
      .def("json_lines", &records::json_lines);
}
