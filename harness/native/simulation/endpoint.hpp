// The data path of one end of a simulated TCP connection.
#pragma once

#include <nanobind/nanobind.h>

#include <algorithm>
#include <cstdint>
#include <deque>
#include <initializer_list>
#include <stdexcept>
#include <utility>

#include "simulation/events.hpp"
#include "simulation/link.hpp"
#include "simulation/written_bytes.hpp"
#include "tcp.hpp"

namespace harness {

namespace nb = nanobind;

// Sends, receives and acknowledges the segments of one connection end. A segment is a bytes object
// with data, or one of the strings "fin" and "rst".
//
// Faults and closing are handled in Python, by the subclass in harness/simulation/transport.py and
// by its `network`. Methods are static and take the Python object, because events must keep that
// object alive.
class Endpoint {
 public:
  nb::object network, link, process, context, peer = nb::none(), protocol = nb::none();
  nb::object held = nb::list();          // segments held back by a partition
  nb::object silent_since = nb::none();  // when the retransmission timer started
  int64_t number;
  int64_t acks_held = 0;  // bytes whose acknowledgement is held back by a partition
  int64_t high_water = 65536;
  int64_t undelivered = 0;  // bytes that have arrived, and wait for a busy or paused process
  CongestionWindow window;
  // Whether the process writes to the kernel's buffer. An asyncio transport has one of its own.
  bool is_raw_socket = false;
  bool gone = false, reading = true, eof_sent = false, paused = false;

  Endpoint(nb::object network, nb::object events, int64_t number, nb::object process,
           nb::object link, nb::object context)
      : network(network),
        link(link),
        process(process),
        context(context),
        number(number),
        events_object_(events),
        events_(nb::cast<Events&>(events)),
        link_(nb::cast<Link&>(link)) {}

  // Implements `asyncio.Transport.write`.
  static void write(nb::handle self, nb::object data) {
    Endpoint& end = of(self);
    if (!PyBytes_CheckExact(data.ptr())) data = self.attr("to_bytes")(data);
    if (end.eof_sent) throw std::runtime_error("Cannot call write() after write_eof()");
    if (end.gone || !size_of(data)) return;
    end.unacknowledged_ += size_of(data);
    if (!of(end.peer).gone) end.written_.append(data);
    send(self, data);
    bool is_above_limit =
        end.unacknowledged_ > end.high_water && end.unacknowledged() > end.high_water;
    if (!end.paused && (is_above_limit || end.is_buffer_full())) self.attr("pause_writing")();
  }

  // Returns whether a raw socket has filled its send buffer during a partition.
  bool is_buffer_full() {
    constexpr auto limit = static_cast<int64_t>(SEND_BUFFER_BYTES);
    return is_raw_socket && unacknowledged_ >= limit && is_partitioned() &&
           unacknowledged() >= limit;
  }

  // Sends a segment once the sender's simulated CPU is free, after earlier segments.
  static void send(nb::handle self, nb::handle segment) {
    Endpoint& end = of(self);
    if (!end.process.is_none()) {
      // The kernel of a paused or dead process sends at once. But a process that a failpoint has
      // paused still finishes its callback, whose segments must not overtake the waiting ones.
      Processor& cpu = *nb::inst_ptr<Processor>(end.process);
      bool waits = end.unsent_.empty()
                       ? cpu.runs && cpu.busy_until > end.events_.now
                       : cpu.runs || end.process.attr("state").equal(nb::str("paused"));
      if (waits) {
        end.unsent_.push_back(nb::borrow(segment));
        end.events_.step_at(cpu.busy_until, cpu.lane, on_cpu_free, self, nb::none());
        return;
      }
    }
    pass_to_kernel(self, segment);
  }

  // Notes that the last `size` bytes that this end's kernel accepted will never be sent. Later
  // writes may still be waiting for the CPU, and the peer must not read them after the gap.
  void note_discarded(int64_t size) {
    accepted_ -= size;
    if (size) gap_at_ = std::min(gap_at_, accepted_);
  }

