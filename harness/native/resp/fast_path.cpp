// Python bindings of the native fast path, which serves a node's client sockets in C++. It needs
// epoll, so on other platforms `_core.Front` is absent.
#include "resp/fast_path.hpp"

namespace nb = nanobind;

void bind_front([[maybe_unused]] nb::module_& m) {
#ifdef HARNESS_EPOLL
  using harness::FastPath;
  traverseproc traverse = [](PyObject* self, visitproc visit, void* arg) {
    Py_VISIT(Py_TYPE(self));
    return nb::inst_ready(self) ? nb::inst_ptr<FastPath>(self)->traverse(visit, arg) : 0;
  };
  static PyType_Slot slots[] = {{Py_tp_traverse, reinterpret_cast<void*>(traverse)}, {0, nullptr}};
  nb::class_<FastPath>(m, "Front", nb::type_slots(slots))
      .def(nb::init<nb::dict, nb::dict, nb::dict>())
      .def("fileno", &FastPath::fileno)
      .def("add", &FastPath::add)
      .def("remove", &FastPath::remove)
      .def("read", &FastPath::set_reading)
      .def("rest", &FastPath::set_idle)
      .def("write", &FastPath::write)
      .def("unsent", &FastPath::count_unsent_bytes)
      .def("last_get_ns", &FastPath::last_get_ns)
      .def("hold", &FastPath::hold_reply)
      .def("release", &FastPath::release_replies)
      .def("recall", &FastPath::withdraw_held_reply)
      .def("held", &FastPath::count_held_replies)
      .def("held_bytes", &FastPath::held_bytes)
      .def("poll", &FastPath::poll)
      .def("merge_leading_sets", &FastPath::merge_leading_sets)
      .def("counts", &FastPath::take_statistics);
#endif
}
