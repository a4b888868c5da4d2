// Python bindings of histories in files: from their text to columns, without an object for an
// event.
#include "formats/scanned.hpp"

#include <nanobind/stl/optional.h>
#include <nanobind/stl/string.h>
#include <nanobind/stl/string_view.h>
#include <nanobind/stl/unique_ptr.h>
#include <nanobind/stl/vector.h>
#include <sys/mman.h>

#include "formats/edn.hpp"
#include "formats/operations.hpp"
#include "formats/sessions.hpp"
#include "formats/text_steps.hpp"
#include "formats/values.hpp"
#include "isolation/judge.hpp"

namespace nb = nanobind;
using namespace nb::literals;
using namespace harness;
using namespace harness::transactions;

namespace {

// The bytes of a Python object, as long as it lives.
class Buffer {
 public:
  explicit Buffer(nb::object owner) {
    if (PyObject_GetBuffer(owner.ptr(), &view_, PyBUF_SIMPLE)) nb::raise_python_error();
  }
  Buffer(const Buffer&) = delete;
  ~Buffer() { PyBuffer_Release(&view_); }
  std::string_view text() const {
    return {static_cast<const char*>(view_.buf), static_cast<size_t>(view_.len)};
  }

 private:
  Py_buffer view_;
};

// Gives back the pages of a mapped text as it is read; who needs one again gets it from the file.
// So a file need not fit into memory.
class Passed {
 public:
  // `mapped`: whether the text is a file's; of other texts nothing is given back.
  Passed(std::string_view text, bool mapped) : text_(text), mapped_(mapped) {}

  void operator()(size_t until) {
    if (!mapped_ || until < from_ + STEP) return;
    until -= until % STEP;
    madvise(const_cast<char*>(text_.data()) + from_, until - from_, MADV_DONTNEED);
    from_ = until;
  }

 private:
  static constexpr size_t STEP = 1 << 24;  // whole pages, from the first one on
  std::string_view text_;
  bool mapped_;
  size_t from_ = 0;
};

// Where a list begins with a list of steps, or [group, steps].
bool has_steps(std::string_view value, bool grouped) {
  Json json(value);
  if (!json.pass('[') || json.pass(']')) return false;
  if (grouped) {
    json.value();
    if (!json.pass(',') || !json.pass('[')) return false;
  }
  if (!json.pass('[')) return false;
  json.skip_space();
  if (json.peek() != '"') return false;
  std::string_view what = json.value();
  return what == "\"r\"" || what == "\"w\"" || what == "\"append\"" || what == "\"read\"" ||
         what == "\"write\"" || what == "\"delete\"" || what == "\"select\"";
}

// Whether a value is a list of two, of which the first is no list; of a cas, also [key, old, new].
bool may_be_keyed(std::string_view value, bool is_cas) {
  Json json(value);
  if (!json.pass('[') || json.pass(']')) return false;
  json.skip_space();
  if (json.peek() == '[') return false;
  json.value();
  if (!json.pass(',')) return false;
  json.value();
  if (is_cas && json.pass(',')) json.value();
  return json.pass(']');
}

class Text {
 public:
  // `mapped`: whether the data are a file's, see `Passed`.
  Text(nb::object data, bool own, bool edn, bool drops_nil, bool keyed, bool mapped)
      : buffer_(data), text_(buffer_.text()), mapped_(mapped) {
    if (edn) {
      EdnToJson translator(text_, own);  // others' events are counted
      auto lines = translator.lines(passed());
      left_out_index_ = translator.left_out_index;
      if (!lines) throw Unusual();
      json_ = std::move(*lines);
      text_ = json_.text();
      mapped_ = false;
    }
    operations_ = std::make_unique<Operations>(text_, Dialect{own, drops_nil, keyed}, passed());
  }

  size_t size() const { return operations_->all.size(); }
  const std::vector<std::string>& names() const { return operations_->names; }

  std::vector<std::string> fields() const {
    std::vector<std::string> found = operations_->fields();
    if (left_out_index_ && std::ranges::find(found, "index") == found.end())
      found.insert(found.begin(), "index");
    return found;
  }
  size_t nil_reads() const { return operations_->nil_reads; }
  bool is_sorted() const { return operations_->sorted; }
  bool is_timed() const { return operations_->timed; }
  bool has_transactions(bool grouped) const {
    for (const Operation& each : operations_->all)
      if (has_steps(each.value(), grouped)) return true;
    return false;
  }
  bool is_keyed() const {
    for (const Operation& each : operations_->all)
      if (!may_be_keyed(each.asked, operations_->names[each.f] == "cas")) return false;
    return true;
  }