  // Sends a segment `later` nanoseconds from now, unless a fault holds it back.
  static void send_from_kernel(nb::handle self, nb::handle segment, int64_t later) {
    Endpoint& end = of(self);
    if (!end.is_partitioned()) return send_on_link(self, segment, later);
    if (of(end.peer).link_.cut) end.window.start_timer(end.events_.now);
    if (segment.equal(nb::str("rst")))
      end.network.attr("reset_in_partition")(self);
    else if (end.link_.cut || end.has_held())
      end.network.attr("hold")(self, segment);
    else
      send_within_window(self, segment, later);
  }

  // Puts a segment on the link `later` nanoseconds from now, and schedules its arrival.
  static void transmit(nb::handle self, nb::handle segment, int64_t later) {
    Endpoint& end = of(self);
    bool is_data = PyBytes_CheckExact(segment.ptr());
    std::string_view data;
    if (is_data) data = {PyBytes_AS_STRING(segment.ptr()), static_cast<size_t>(size_of(segment))};
    end.last_arrival_ns_ = end.link_.send(
        end.events_.now, end.number / 2, is_data ? "data" : nb::cast<const char*>(segment),
        size_of(segment), is_data ? end.link_.checksum(segment) : 0, end.last_arrival_ns_ + 1,
        later, data);
    end.events_.step_at(end.last_arrival_ns_, end.link_.sink, on_arrival, end.peer, segment);
  }

  // Handles a segment that has arrived. Runs in the context of the owning process.
  static void receive(nb::handle self, nb::handle segment) {
    Endpoint& end = of(self);
    if (end.gone || !end.reading || !PyBytes_CheckExact(segment.ptr())) {
      self.attr("receive_unreadable")(segment);
      return;
    }
    Endpoint& sender = of(end.peer);
    if (end.received_ >= sender.gap_at_) return;  // TCP delivers no data that follows a gap
    if (!sender.written_.consume(segment)) {
      end.network.attr("report_corrupt_stream")(self, end.received_);
      return;
    }
    end.received_ += size_of(segment);
    // A partition delays the acknowledgement until the link heals.
    if (end.link_.cut)
      sender.acks_held += size_of(segment);
    else
      acknowledge(end.peer, end.events_.now + 2 * LOOPBACK_NS, size_of(segment));
    static PyObject* const method = PyUnicode_InternFromString("data_received");
    nb::object protocol = end.protocol;
    if (nb::steal(PyObject_CallMethodOneArg(protocol.ptr(), method, segment.ptr())).is_valid())
      return;
    nb::python_error error;
    if (!error.matches(PyExc_Exception)) throw error;
    self.attr("protocol_raised")(protocol.attr(method), error.value());
  }

  // Schedules an acknowledgement of `size` bytes to reach this end, after earlier ones.
  static void acknowledge(nb::handle self, int64_t at, int64_t size) {
    Endpoint& end = of(self);
    end.acks_.emplace_back(end.acks_.empty() ? at : std::max(at, end.acks_.back().first), size);
    if (end.paused) wake_when_acknowledged(self);
  }

  // Wakes a writer that flow control has paused, when the last ACK in flight arrives.
  static void wake_when_acknowledged(nb::handle self) {
    Endpoint& end = of(self);
    if (!end.acks_.empty())
      end.events_.step_at(end.acks_.back().first, end.link_.source, on_last_ack, self, nb::none());
  }

  // Returns the number of written bytes whose acknowledgement has not arrived.
  int64_t unacknowledged() {
    for (; !acks_.empty() && acks_.front().first <= events_.now; acks_.pop_front())
      unacknowledged_ -= acks_.front().second;
    return unacknowledged_;
  }

  int traverse(visitproc visit, void* arg) const {
    for (const nb::object* each :
         {&network, &link, &process, &context, &peer, &protocol, &held, &events_object_})
      Py_VISIT(each->ptr());
    return 0;
  }

  void release_references() {
    gone = true;
    for (nb::object* each : {&network, &process, &context, &peer, &protocol})
      nb::object released = std::exchange(*each, nb::none());
  }

