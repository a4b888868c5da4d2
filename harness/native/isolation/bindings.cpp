// Python bindings of the isolation checker.
#include "isolation/bindings.hpp"

#include <nanobind/stl/optional.h>
#include <nanobind/stl/string.h>
#include <nanobind/stl/unique_ptr.h>
#include <nanobind/stl/vector.h>

#include "isolation/checker.hpp"
#include "isolation/recorded_steps.hpp"

namespace nb = nanobind;
using namespace nb::literals;
using namespace harness;
using namespace harness::transactions;

namespace {

// The Python name of each `Anomaly`, in the order of that enum.
constexpr const char* ANOMALIES[] = {"thin-air",
                                     "duplicate-elements",
                                     "cyclic-versions",
                                     "G1a",
                                     "G1b",
                                     "incompatible-order",
                                     "future-read",
                                     "internal",
                                     "non-repeatable-read",
                                     "lost-update"};
// The Python name of each `Level`, in the order of that enum.
constexpr const char* AXIOMS[] = {"monotonic-atomic-view", "strong-session-read-committed",
                                  "read-atomic", "causal"};

// Reads transactions from Python objects: either invocation and completion pairs, or already parsed
// transactions.
class ObjectReader {
 public:
  ObjectReader(bool grouped, nb::object initial, nb::object freeze)
      : grouped_(grouped), freeze_(freeze) {
    initial_ = initial.is_none() ? NIL : token(initial);
  }

  // Returns the steps of the transactions `all`. `whole` holds the keys whose lists are opaque
  // register values.
  Steps read(nb::sequence all, const std::set<int32_t>& whole) {
    try {
      return read_all(all, whole);
    } catch (const NeedsRanking&) {
      rank(all);
      return read_all(all, whole);
    }
  }

 private:
  // Aborts reading, so that it can be repeated after all numbers have been ranked. Range queries
  // need tokens that are ordered like their numbers, and fractions and very large numbers get such
  // tokens only from a ranking.
  struct NeedsRanking {};
  bool has_ranges_ = false, has_inexact_numbers_ = false;  // inexact: fractions, huge numbers
  bool is_ranked_ = false;
  nb::dict ranks_;  // the token of each number, once ranked

  bool grouped_;
  nb::object freeze_;
  Token initial_;
  TokenIds sessions_;
  nb::dict others_;  // the tokens of values that are not small integers
  std::vector<Token> list_;
  nb::object process_ = name("process"), invoke_ = name("invoke"), done_ = name("done"),
             value_ = name("value"), index_ = name("index"), type_ = name("type");

  // Interns an attribute name, because CPython's type attribute cache only serves interned names.
  static nb::object name(const char* text) {
    nb::object found = nb::steal(PyUnicode_InternFromString(text));
    if (!found) nb::raise_python_error();
    return found;
  }

  Steps read_all(nb::sequence all, const std::set<int32_t>& whole) {
    RecordedSteps found(initial_, whole);
    nb::object fast = nb::steal(PySequence_Fast(all.ptr(), "transactions"));
    if (!fast) nb::raise_python_error();
    for (Py_ssize_t i = 0; i < PySequence_Fast_GET_SIZE(fast.ptr()); i++) {
      nb::handle each = PySequence_Fast_GET_ITEM(fast.ptr(), i);
      nb::hasattr(each, invoke_) ? read_pair(found, each) : read_known(found, each);
    }
    return found.take();
  }

  // Returns whether a value is ordered among the numbers. A Decimal is, and NaN is not.
  static bool is_number(nb::handle value) {
    return !PyBool_Check(value.ptr()) && PyNumber_Check(value.ptr()) && value.equal(value);
  }

  static bool is_bound(nb::handle value) { return value.is_none() || is_number(value); }

  // Gives every number in the history an even token, in numerical order.
  void rank(nb::sequence all) {
    nb::dict found;
    for (nb::handle each : all) {
      bool is_pair = nb::hasattr(each, "invoke");
      if (!is_pair) {
        gather(each.attr("steps"), found);
        gather(each.attr("recorded"), found);
        continue;
      }
      gather(each.attr(invoke_).attr(value_), found);
      if (nb::object done = each.attr(done_); !done.is_none()) gather(done.attr(value_), found);
    }
    nb::list sorted = found.keys();
    sorted.attr("sort")();
    for (size_t i = 0; i < nb::len(sorted); i++) ranks_[sorted[i]] = 2 * i;
    is_ranked_ = true;
  }

