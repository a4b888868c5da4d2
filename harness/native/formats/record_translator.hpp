// Joins rows into operations, and fills in the template of each operation.
#pragma once
#include <memory>

#include "formats/record_shapes.hpp"
#include "formats/record_translation.hpp"

namespace harness::records {

struct ShapeInfo {
  std::optional<RowTemplate> row;  // nothing for rows that are omitted, such as the nemesis's
  std::vector<int> compared;       // the variable fields in which two events may agree
  int32_t general_template = -1;   // of the operations that have only this row, once it is known
};

struct ShapedRow {
  const Row& row;
  uint32_t shape;
};

// Operations share a template if their rows have the same shapes, and their invocation and
// completion agree in the same fields. Python derives it from the first such operation. If that
// template is not general, Python reads each of these operations.
class Translator {
 public:
  struct Request {
    const ShapedRow *first, *last;  // `last` is null unless the file has a completion event
    std::vector<std::pair<int, Relation>> relations;  // by field; omits the fields that differ
    bool is_first;
  };
  using Derive = std::function<Template(const Request&)>;

  Translator(std::vector<ShapeInfo> shapes, TimeParser& times, bool is_json, Derive derive,
             size_t rows)
      : shapes_(std::move(shapes)), times_(times), is_json_(is_json), derive_(std::move(derive)) {
    reserve_large(out_->ops, rows);  // untouched pages cost no memory
    out_->values = TextBuffer(rows * TYPICAL_VALUE_BYTES);
    prefer_huge_pages(const_cast<char*>(out_->values.text().data()), rows * TYPICAL_VALUE_BYTES);
  }

  void add(const ShapedRow& each) {
    const std::optional<RowTemplate>& form = shapes_.at(each.shape).row;
    if (!form) return;
    const Row& row = each.row;
    uint32_t process = process_id(each, form->process);
    Time time = times_.parse(row, form->start);
    if (form->kind == RowTemplate::Kind::operation) return add_operation(each, process, time);
    if (form->start.field < 0 && !out_->first_untimed_line) out_->first_untimed_line = row.line;
    in_flight_.resize(out_->processes.size());
    if (form->kind == RowTemplate::Kind::invocation) return invoke(each, process, time);
    complete(each, process, time);
  }

  std::unique_ptr<Translation> finish() {
    for (const std::unique_ptr<Invocation>& pending : in_flight_)
      if (pending) fill(out_->ops[pending->operation], {pending->row, pending->shape}, nullptr);
    move_ends_to_equal_floats();
    out_->places = times_.places;
    out_->has_fraction = times_.has_fraction;
    return std::move(out_);
  }

 private:
  static constexpr size_t TYPICAL_VALUE_BYTES = 16;  // of both events of an operation
  // A copy of the row of an operation in flight.
  struct Invocation {
    Row row;
    uint32_t shape, operation;
    std::string cells;  // of a table, whose reader reuses the memory of quoted cells
  };

  std::vector<ShapeInfo> shapes_;
  TimeParser& times_;
  bool is_json_;
  Derive derive_;
  std::unique_ptr<Translation> out_ = std::make_unique<Translation>();
  std::unordered_map<Hash, uint32_t> template_ids_;
  std::vector<std::unique_ptr<Invocation>> in_flight_, unused_;  // `in_flight_` is by process
  TextBuffer name_;
  struct RecentProcess {
    uint64_t cell = 0;  // its bytes and its size
    uint32_t shape = UINT32_MAX, id = 0;
  };
  static constexpr int RECENT_PROCESS_BITS = 11;
  std::array<RecentProcess, 1 << RECENT_PROCESS_BITS> recent_processes_;
  Request request_;
  struct Floats {
    double start, end;  // NaN if the time was not a float
  };
  std::vector<Floats> floats_;  // by operation, if the durations may be differences of floats
  int start_places_ = 0, duration_places_ = 0;  // the maximum, in the rows with a duration
  bool is_same_unit_ = true;

  // Returns the id of a row's process. A name that depends on one short cell is cached.
  uint32_t process_id(const ShapedRow& each, const Pattern& name) {
    auto look_up = [&] {
      name_.truncate(0);
      name.fill(name_, {each.row, each.row, is_json_});
      return out_->processes.id_of(name_.text());
    };
    uint64_t key = 0;
    if (!name.placeholders.empty()) {
      int field = name.placeholders[0].field;
      if (name.placeholders.size() > 1 || field < 0) return look_up();
      std::string_view cell = each.row.cell(field);
      if (cell.empty() || cell.size() >= sizeof key) return look_up();
      key = words::load_prefix(cell) << 8 | cell.size();
    }
    RecentProcess& recent =
        recent_processes_[words::short_hash(key + each.shape, RECENT_PROCESS_BITS)];
    if (recent.cell != key || recent.shape != each.shape) recent = {key, each.shape, look_up()};
    return recent.id;
  }

  Interval& start(const Row& row, uint32_t process, Time time) {
    Interval& op = out_->ops.emplace_back();
    op.start = op.end = time;
    op.first_line = row.line;
    op.last_line = Interval::PENDING;
    op.process = process;
    return op;
  }

