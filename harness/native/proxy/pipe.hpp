// One direction of a proxied connection: a byte queue between two sockets.
//
// A blocked pipe buffers its bytes while the sockets stay open, as TCP does in a network partition.
// After healing, the bytes arrive in order. If the sender has closed in the meantime, they still
// do, unless the receiver's own bytes reset the connection first.
#pragma once

#include <algorithm>
#include <deque>
#include <random>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "proxy/flow.hpp"
#include "proxy/poller.hpp"
#include "resp/interceptor.hpp"
#include "resp/recorder.hpp"
#include "tcp.hpp"

namespace harness {

class Connection;

// State that all connections of the proxy share. Only the proxy thread uses it.
struct ProxyContext : InterceptorSettings {
  Poller poller;
  std::mt19937_64 rng;
  std::set<std::pair<int64_t, Pipe*>> timers;  // (due time, pipe) for delayed bytes
  std::vector<Connection*> finished;           // connections that can be deleted
  // While this descriptor is set, large requests are held, and each writes one byte to it.
  int large_request_fd = -1;
  uint64_t large_requests = 0;
};

// The owner of the pause of a large request; see `Pipe::pause`. No rule has this id.
constexpr uint64_t LARGE_REQUEST = UINT64_MAX;

// One of a connection's two sockets.
struct ProxySocket {
  // PENDING: not connected yet. GONE: closed by the proxy.
  enum State { PENDING, OPEN, GONE };

  Connection& connection;
  State state = PENDING;
  int fd = -1;
  bool reads = false, writes = false;  // the events that the poller waits for
};

// How the sender in one direction of a connection ended its stream, if it has.
enum class Termination : uint8_t { NONE, CLOSED, RESET };

// One direction of a connection. It forwards bytes from the source socket to the sink socket, and
// queues them while a fault blocks or delays them.
class Pipe {
 public:
  ProxySocket &source, &sink;
  bool ended = false;  // the source closed or was reset
  // Whether this connection alone is blocked, even if other traffic between the two processes
  // passes.
  bool silent = false;
  // Whether a partition separates the application's process from the server.
  bool separated = false;

  // `reverse` is the flow in the opposite direction, which carries the acknowledgements.
  Pipe(Flow& flow, const Flow& reverse, ProxySocket& from, ProxySocket& to, ProxyContext& context,
       bool is_recorded)
      : source(from),
        sink(to),
        flow_(flow),
        reverse_(reverse),
        context_(context),
        is_recorded_(is_recorded) {
    flow.pipes.push_back(this);
  }
  Pipe(const Pipe&) = delete;
  ~Pipe() {
    stop_timer();
    std::erase(flow_.pipes, this);
  }

  Flow& flow() const { return flow_; }
  // The number of queued bytes.
  size_t held_bytes() const { return held_; }
  // Returns whether nothing more can reach the receiving socket.
  bool is_done() const { return closed_ || sink.state == ProxySocket::GONE; }
  bool wants_read() const { return !ended && !full_ && !sink_full_; }
  bool wants_write() const { return sink_full_; }

  // Takes bytes from the source, and forwards or queues them. `shared` may own exactly `data`.
  void feed(std::string_view data, const SharedBytes& shared = nullptr) {
    if (discards_) {
      flow_.dropped += static_cast<int64_t>(data.size());
      return;
    }
    // Without faults, write directly, and queue only what the socket does not accept.
    if (queue_.empty() && sink.state == ProxySocket::OPEN && flow_.is_fault_free() &&
        !is_partitioned() && !shared) {
      data.remove_prefix(write(data));
      if (data.empty() || sink.state != ProxySocket::OPEN) return;
    } else if (is_blocked()) {
      flow_.held_total += static_cast<int64_t>(data.size());
    } else if (!flow_.is_fault_free()) {
      flow_.delayed += static_cast<int64_t>(data.size());
    }
    held_ += data.size();
    full_ = full_ || held_ >= capacity();
    // Coalesce small chunks, whose queue items would take far more memory than their data.
    if (shared)
      enqueue({}, Termination::NONE, shared);
    else if (!flow_.is_shaped() && !queue_.empty() &&
             queue_.back().termination == Termination::NONE &&
             queue_.back().bytes().size() < MAX_COALESCED_BYTES)
      queue_.back().data.append(data);
    else
      enqueue(std::string(data), Termination::NONE);
    deliver_due();
  }

  // Holds everything that is fed from now on for `delay_ns`, or until `resume(owner)`. `owner` must
  // not be 0.
  void pause(uint64_t owner, int64_t delay_ns) {
    queue_.push_back({monotonic_ns() + delay_ns, {}, Termination::NONE, owner});
  }

  void resume(uint64_t owner) {
    for (QueuedItem& item : queue_)
      if (item.paused_by == owner) item.due = 0;
  }

  // Queues the sender's close or reset behind the bytes that are still queued.
  void end(Termination how) {
    if (ended) return;
    ended = true;
    enqueue({}, how);
    deliver_due();
  }

  // Passes on a reset by the source's kernel, which may follow its close. That kernel no longer
  // retransmits, so the bytes that a partition has held back are lost.
  void on_source_reset() {
    if (awaits_retransmission_) {
      truncate(0);
      queue_.clear();
    }
    if (queue_.empty()) ended = closed_ = false;
    end(Termination::RESET);
  }