  // Adds all numbers nested in `value` to `found`.
  static void gather(nb::handle value, nb::dict& found) {
    if (PyDict_Check(value.ptr())) return gather(nb::borrow<nb::dict>(value).values(), found);
    if (is_list(value))
      for (nb::handle each : value) gather(each, found);
    else if (is_number(value))
      found[value] = nb::none();
  }

  // Throws `NeedsRanking` once the history has both a range query and an inexact number.
  void check_order() const {
    if (has_ranges_ && has_inexact_numbers_ && !is_ranked_) throw NeedsRanking();
  }

  // Returns the token of a value. Values that are equal in Python have the same token.
  Token token(nb::handle value) {
    if (PyLong_CheckExact(value.ptr()) && !is_ranked_)
      if (Token number = small_integer(value); number >= 0) return 2 * number;
    return value.is_none() ? NIL : slow_token(value);
  }

  // Returns the token of a value that is neither None nor handled by `small_integer`.
  Token slow_token(nb::handle value) {
    if (is_ranked_) return ranked(value);
    if (PyFloat_Check(value.ptr())) {
      double number = PyFloat_AS_DOUBLE(value.ptr());
      if (std::abs(number) < 1LL << 61 && number == std::floor(number)) return 2 * Token(number);
    }
    if (PyLong_Check(value.ptr())) {
      int overflow = 0;
      long long number = PyLong_AsLongLongAndOverflow(value.ptr(), &overflow);
      if (!overflow && std::abs(number) < (1LL << 61)) return 2 * number;
    }
    if (!has_inexact_numbers_ && is_number(value)) {
      has_inexact_numbers_ = true;
      check_order();
    }
    return intern(value);
  }

  // The fast path for list elements: reads a small integer without calling into CPython. The result
  // is negative if the integer is negative or large.
  static Token small_integer(nb::handle value) {
    auto* number = reinterpret_cast<PyLongObject*>(value.ptr());
#if PY_VERSION_HEX >= 0x030C0000
    return PyUnstable_Long_IsCompact(number) ? PyUnstable_Long_CompactValue(number) : -1;
#else
    return Py_SIZE(number) == 1 ? Token{number->ob_digit[0]} : Py_SIZE(number) == 0 ? 0 : -1;
#endif
  }

  // Returns the token of a value after `rank` has run.
  Token ranked(nb::handle value) {
    if (is_number(value))
      if (PyObject* known = PyDict_GetItemWithError(ranks_.ptr(), value.ptr()))
        return PyLong_AsLongLong(known);
    return intern(value);
  }

  // Returns the token of a value that has no numeric token. Each new value gets the next odd token.
  Token intern(nb::handle value) {
    // An empty list and an empty dict both freeze to the empty tuple.
    if ((is_list(value) || PyDict_Check(value.ptr())) && nb::len(value) == 0) return EMPTY;
    nb::object frozen = nb::isinstance<nb::str>(value) ? nb::borrow(value) : freeze_(value);
    if (PyObject* known = PyDict_GetItemWithError(others_.ptr(), frozen.ptr()))
      return PyLong_AsLongLong(known);
    if (PyErr_Occurred()) nb::raise_python_error();
    Token id = 2 * static_cast<Token>(nb::len(others_)) + 1;
    others_[frozen] = id;
    return id;
  }

  static bool equals(nb::handle text, const char* what) {
    return PyUnicode_Check(text.ptr()) && PyUnicode_CompareWithASCIIString(text.ptr(), what) == 0;
  }

  static bool is_list(nb::handle value) {
    return PyList_Check(value.ptr()) || PyTuple_Check(value.ptr());
  }

  // Returns element `i` of a list or tuple, without a bounds check.
  static nb::handle item(nb::handle list, Py_ssize_t i) {
    return PySequence_Fast_GET_ITEM(list.ptr(), i);
  }

  // Presents one step, a Python list [what, key, value], as a `Source` for `RecordedSteps::add`.
  struct Source {
    ObjectReader& reader;
    nb::handle step;

