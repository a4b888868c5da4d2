// Python bindings of the simulator's clocks, processors, events, traces and links.
#include "simulation/simulation.hpp"

#include <nanobind/stl/string_view.h>

#include "simulation/clock.hpp"
#include "simulation/endpoint.hpp"
#include "simulation/events.hpp"
#include "simulation/link.hpp"
#include "simulation/trace.hpp"

namespace nb = nanobind;
using namespace nb::literals;
using namespace harness;

namespace {

// `traverse` and `clear` support Python's cycle collector, for classes that hold Python references.
template <typename T>
int traverse(PyObject* self, visitproc visit, void* arg) {
  Py_VISIT(Py_TYPE(self));
  return nb::inst_ready(self) ? nb::inst_ptr<T>(self)->traverse(visit, arg) : 0;
}

template <typename T>
int clear(PyObject* self) {
  if (nb::inst_ready(self)) nb::inst_ptr<T>(self)->release_references();
  return 0;
}

template <typename T>
PyType_Slot gc_slots[] = {{Py_tp_traverse, reinterpret_cast<void*>(traverse<T>)},
                          {Py_tp_clear, reinterpret_cast<void*>(clear<T>)},
                          {0, nullptr}};

void bind_endpoint(nb::module_& m) {
  nb::class_<Endpoint>(m, "Endpoint", nb::type_slots(gc_slots<Endpoint>))
      .def(nb::init<nb::object, nb::object, int64_t, nb::object, nb::object, nb::object>(),
           "network"_a, "events"_a, "number"_a, "process"_a.none(), "link"_a, "context"_a)
      .def_ro("network", &Endpoint::network)
      .def_ro("number", &Endpoint::number)
      .def_ro("process", &Endpoint::process)
      .def_ro("link", &Endpoint::link)
      .def_ro("context", &Endpoint::context)
      .def_ro("held", &Endpoint::held)
      .def_rw("peer", &Endpoint::peer)
      .def_rw("protocol", &Endpoint::protocol, nb::arg().none())
      .def_rw("silent_since", &Endpoint::silent_since, nb::arg().none())
      .def_rw("acks_held", &Endpoint::acks_held)
      .def_rw("high_water", &Endpoint::high_water)
      .def_ro("undelivered", &Endpoint::undelivered)
      .def_rw("is_raw_socket", &Endpoint::is_raw_socket)
      .def_rw("gone", &Endpoint::gone)
      .def_rw("reading", &Endpoint::reading)
      .def_rw("eof_sent", &Endpoint::eof_sent)
      .def_rw("paused", &Endpoint::paused)
      .def("is_closing", [](nb::handle self) { return nb::inst_ptr<Endpoint>(self)->gone; })
      .def("write", &Endpoint::write, "data"_a.none())
      .def("send", &Endpoint::send)
      .def("send_from_kernel", &Endpoint::send_from_kernel)
      .def("note_discarded", &Endpoint::note_discarded)
      .def("reopen_window", [](Endpoint& self) { self.window.reopen(); })
      .def("is_buffer_full", &Endpoint::is_buffer_full)
      .def("transmit", &Endpoint::transmit)
      .def("receive", &Endpoint::receive)
      .def("acknowledge", &Endpoint::acknowledge)
      .def("wake_when_acknowledged", &Endpoint::wake_when_acknowledged)
      .def("unacknowledged", &Endpoint::unacknowledged);
}

// Returns `plain()` if the calling Python function has its code in `callers`, else `hashed()`.
nb::object create_future(nb::tuple callers, nb::handle plain, nb::handle hashed) {
  if (PyFrameObject* frame = PyEval_GetFrame()) {
    nb::object code = nb::steal(reinterpret_cast<PyObject*>(PyFrame_GetCode(frame)));
    for (nb::handle caller : callers)
      if (caller.is(code)) return plain();
  }
  return hashed();
}

}  // namespace