 private:
  nb::object events_object_;  // keeps `events_` alive
  Events& events_;
  Link& link_;
  int64_t last_arrival_ns_ = 0;  // the arrival time of the last segment sent; keeps them in order
  // Segments that wait until the sender's simulated CPU is free.
  std::deque<nb::object> unsent_;
  // Segments that have arrived, and wait for a busy or paused process.
  std::deque<nb::object> arrived_;
  WrittenBytes written_;
  int64_t accepted_ = 0;        // bytes that the kernel has accepted and not discarded
  int64_t gap_at_ = INT64_MAX;  // the stream position of the first discarded byte
  int64_t received_ = 0;        // bytes that the protocol has read
  int64_t unacknowledged_ = 0;
  std::deque<std::pair<int64_t, int64_t>> acks_;  // in flight: arrival time and bytes

  static Endpoint& of(nb::handle self) {
    if (self.is_none()) throw std::logic_error("a simulated connection has no peer");
    return *nb::inst_ptr<Endpoint>(self);
  }

  static int64_t size_of(nb::handle segment) {
    return PyBytes_CheckExact(segment.ptr()) ? PyBytes_GET_SIZE(segment.ptr()) : 0;
  }

  bool has_held() const { return PyList_GET_SIZE(held.ptr()) > 0; }

  // Returns whether a fault blocks this end's segments, or their acknowledgements.
  bool is_partitioned() const { return link_.cut || has_held() || of(peer).link_.cut; }

  static void pass_to_kernel(nb::handle self, nb::handle segment) {
    of(self).accepted_ += size_of(segment);
    send_from_kernel(self, segment, 0);
  }

  static void send_on_link(nb::handle self, nb::handle segment, int64_t later) {
    Endpoint& end = of(self);
    if (end.link_.is_queueing() || size_of(segment) > end.link_.max_segment_bytes)
      end.network.attr("split_and_queue")(self, segment, later);
    else
      transmit(self, segment, later);
  }

  // Sends as much of a segment as needs no acknowledgement, and holds the rest back.
  static void send_within_window(nb::handle self, nb::handle segment, int64_t later) {
    Endpoint& end = of(self);
    auto size = static_cast<size_t>(size_of(segment));
    size_t admitted = end.window.admit(end.events_.now, size);
    if (size ? admitted == size : end.window.admit_close(end.events_.now))
      return send_on_link(self, segment, later);
    nb::object rest = nb::borrow(segment);
    if (admitted) {
      const char* data = PyBytes_AS_STRING(segment.ptr());
      send_on_link(self, nb::bytes(data, admitted), later);
      rest = nb::bytes(data + admitted, size - admitted);
    }
    end.network.attr("hold")(self, rest);
  }

  static Work work(Step step, nb::handle self, nb::handle segment) {
    return {nb::borrow(self), step, nb::borrow(segment), of(self).context};
  }

  // The segment passes through the ready queue, so that it waits if its process has been paused.
  static void on_cpu_free(nb::handle self, nb::handle none) {
    of(self).events_.make_ready(work(send_deferred, self, none));
  }

  // Sends the oldest waiting segment, because a pause can reorder the calls of this step.
  static void send_deferred(nb::handle self, nb::handle) {
    nb::object segment = std::move(of(self).unsent_.front());
    of(self).unsent_.pop_front();
    pass_to_kernel(self, segment);
  }

  // Receives a segment in the kernel. On a machine without power, every end is gone.
  static void on_arrival(nb::handle self, nb::handle segment) {
    Endpoint& end = of(self);
    if (end.gone) {
      end.network.attr("receive_at_closed_end")(self, segment);
      return;
    }
    if (!of(end.peer).is_partitioned()) of(end.peer).silent_since = nb::none();
    end.undelivered += size_of(segment);
    end.arrived_.push_back(nb::borrow(segment));
    end.events_.deliver(end.process, work(deliver, self, nb::none()));
  }

  // Receives the oldest waiting segment, because a pause can reorder the calls of this step.
  static void deliver(nb::handle self, nb::handle) {
    nb::object segment = std::move(of(self).arrived_.front());
    of(self).arrived_.pop_front();
    of(self).undelivered -= size_of(segment);
    receive(self, segment);
  }

  static void on_last_ack(nb::handle self, nb::handle none) {
    Endpoint& end = of(self);
    if (!end.gone) end.events_.deliver(end.process, work(resume_writing, self, none));
  }

  static void resume_writing(nb::handle self, nb::handle) { self.attr("resume_writing")(); }
};

}  // namespace harness