    std::string_view what() const {
      nb::handle text = item(step, 0);
      if (!PyUnicode_Check(text.ptr())) return {};
      Py_ssize_t size = 0;
      const char* begin = PyUnicode_AsUTF8AndSize(text.ptr(), &size);
      if (!begin) nb::raise_python_error();
      return {begin, static_cast<size_t>(size)};
    }
    Token key() const { return reader.token(item(step, 1)); }
    bool is_list() const { return ObjectReader::is_list(item(step, 2)); }
    Token value() const { return reader.token(item(step, 2)); }
    void skip() const {}
    bool select(Select& found, bool known) const {
      nb::handle query = item(step, 1), rows = item(step, 2);
      if (!PyDict_Check(query.ptr())) return false;
      for (auto [field, range] : nb::borrow<nb::dict>(query)) {
        if (!equals(field, "keys") && !equals(field, "values")) return false;
        if (range.is_none()) continue;
        if (!ObjectReader::is_list(range) || nb::len(range) != 2) return false;
        reader.has_ranges_ = true;
        reader.check_order();
        nb::handle low = item(range, 0), high = item(range, 1);
        if (!is_bound(low) || !is_bound(high)) return false;
        Range bounds{reader.token(low), reader.token(high)};
        (equals(field, "keys") ? found.keys : found.values) = bounds;
      }
      if (!known) return true;
      if (!ObjectReader::is_list(rows)) return false;
      for (size_t i = 0; i < nb::len(rows); i++) {
        nb::handle row = item(rows, i);
        if (!ObjectReader::is_list(row) || nb::len(row) != 2) return false;
        found.rows.push_back({reader.token(item(row, 0)), reader.token(item(row, 1))});
      }
      return true;
    }
    void list(Steps& steps, int32_t key) const {
      nb::handle seen = item(step, 2);
      std::vector<Token>& elements = reader.list_;
      elements.clear();
      for (Py_ssize_t i = 0; i < Py_SIZE(seen.ptr()); i++)
        elements.push_back(reader.token(item(seen, i)));
      steps.add_list(key, elements);
    }
  };

  // Adds a transaction from a `Pair` of an invocation and its completion.
  void read_pair(RecordedSteps& found, nb::handle pair) {
    nb::object invoke = pair.attr(invoke_), done = pair.attr(done_);
    Outcome outcome = Outcome::unknown;
    if (!done.is_none()) {
      nb::object type = done.attr(type_);
      if (equals(type, "ok")) outcome = Outcome::committed;
      if (equals(type, "fail")) outcome = Outcome::aborted;
    }
    bool ok = outcome == Outcome::committed;
    found.begin(sessions_.of(0, token(invoke.attr(process_))),
                nb::cast<int64_t>(invoke.attr(index_)),
                ok ? nb::cast<int64_t>(done.attr(index_)) : FOREVER, outcome);
    nb::object value = ok ? done.attr(value_) : invoke.attr(value_);
    Token group = 0;
    if (grouped_) {
      found.check(is_list(value) && nb::len(value) == 2);
      group = token(item(value, 0));
      value = nb::borrow(item(value, 1));
    }
    read_steps(found, value, group);
  }

  // Adds a transaction from an already parsed Python `Transaction`.
  void read_known(RecordedSteps& found, nb::handle transaction) {
    bool known = nb::cast<bool>(transaction.attr("known"));
    bool aborted = nb::cast<bool>(transaction.attr("aborted"));
    nb::object ended = transaction.attr("ended");
    found.begin(sessions_.of(0, token(transaction.attr("process"))),
                nb::cast<int64_t>(transaction.attr("began")),
                ended.is_none() ? FOREVER : nb::cast<int64_t>(ended),
                aborted ? Outcome::aborted
                : known ? Outcome::committed
                        : Outcome::unknown);
    nb::object recorded = transaction.attr("recorded");
    read_steps(found, nb::len(recorded) ? recorded : transaction.attr("steps"), 0);
  }

  // Adds the list `steps` to the current transaction, and ends the transaction.
  void read_steps(RecordedSteps& found, nb::handle steps, Token group) {
    if (nb::cast<bool>(nb::bool_(steps))) {
      found.check(is_list(steps));
      for (Py_ssize_t i = 0; i < Py_SIZE(steps.ptr()); i++) {
        nb::handle step = item(steps, i);
        found.check(is_list(step) && Py_SIZE(step.ptr()) == 3);
        Source source{*this, step};
        found.add(source, group);
      }
    }
    found.steps.end();
  }
};

// Raises any pending signal as a Python exception. The caller does not hold the GIL.
void poll() {
  nb::gil_scoped_acquire gil;
  if (PyErr_CheckSignals() != 0) throw nb::python_error();
}

// Calls `work` with the GIL released, and returns its result.
template <typename Work>
auto without_gil(Work work) {
  nb::gil_scoped_release gil;
  return work();
}

}  // namespace