  // Return where an operation was invoked and ended, and these events.
  nb::tuple operation(size_t i) const {
    const Operation& its = operations_->all.at(i);
    nb::object end = its.ret < 0 ? nb::none() : nb::object(event(its.end_line));
    return nb::make_tuple(its.call, its.ret, event(its.line), end);
  }

  // Return the number of the operation that was invoked at a position, or -1.
  int64_t at(int64_t call) const {
    auto& all = operations_->all;
    auto found = std::lower_bound(all.begin(), all.end(), call,
                                  [](const Operation& its, int64_t c) { return its.call < c; });
    return found == all.end() || found->call != call ? -1 : found - all.begin();
  }

  std::unique_ptr<Judge> transactions(bool grouped, bool timed, const std::string& initial) {
    auto read = [&](const std::set<int32_t>& whole) {
      return TextSteps(operations_->all, grouped, initial, whole, passed()).steps();
    };
    nb::gil_scoped_release python;
    return std::make_unique<Judge>(read, timed, initial.starts_with('['));
  }

  nb::dict columns(bool keyed, bool primary) const;

 private:
  Buffer buffer_;
  Written json_;  // of an EDN text
  std::string_view text_;
  bool mapped_, left_out_index_ = false;
  std::unique_ptr<Operations> operations_;

  Passed passed() const { return {text_, mapped_}; }

  nb::bytes event(size_t at) const {
    std::string_view text = Json(text_.substr(at)).value();
    return nb::bytes(text.data(), text.size());
  }
};

// Return a column as bytes, and free it.
template <typename T>
nb::bytes bytes_of(std::vector<T>& column) {
  std::vector<T> its = std::move(column);
  return nb::bytes(reinterpret_cast<const char*>(its.data()), its.size() * sizeof(T));
}

// Numbers values for `harness.history.columns`; 0 is nil.
class Table {
 public:
  Values values;
  std::vector<Token> tokens{NIL};

  // `expected`: about how many values there are. Numbers that are not much higher are found at
  // once.
  explicit Table(size_t expected) : small_below_(8 * static_cast<Token>(expected) + 1024) {}

  int32_t number(std::string_view text) {
    Token token = values.token(text);
    if (token == NIL) return 0;
    if (token >= 0 && token < small_below_) {
      size_t at = token;
      if (at >= small_.size()) small_.resize(std::max(at + 1, 2 * small_.size()));
      return small_[at] ? small_[at] : small_[at] = add(token);
    }
    auto [at, is_new] = others_.emplace(token, 0);
    return is_new ? at->second = add(token) : at->second;
  }

  // Return (whole numbers in the place of all values, the places and texts of the others).
  nb::list numbers() const {
    nb::list found;
    for (Token token : tokens) found.append(Values::is_number(token) ? token / 2 : 0);
    return found;
  }
  nb::list others() const {
    nb::list found;
    for (size_t i = 1; i < tokens.size(); i++)
      if (!Values::is_number(tokens[i]))
        found.append(nb::make_tuple(i, tokens[i] == EMPTY ? "[]" : values.texts()[tokens[i] / 2]));
    return found;
  }

 private:
  Token small_below_;
  std::vector<int32_t> small_;  // by token
  std::unordered_map<Token, int32_t> others_;

