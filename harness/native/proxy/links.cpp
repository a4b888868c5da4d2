#include "proxy/links.hpp"

#include <nanobind/stl/string.h>
#include <nanobind/stl/tuple.h>
#include <nanobind/stl/vector.h>

#include <type_traits>

#include "proxy/traffic.hpp"

namespace nb = nanobind;
using namespace harness;

namespace {

// A method that waits without the lock of the interpreter.
template <typename Result, typename... Args>
auto waiting(Result (Traffic::*method)(Args...)) {
  return [method](Traffic& self, std::decay_t<Args>... args) {
    nb::gil_scoped_release released;
    return (self.*method)(args...);
  };
}

}  // namespace

void bind_links(nb::module_& m) {
  nb::class_<Traffic>(m, "Traffic")
      .def(nb::init<uint64_t>(), nb::arg("seed"))
      .def("flow", waiting(&Traffic::flow))
      .def("accept", waiting(&Traffic::accept), nb::arg("fd"), nb::arg("there"), nb::arg("back"),
           nb::arg("node"))
      .def("waits", waiting(&Traffic::waits), nb::arg("connection"))
      .def("connect", waiting(&Traffic::connect), nb::arg("connection"), nb::arg("fd"))
      .def("reset", waiting(&Traffic::reset), nb::arg("connection"))
      .def("reset_all", waiting(&Traffic::reset_all), nb::arg("there"))
      .def("silence", waiting(&Traffic::silence), nb::arg("there"), nb::arg("silent"))
      .def("cut", waiting(&Traffic::cut), nb::arg("flows"))
      .def("shape", waiting(&Traffic::shape), nb::arg("flow"), nb::arg("delay_s"),
           nb::arg("jitter_s"), nb::arg("bytes_per_s"))
      .def("drop", waiting(&Traffic::drop), nb::arg("flow"))
      .def("stats", waiting(&Traffic::stats), nb::arg("flow"))
      .def(
          "rename",
          [](Traffic& self, const nb::object& rename) {
            // The thread copies the function without the lock of the interpreter.
            auto shared = std::make_shared<nb::object>(rename);
            Rename asked = [shared](const std::string& process, const std::string& reply) {
              nb::gil_scoped_acquire python;
              try {
                auto made = nb::cast<nb::bytes>(
                    (*shared)(process.c_str(), nb::bytes(reply.data(), reply.size())));
                return std::string(made.c_str(), made.size());
              } catch (nb::python_error& e) {
                e.discard_as_unraisable("a reply that names servers");
                return reply;
              }
            };
            nb::gil_scoped_release released;
            self.rename(asked);
          },
          nb::arg("rename"))
      .def("end", waiting(&Traffic::end))
      .def("record", waiting(&Traffic::record), nb::arg("fd"), nb::arg("most_bytes"),
           nb::arg("most_commands"))
      .def("heard", waiting(&Traffic::heard))
      .def("end_recording", waiting(&Traffic::end_recording));
}