  void add_operation(const ShapedRow& each, uint32_t process, Time time) {
    const TimeField& end = shapes_[each.shape].row->end;
    Interval& op = start(each.row, process, time);
    op.last_line = each.row.line;
    if (end.field >= 0) op.end = times_.parse(each.row, end) + (end.is_duration ? time : 0);
    if (op.end < op.start) throw UnsupportedInput();
    if (times_.has_fractional_durations) add_floats(each.row, *shapes_[each.shape].row);
    fill(op, each, nullptr);
  }

  void add_floats(const Row& row, const RowTemplate& form) {
    constexpr double MAX_EXACT = 0x1p53;
    double began = times_.as_float(row.cell(form.start.field), 0), ended = NAN;
    if (began >= MAX_EXACT) began = NAN;
    if (form.end.is_duration) {
      int exponent = form.end.exponent - form.start.exponent;
      ended = began + times_.as_float(row.cell(form.end.field), exponent);
      start_places_ = std::max(start_places_, times_.places_of(row.cell(form.start.field)));
      duration_places_ = std::max(duration_places_, times_.places_of(row.cell(form.end.field)));
      is_same_unit_ = exponent == 0;
    }
    floats_.push_back({began, ended});
  }

  // `harness.formats.float_durations` explains this.
  void move_ends_to_equal_floats() {
    bool exceeds_starts = is_same_unit_ && duration_places_ > start_places_;
    if (duration_places_ <= times_.duration_places() && !exceeds_starts) return;
    std::vector<Interval>& ops = out_->ops;
    std::vector<uint32_t> by_start;
    for (size_t i = 0; i < floats_.size(); i++)
      if (!std::isnan(floats_[i].start)) by_start.push_back(i);
    std::sort(by_start.begin(), by_start.end(),
              [&](uint32_t a, uint32_t b) { return ops[a].start < ops[b].start; });
    for (size_t i = 0; i < floats_.size(); i++) {
      double end = floats_[i].end;
      auto later = std::partition_point(by_start.begin(), by_start.end(),
                                        [&](uint32_t each) { return floats_[each].start <= end; });
      if (later != by_start.begin() && floats_[later[-1]].start == end)
        ops[i].end = ops[later[-1]].start;
    }
  }

  void invoke(const ShapedRow& each, uint32_t process, Time time) {
    if (in_flight_[process]) throw UnsupportedInput();
    if (unused_.empty()) unused_.push_back(std::make_unique<Invocation>());
    Invocation& copy = *(in_flight_[process] = std::move(unused_.back()));
    unused_.pop_back();
    copy.row = each.row;
    copy.shape = each.shape;
    copy.operation = out_->ops.size();
    if (!is_json_ && each.row.text.find('"') != std::string_view::npos) own_cells(copy);
    out_->events.push_back(2 * copy.operation);
    start(each.row, process, time);
  }

  static void own_cells(Invocation& copy) {
    copy.cells.clear();
    for (std::string_view cell : copy.row.cells) copy.cells += cell;
    std::string_view rest = copy.cells;
    for (std::string_view& cell : copy.row.cells) {
      cell = rest.substr(0, cell.size());
      rest.remove_prefix(cell.size());
    }
  }

  void complete(const ShapedRow& each, uint32_t process, Time time) {
    if (!in_flight_[process]) throw UnsupportedInput();
    const Invocation& invocation = *unused_.emplace_back(std::move(in_flight_[process]));
    Interval& op = out_->ops[invocation.operation];
    op.end = time;
    op.last_line = each.row.line;
    out_->events.push_back(2 * invocation.operation + 1);
    fill(op, {invocation.row, invocation.shape}, &each);
  }

  void fill(Interval& op, const ShapedRow& first, const ShapedRow* last) {
    int32_t general = shapes_[first.shape].general_template;
    op.form = !last && general >= 0 ? general : template_id(first, last);
    const Template& form = out_->templates[op.form];
    OperationRows rows{first.row, last ? last->row : first.row, is_json_};
    op.values = out_->values.size();
    op.invoked_bytes = form.invoked.fill(out_->values, rows);
    op.completed_bytes =
        form.shares_value ? op.invoked_bytes : form.completed.fill(out_->values, rows);
  }

  uint32_t template_id(const ShapedRow& first, const ShapedRow* last) {
    request_.first = &first;
    request_.last = last;
    request_.relations.clear();
    Hash key = mix(first.shape, last ? last->shape + 1 : 0);
    if (last) {
      const std::vector<int>& others = shapes_[last->shape].compared;
      for (int field : shapes_[first.shape].compared) {
        if (std::ranges::find(others, field) == others.end()) continue;
        Relation relation = relation_of(first.row.cell(field), last->row.cell(field));
        if (relation != Relation::differs) request_.relations.emplace_back(field, relation);
        key = mix(key, static_cast<int>(relation));
      }
    }
    auto [known, is_new] = template_ids_.try_emplace(key, out_->templates.size());
    if (!is_new && out_->templates[known->second].is_general) {
      if (!last) shapes_[first.shape].general_template = known->second;
      return known->second;
    }
    request_.is_first = is_new;
    out_->templates.push_back(derive_(request_));
    return out_->templates.size() - 1;
  }
};

}  // namespace harness::records
