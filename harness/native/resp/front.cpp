#include "resp/front.hpp"

namespace nb = nanobind;

void bind_front([[maybe_unused]] nb::module_& m) {
#ifdef HARNESS_EPOLL
  using harness::Front;
  traverseproc traverse = [](PyObject* self, visitproc visit, void* arg) {
    Py_VISIT(Py_TYPE(self));
    return nb::inst_ready(self) ? nb::inst_ptr<Front>(self)->traverse(visit, arg) : 0;
  };
  static PyType_Slot slots[] = {{Py_tp_traverse, reinterpret_cast<void*>(traverse)}, {0, nullptr}};
  nb::class_<Front>(m, "Front", nb::type_slots(slots))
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
      .def("held_bytes", &Front::held_bytes)
      .def("poll", &Front::poll)
      .def("counts", &Front::counts);
#endif
}