  int32_t add(Token token) {
    tokens.push_back(token);
    return static_cast<int32_t>(tokens.size()) - 1;
  }
};

nb::dict Text::columns(bool keyed, bool primary) const {
  std::vector<int64_t> call, ret;
  std::vector<int32_t> key, f, shape, parts[3];
  std::vector<int32_t> used(operations_->names.size(), -1);  // numbers of names
  std::vector<std::string> names;
  Table values(operations_->all.size()), keys(operations_->all.size());
  for (auto* column : {&call, &ret}) column->reserve(operations_->all.size());
  for (auto* column : {&f, &shape, &parts[0], &parts[1], &parts[2]})
    column->reserve(operations_->all.size());
  {
    Passed passed_ = passed();
    nb::gil_scoped_release python;
    for (const Operation& each : operations_->all) {
      if (each.ended == Ended::fail || (primary && each.elsewhere)) continue;
      call.push_back(each.call);
      ret.push_back(each.ended == Ended::ok ? each.ret : FOREVER);
      if (used[each.f] < 0) {
        used[each.f] = static_cast<int32_t>(names.size());
        names.push_back(operations_->names[each.f]);
      }
      f.push_back(used[each.f]);
      std::string_view text = each.value();
      Json json(text);
      if (keyed) {
        if (!json.pass('[')) throw Unusual();
        key.push_back(keys.number(json.value()) - 1);
        if (key.back() < 0 || !json.pass(',')) throw Unusual();
        text = json.value();
        if (!json.pass(']')) throw Unusual();
      }
      int32_t numbers[3] = {}, count = 0;
      Json list(text);
      bool flat = list.pass('[') && !list.pass(']');
      while (flat && count < 3) {
        list.skip_space();
        flat = list.peek() != '[' && list.peek() != '{';
        if (flat) numbers[count++] = values.number(list.value());
        if (!flat || !list.pass(',')) break;
      }
      if (!flat || count < 2 || !list.pass(']')) {
        count = 0;
        numbers[0] = values.number(text);
        numbers[1] = numbers[2] = 0;
      }
      shape.push_back(count);
      for (int i = 0; i < 3; i++) parts[i].push_back(numbers[i]);
      passed_(each.line);
    }
  }
  nb::dict found;
  found["call"] = bytes_of(call);
  found["ret"] = bytes_of(ret);
  found["key"] = bytes_of(key);
  found["f"] = bytes_of(f);
  found["shape"] = bytes_of(shape);
  for (int i = 0; i < 3; i++) found[nb::str(&"abc"[i], 1)] = bytes_of(parts[i]);
  found["names"] = names;
  found["values"] = nb::make_tuple(values.numbers(), values.others());
  found["keys"] = nb::make_tuple(keys.numbers(), keys.others());
  return found;
}

// Transactions by session, see `SessionLines`.
class Sessions {
 public:
  explicit Sessions(nb::object data) : buffer_(data), lines_(buffer_.text()) {}

  size_t size() const { return lines_.begins.size() - 1; }
  nb::tuple lines(size_t i) const {
    size_t begin = lines_.begins.at(i), end = lines_.begins.at(i + 1);
    return nb::make_tuple(lines_.session[i], nb::bytes(buffer_.text().data() + begin, end - begin));
  }
  std::unique_ptr<Judge> transactions() {
    nb::gil_scoped_release python;
    auto read = [&](const std::set<int32_t>&) {
      Steps found = std::exchange(lines_.steps, {});
      return found.size() ? std::move(found) : SessionLines(buffer_.text()).steps;
    };
    return std::make_unique<Judge>(read, false);
  }

 private:
  Buffer buffer_;
  SessionLines lines_;
};

}  // namespace

void harness::bind_scanned(nb::module_& m) {
  nb::exception<Unusual>(m, "Unusual", PyExc_ValueError);
  nb::class_<Text>(m, "Text", "The operations in the text of a history.")
      .def(nb::init<nb::object, bool, bool, bool, bool, bool>(), "data"_a, "own"_a, "edn"_a,
           "drops_nil"_a, "keyed"_a, "mapped"_a)
      .def("__len__", &Text::size)
      .def_prop_ro("names", &Text::names)
      .def_prop_ro("fields", &Text::fields)
      .def_prop_ro("nil_reads", &Text::nil_reads)
      .def_prop_ro("is_sorted", &Text::is_sorted)
      .def_prop_ro("is_timed", &Text::is_timed)
      .def_prop_ro("is_keyed", &Text::is_keyed)
      .def("has_transactions", &Text::has_transactions, "grouped"_a)
      .def("operation", &Text::operation, "number"_a)
      .def("at", &Text::at, "call"_a)
      .def("transactions", &Text::transactions, "grouped"_a, "timed"_a, "initial"_a)
      .def("columns", &Text::columns, "keyed"_a, "primary"_a);
  nb::class_<Sessions>(m, "Sessions", "Transactions by session, as Plume has them.")
      .def(nb::init<nb::object>(), "data"_a)
      .def("__len__", &Sessions::size)
      .def("lines", &Sessions::lines, "number"_a)
      .def("transactions", &Sessions::transactions);
}