void harness::bind_isolation(nb::module_& m) {
  nb::class_<IsolationChecker>(m, "Transactions", "Checks the isolation levels of a history.")
      .def(
          "__init__",
          // `all`: operation pairs, or objects with the attributes of the Python class
          // `Transaction`.
          [](IsolationChecker* self, nb::sequence all, bool grouped, bool timed, nb::object initial,
             nb::object freeze) {
            ObjectReader reader(grouped, initial, freeze);
            auto read = [&](const std::set<int32_t>& whole) { return reader.read(all, whole); };
            new (self) IsolationChecker(
                read, timed,
                nb::isinstance<nb::tuple>(initial) || nb::isinstance<nb::list>(initial));
          },
          "all"_a, "grouped"_a, "timed"_a, "initial"_a.none(), "freeze"_a)
      .def_ro("malformed", &IsolationChecker::malformed)
      .def("excerpt", &IsolationChecker::excerpt, "wanted"_a)
      .def_prop_ro("is_open", &IsolationChecker::is_open)
      .def("items", &IsolationChecker::items)
      .def("sources", &IsolationChecker::sources, "wanted"_a)
      .def("with_readers", &IsolationChecker::with_readers, "wanted"_a)
      .def("counts",
           [](const IsolationChecker& self) {
             IsolationChecker::Counts counts = self.counts();
             return nb::make_tuple(counts.transactions, counts.committed, counts.sessions,
                                   counts.reads);
           })
      .def("anomalies",
           [](const IsolationChecker& self) {
             nb::dict found;
             for (size_t i = 0; i < self.anomalies().size(); i++)
               if (!self.anomalies()[i].empty()) found[ANOMALIES[i]] = self.anomalies()[i];
             return found;
           })
      .def("serial",
           [](IsolationChecker& self) {
             IsolationChecker::SerialResult result = without_gil([&] { return self.serial(); });
             return nb::make_tuple(result.is_complete, result.keeps_time, result.keeps_keys);
           })
      .def("nearly",
           [](const IsolationChecker& self) {
             if (!self.almost_serial) return nb::make_tuple(false, false, false);
             const AlmostSerial& execution = *self.almost_serial;
             return nb::make_tuple(execution.has_snapshots(true), execution.has_snapshots(false),
                                   execution.is_causal());
           })
      .def("suspects",
           [](const IsolationChecker& self) {
             return self.almost_serial ? self.almost_serial->suspects() : std::vector<int32_t>();
           })
      .def(
          "cycle",
          [](const IsolationChecker& self, uint8_t kinds, bool snapshots) {
            return without_gil([&] { return self.cycle(kinds, snapshots); });
          },
          "kinds"_a, "snapshots"_a)
      .def(
          "pair",
          [](const IsolationChecker& self, uint8_t kinds, bool snapshots) {
            return without_gil([&] { return self.pair(kinds, snapshots); });
          },
          "kinds"_a, "snapshots"_a)
      .def(
          "mostly_in_time",
          [](const IsolationChecker& self, uint8_t kinds, bool snapshots, int64_t work) {
            auto found =
                without_gil([&] { return self.mostly_in_time(kinds, snapshots, work, poll); });
            return nb::make_tuple(found.exists, found.contradiction);
          },
          "kinds"_a, "snapshots"_a, "work"_a)
      .def(
          "execution",
          [](const IsolationChecker& self, uint8_t kinds, bool snapshots, int64_t work) {
            auto found = without_gil([&] { return self.execution(kinds, snapshots, work, poll); });
            return nb::make_tuple(found.exists, found.contradiction, found.undecided);
          },
          "kinds"_a, "snapshots"_a, "work"_a)
      .def(
          "contradiction",
          [](const IsolationChecker& self, const std::string& level) {
            auto at = std::find(std::begin(AXIOMS), std::end(AXIOMS), level);
            if (at == std::end(AXIOMS)) throw std::invalid_argument("no level with axioms");
            auto parsed = static_cast<Level>(at - std::begin(AXIOMS));
            return without_gil([&] { return self.contradiction(parsed); });
          },
          "level"_a);
}