  // Delivers the queued items that are due.
  void deliver_due() {
    stop_timer();
    if (!reverse_.cut)
      window_.reopen();
    else if (held_ > 0)
      window_.start_timer(monotonic_ns());
    while (!queue_.empty() && sink.state == ProxySocket::OPEN && !is_blocked() && !sink_full_) {
      QueuedItem& item = queue_.front();
      bool waits = item.paused_by != 0 || !flow_.is_fault_free();
      if (waits && item.due > monotonic_ns() + TIMER_SLACK_NS) {
        timer_ = item.due;
        context_.timers.emplace(timer_, this);
        break;
      }
      if (item.termination != Termination::NONE) {
        Termination how = item.termination;
        if (how == Termination::CLOSED && reverse_.cut && !window_.admit_close(monotonic_ns()))
          break;
        queue_.pop_front();
        deliver_termination(how);
        break;
      }
      std::string_view bytes = item.bytes().substr(head_sent_);
      if (reverse_.cut) bytes = bytes.substr(0, window_.admit(monotonic_ns(), bytes.size()));
      size_t written = write(bytes);
      held_ -= written;
      head_sent_ += written;
      if (head_sent_ < item.bytes().size()) break;
      head_sent_ = 0;
      queue_.pop_front();
    }
    awaits_retransmission_ = !queue_.empty() && (awaits_retransmission_ || is_partitioned());
    // Reading resumes only at half the limit, so that it does not toggle with every write.
    full_ = full_ && held_ >= capacity() / 2;
  }

  // Called when the sink's socket becomes writable again.
  void continue_writing() {
    sink_full_ = false;
    deliver_due();
  }

  // Drops the bytes that would still have been in the sending process when it was killed. With
  // `drops_all`, the bytes in its kernel are dropped too. A close or reset is still delivered.
  void on_source_killed(bool drops_all) {
    if (!drops_all && !(is_partitioned() && held_ >= SEND_BUFFER_BYTES)) return;
    truncate(drops_all ? 0 : SEND_BUFFER_BYTES);
    discards_ = true;
    full_ = false;
  }

 private:
  // A queued chunk of bytes, or a queued close or reset, with the time at which it is due.
  struct QueuedItem {
    int64_t due;
    std::string data;
    Termination termination;
    uint64_t paused_by = 0;  // if set, the item waits until it is due even without a network fault
    SharedBytes shared = nullptr;  // takes the place of `data`

    std::string_view bytes() const { return shared ? *shared : data; }
  };
  static constexpr size_t MAX_HELD_BYTES = 16 << 20;
  // Items due this soon are sent without a timer.
  static constexpr int64_t TIMER_SLACK_NS = 500'000;
  static constexpr size_t MAX_COALESCED_BYTES = 1 << 16;
  // After this many bytes of one item, the other connections get their turn.
  static constexpr size_t MAX_WRITE_BYTES = 1 << 20;

  Flow& flow_;
  const Flow& reverse_;
  ProxyContext& context_;
  const bool is_recorded_;
  CongestionWindow window_;
  std::deque<QueuedItem> queue_;
  size_t held_ = 0, head_sent_ = 0;  // bytes queued; bytes of the first item already sent
  // The due time of the last item, and of the active timer or 0.
  int64_t last_due_ = 0, timer_ = 0;
  bool full_ = false;       // too much is held, so the source is not being read
  bool sink_full_ = false;  // the sink's socket buffer is full
  bool discards_ = false;   // the source was killed, and its remaining bytes are dropped
  bool closed_ = false;     // the close or reset was delivered to the sink
  // Whether the queue has items that a partition kept from reaching the sink.
  bool awaits_retransmission_ = false;

  bool is_blocked() const { return flow_.cut || silent || separated; }
  // Returns whether a fault blocks the pipe's bytes, or their acknowledgements.
  bool is_partitioned() const { return is_blocked() || reverse_.cut; }

  // Returns the number of queued bytes at which the pipe stops reading its source. A recording
  // needs the time of each command and of the close, so its pipes keep reading in a partition.
  size_t capacity() const {
    return is_partitioned() && !is_recorded_ ? SEND_BUFFER_BYTES : MAX_HELD_BYTES;
  }

  // Drops all queued bytes except the first `limit`.
  void truncate(size_t limit) {
    if (held_ <= limit) return;
    flow_.dropped += static_cast<int64_t>(held_ - limit);
    held_ = limit;
    size_t left = head_sent_ + limit;
    for (QueuedItem& item : queue_) {
      if (item.bytes().size() > left) {
        item.data = std::string(item.bytes().substr(0, left));
        item.shared = nullptr;
      }
      left -= item.bytes().size();
    }
  }

  // Queues data or a close, with the delivery time that the injected delay and bandwidth limit
  // imply.
  void enqueue(std::string data, Termination termination, const SharedBytes& shared = nullptr) {
    size_t size = shared ? shared->size() : data.size();
    last_due_ = flow_.arrival_time(monotonic_ns(), last_due_, size, context_.rng);
    queue_.push_back({last_due_, std::move(data), termination, 0, shared});
  }

  void stop_timer() {
    if (timer_ != 0) context_.timers.erase({timer_, this});
    timer_ = 0;
  }

  // Sends as much of `data` as the sink accepts, and returns the number of bytes sent.
  inline size_t write(std::string_view data);
  // Delivers the source's close or reset to the sink.
  inline void deliver_termination(Termination how);
};

}  // namespace harness
