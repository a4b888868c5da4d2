#include "front.hpp"

namespace nb = nanobind;

void bind_front([[maybe_unused]] nb::module_& m) {
#ifdef HARNESS_EPOLL
  using harness::Front;
  nb::class_<Front>(m, "Front")
      .def(nb::init<nb::dict, nb::dict, nb::dict>())
      .def("fileno", &Front::fileno)
      .def("add", &Front::add)
      .def("remove", &Front::remove)
      .def("read", &Front::read)
      .def("rest", &Front::rest)
      .def("write", &Front::write)
      .def("unsent", &Front::unsent)
      .def("last_get_ns", &Front::last_get_ns)
      .def("hold", &Front::hold)
      .def("release", &Front::release)
      .def("recall", &Front::recall)
      .def("held", &Front::held)
      .def("poll", &Front::poll)
      .def("counts", &Front::counts);
#endif
}