void harness::bind_simulation(nb::module_& m) {
  m.attr("NANOS") = NANOS;
  m.attr("START_NS") = START_NS;
  m.attr("RETRANSMIT_NS") = RETRANSMIT_NS;
  m.attr("SEGMENT_BYTES") = SEGMENT_BYTES;
  m.attr("SEND_BUFFER_BYTES") = SEND_BUFFER_BYTES;
  m.attr("LOOPBACK_NS") = LOOPBACK_NS;
  nb::class_<Clock>(m, "Clock")
      .def(nb::init<int64_t>(), "epoch_ns"_a)
      .def_ro("drift_ppm", &Clock::drift_ppm)
      .def_ro("offset_ns", &Clock::offset_ns)
      .def("count", &Clock::monotonic, "true"_a)
      .def("wall", &Clock::wall, "true"_a)
      .def("true", &Clock::true_time, "counted"_a)
      .def("drift", &Clock::set_drift, "true"_a, "ppm"_a)
      .def("jump", &Clock::jump, "ns"_a);
  nb::class_<Callback>(m, "Callback", nb::type_slots(gc_slots<Callback>))
      .def(
          "__init__",
          [](Callback* self, nb::object call, nb::tuple args, nb::object context) {
            new (self) Callback{std::move(call), std::move(args), std::move(context)};
          },
          "call"_a, "args"_a, "context"_a)
      .def("cancel",
           [](Callback& self) {
             self.cancelled = true;
             self.release_references();
           })
      .def("cancelled", [](const Callback& self) { return self.cancelled; })
      .def("when", [](const Callback& self) { return self.when; });
  nb::class_<Processor>(m, "Processor", nb::type_slots(gc_slots<Processor>))
      .def(nb::init<nb::object, nb::str>(), "clock"_a, "lane"_a)
      .def_ro("busy_until", &Processor::busy_until)
      .def_rw("runs", &Processor::runs);
  nb::class_<Events>(m, "Events", nb::type_slots(gc_slots<Events>))
      .def(nb::init<nb::object, nb::object, nb::object>(), "loop"_a, "process"_a, "clock"_a)
      .def_ro("now", &Events::now)
      .def("time", &Events::time)
      .def("call_soon", &Events::call_soon, "callback"_a, "args"_a, "context"_a = nb::none())
      .def("call_later", &Events::call_later, "delay"_a, "callback"_a, "args"_a,
           "context"_a = nb::none())
      .def("call_at", &Events::call_at, "when"_a, "callback"_a, "args"_a, "context"_a = nb::none())
      .def("at", &Events::at, "true"_a, "lane"_a, "do"_a, "args"_a)
      .def("deliver_at", &Events::deliver_at, "true"_a, "lane"_a, "process"_a.none(), "callback"_a)
      .def(
          "deliver",
          [](Events& self, nb::handle process, nb::object callback) {
            self.deliver(process, {std::move(callback)});
          },
          "process"_a.none(), "callback"_a)
      .def("free_at", &Events::free_at)
      .def("charge",
           [](const Events& self, Processor& processor, int64_t each_ns, int64_t count) {
             processor.busy_until = self.free_at(processor) + count * each_ns;
           })
      .def("resume", &Events::resume, "process"_a)
      .def("reset_timers", &Events::reset_timers, "clock"_a)
      .def("run", &Events::run)
      .def("stop", &Events::stop)
      .def("end", &Events::end);
  nb::class_<TraceText>(m, "TraceText", nb::type_slots(gc_slots<TraceText>))
      .def(nb::init<nb::object>(), "write"_a)
      .def_ro("count", &TraceText::count)
      .def_rw("sealed", &TraceText::sealed)
      .def_rw("shows_data", &TraceText::shows_data)
      .def("add", &TraceText::add, "now"_a, "what"_a)
      .def("flush", &TraceText::flush);
  nb::class_<Link>(m, "Link")
      .def(nb::init<nb::str, nb::str, nb::object, nb::object, TraceText&>(), "source"_a, "sink"_a,
           "delays"_a, "rng"_a, "trace"_a, nb::keep_alive<1, 6>())
      .def_ro("source", &Link::source)
      .def_ro("sink", &Link::sink)
      .def_rw("cut", &Link::cut)
      .def_rw("is_throttled", &Link::is_throttled)
      .def_rw("has_backlog", &Link::has_backlog)
      .def_rw("max_segment_bytes", &Link::max_segment_bytes)
      .def_rw("loss_per_1024", &Link::loss_per_1024)
      .def_ro("extra_ns", &Link::extra_ns)
      .def_ro("bytes_per_s", &Link::bytes_per_s)
      .def_ro("passed", &Link::passed)
      .def_rw("held_total", &Link::held_total)
      .def_rw("held_now", &Link::held_now)
      .def_ro("delayed", &Link::delayed)
      .def_rw("dropped", &Link::dropped)
      .def_ro("lost", &Link::lost)
      .def("reshape", &Link::reshape, "delay_ns"_a, "jitter_ns"_a, "bytes_per_s"_a)
      .def("latency", &Link::latency);
  bind_endpoint(m);
  m.def("create_future", create_future);
}
