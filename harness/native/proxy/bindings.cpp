// Python bindings of the fault proxy's data path and its recorder.
#include "proxy/bindings.hpp"

#include <nanobind/stl/pair.h>
#include <nanobind/stl/string.h>
#include <nanobind/stl/tuple.h>
#include <nanobind/stl/vector.h>

#include <type_traits>

#include "proxy/traffic.hpp"

namespace nb = nanobind;
using namespace harness;

namespace {

// Wraps a method so that it releases the GIL while it waits for the proxy thread.
template <typename Result, typename... Args>
auto without_gil(Result (Traffic::*method)(Args...)) {
  return [method](Traffic& self, std::decay_t<Args>... args) {
    nb::gil_scoped_release released;
    return (self.*method)(args...);
  };
}

// Starts a `command` fault. A `count` of 0 means no limit.
uint64_t add_rule(Traffic& self, const std::string& action, const std::string& node,
                  const std::vector<std::string>& commands, const std::string& key,
                  const std::string& error, int64_t delay_ms, uint64_t count, double probability) {
  auto found = std::find(std::begin(ACTION_NAMES), std::end(ACTION_NAMES), action);
  if (found == std::end(ACTION_NAMES)) throw std::invalid_argument("unknown action: " + action);
  CommandRule rule;
  rule.action = static_cast<CommandAction>(found - std::begin(ACTION_NAMES));
  rule.node = node;
  for (const std::string& name : commands) rule.commands.push_back(to_lower(name));
  rule.key_pattern = key;
  rule.error = error;
  rule.delay_ns = delay_ms * 1'000'000;
  if (count > 0) rule.max_affected = count;
  rule.probability = probability;
  nb::gil_scoped_release released;
  return self.add_rule(std::move(rule));
}

// Replaces the command table. Each row is a `CommandRow` of `fault_proxy/control.py`.
void set_commands(Traffic& self, const nb::list& rows) {
  CommandTable table;
  for (nb::handle row : rows) {
    auto name = to_lower(nb::cast<std::string>(row[0]));
    CommandFacts& facts = table.by_name[name];
    facts.category = nb::cast<std::string>(row[1]);
    facts.is_ordinary = nb::cast<bool>(row[3]);
    facts.keys.clear();
    for (nb::handle spec : nb::object(row[2])) {
      auto number = [&](const char* field) { return nb::cast<int32_t>(spec[field]); };
      facts.keys.push_back({number("start"), to_lower(nb::cast<std::string>(spec["keyword"])),
                            number("last"), number("step"), number("limit"), number("count_at"),
                            number("first")});
    }
    if (size_t bar = name.find('|'); bar != name.npos)
      table.by_name[name.substr(0, bar)].has_subcommands = true;
  }
  nb::gil_scoped_release released;
  self.set_commands(std::move(table));
}

}  // namespace

void bind_proxy(nb::module_& m) {
  nb::class_<Traffic>(m, "Traffic")
      .def(nb::init<uint64_t>(), nb::arg("seed"))
      .def("flow", without_gil(&Traffic::create_flow))
      .def("accept", without_gil(&Traffic::accept), nb::arg("fd"), nb::arg("there"),
           nb::arg("back"), nb::arg("node"), nb::arg("tcp_fd") = -1, nb::arg("pid") = 0,
           nb::arg("process") = "")
      .def("waits", without_gil(&Traffic::is_client_connected), nb::arg("connection"))
      .def("connect", without_gil(&Traffic::connect), nb::arg("connection"), nb::arg("fd"))
      .def("reset", without_gil(&Traffic::reset), nb::arg("connection"))
      .def("reset_all", without_gil(&Traffic::reset_all), nb::arg("there"))
      .def("silence", without_gil(&Traffic::silence), nb::arg("there"), nb::arg("silent"))
      .def("silence_applications", without_gil(&Traffic::silence_applications), nb::arg("there"),
           nb::arg("permanently"))
      .def("reset_dead", without_gil(&Traffic::reset_dead))
      .def("set_commands", &set_commands, nb::arg("rows"))
      .def("enable_probes", without_gil(&Traffic::enable_probes), nb::arg("request"),
           nb::arg("expects_wait") = false)
      .def("hold_large_requests", without_gil(&Traffic::hold_large_requests), nb::arg("fd"))
      .def("release_large_requests", without_gil(&Traffic::release_large_requests))
      .def("add_rule", &add_rule, nb::arg("action"), nb::arg("node"), nb::arg("commands"),
           nb::arg("key"), nb::arg("error"), nb::arg("delay_ms"), nb::arg("count"),
           nb::arg("probability"))
      .def("remove_rule", without_gil(&Traffic::remove_rule), nb::arg("rule"))
      .def("cut", without_gil(&Traffic::cut), nb::arg("flows"))
      .def("separate", without_gil(&Traffic::separate), nb::arg("pairs"))
      .def("shape", without_gil(&Traffic::shape), nb::arg("flow"), nb::arg("delay_s"),
           nb::arg("jitter_s"), nb::arg("bytes_per_s"))
      .def("close_after", without_gil(&Traffic::close_after), nb::arg("flow"), nb::arg("bytes"))
      .def("on_sender_killed", without_gil(&Traffic::on_sender_killed), nb::arg("flow"),
           nb::arg("drops_all"))
      .def("stats", without_gil(&Traffic::stats), nb::arg("flow"))
      .def(
          "rename",
          [](Traffic& self, const nb::object& rename) {
            // The proxy thread copies the function without the GIL. A shared_ptr lets it do so
            // without touching Python's reference count.
            auto shared = std::make_shared<nb::object>(rename);
            AddressRewriteCallback callback = [shared](const std::string& process,
                                                       const std::string& reply) {
              nb::gil_scoped_acquire gil;
              try {
                auto rewritten = nb::cast<nb::bytes>(
                    (*shared)(process.c_str(), nb::bytes(reply.data(), reply.size())));
                return std::string(rewritten.c_str(), rewritten.size());
              } catch (nb::python_error& e) {
                e.discard_as_unraisable("a reply that names servers");
                return reply;
              }
            };
            nb::gil_scoped_release released;
            self.set_address_rewriter(callback);
          },
          nb::arg("rename"))
      .def("end", without_gil(&Traffic::end))
      .def("record", without_gil(&Traffic::record), nb::arg("fd"), nb::arg("most_bytes"),
           nb::arg("most_commands"))
      .def("record_refused", without_gil(&Traffic::record_refused), nb::arg("node"),
           nb::arg("attempts"))
      .def("record_unobserved", without_gil(&Traffic::record_unobserved), nb::arg("node"))
      .def("heard", without_gil(&Traffic::recording_totals))
      .def("end_recording", without_gil(&Traffic::end_recording));
}
