// A proxied connection: two sockets, and a byte queue (`Pipe`) in each direction between them.
//
// A blocked pipe buffers its bytes while the sockets stay open, as TCP does in a network partition.
// After healing, the bytes arrive in order, even if the sender has closed or reset the connection
// in the meantime. The close or reset arrives last.
#pragma once

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <deque>
#include <memory>
#include <optional>
#include <random>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "proxy/flow.hpp"
#include "proxy/packet_filter.hpp"
#include "proxy/poller.hpp"
#include "resp/interceptor.hpp"
#include "resp/recorder.hpp"

#ifndef MSG_NOSIGNAL
#define MSG_NOSIGNAL 0
#endif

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
  // With more queued bytes, the pipe stops reading its source, as with a full TCP window.
  static constexpr size_t MAX_HELD_BYTES = 16 << 20;

  ProxySocket &source, &sink;
  bool ended = false;  // the source closed or was reset
  // Whether this connection alone is blocked, even if other traffic between the two processes
  // passes.
  bool silent = false;

  Pipe(Flow& flow, ProxySocket& from, ProxySocket& to, ProxyContext& context)
      : source(from), sink(to), flow_(flow), context_(context) {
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
    if (queue_.empty() && sink.state == ProxySocket::OPEN && flow_.is_fault_free() && !silent &&
        !shared) {
      data.remove_prefix(write(data));
      if (data.empty() || sink.state != ProxySocket::OPEN) return;
    } else if (flow_.cut || silent) {
      flow_.held_total += static_cast<int64_t>(data.size());
    } else if (!flow_.is_fault_free()) {
      flow_.delayed += static_cast<int64_t>(data.size());
    }
    held_ += data.size();
    full_ = full_ || held_ > MAX_HELD_BYTES;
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

  // Delivers the queued items that are due.
  void deliver_due() {
    stop_timer();
    while (!queue_.empty() && sink.state == ProxySocket::OPEN && !flow_.cut && !silent &&
           !sink_full_) {
      QueuedItem& item = queue_.front();
      bool waits = item.paused_by != 0 || !flow_.is_fault_free();
      if (waits && item.due > monotonic_ns() + TIMER_SLACK_NS) {
        timer_ = item.due;
        context_.timers.emplace(timer_, this);
        break;
      }
      if (item.termination != Termination::NONE) {
        Termination how = item.termination;
        queue_.pop_front();
        deliver_termination(how);
        break;
      }
      size_t written = write(item.bytes().substr(head_sent_));
      held_ -= written;
      head_sent_ += written;
      if (head_sent_ < item.bytes().size()) break;
      head_sent_ = 0;
      queue_.pop_front();
    }
    // Reading resumes only at half the limit, so that it does not toggle with every write.
    full_ = full_ && held_ >= MAX_HELD_BYTES / 2;
  }

  // Called when the sink's socket becomes writable again.
  void continue_writing() {
    sink_full_ = false;
    deliver_due();
  }

  // Drops the queued bytes and all later ones, because the sending process was killed. A queued
  // close or reset is still delivered.
  void drop() {
    std::erase_if(queue_,
                  [](const QueuedItem& item) { return item.termination == Termination::NONE; });
    flow_.dropped += static_cast<int64_t>(held_);
    held_ = head_sent_ = 0;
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
  // Items due this soon are sent without a timer.
  static constexpr int64_t TIMER_SLACK_NS = 500'000;
  static constexpr size_t MAX_COALESCED_BYTES = 1 << 16;
  // After this many bytes of one item, the other connections get their turn.
  static constexpr size_t MAX_WRITE_BYTES = 1 << 20;

  Flow& flow_;
  ProxyContext& context_;
  std::deque<QueuedItem> queue_;
  size_t held_ = 0, head_sent_ = 0;  // bytes queued; bytes of the first item already sent
  // The due time of the last item, and of the active timer or 0.
  int64_t last_due_ = 0, timer_ = 0;
  bool full_ = false;       // too much is held, so the source is not being read
  bool sink_full_ = false;  // the sink's socket buffer is full
  bool discards_ = false;   // the source was killed, and its remaining bytes are dropped
  bool closed_ = false;     // the close or reset was delivered to the sink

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

// What a connection has if its client is an application under test.
struct ApplicationSide {
  std::string node;  // the destination; empty if the client is not an application
  std::unique_ptr<ConnectionRecorder> recorder;
  // With TLS, the client's socket is a local relay. This is then an owned copy of the TCP socket.
  int tcp_fd = -1;
};

// A client's connection through the proxy to a server. An application's traffic passes through
// a `CommandInterceptor`.
class Connection final : private InterceptedConnection {
 public:
  const uint64_t number;

  // `accepted` is the client's socket. The server's socket is passed to `connect` later.
  Connection(uint64_t id, int accepted, Flow& upstream, Flow& downstream, ProxyContext& context,
             ApplicationSide application)
      : number(id),
        context_(context),
        node_(std::move(application.node)),
        recorder_(std::move(application.recorder)),
        tcp_fd_(application.tcp_fd),
        client_{*this},
        server_{*this},
        upstream_(upstream, client_, server_, context),
        downstream_(downstream, server_, client_, context) {
    if (is_application())
      interceptor_.emplace(static_cast<InterceptedConnection&>(*this), context, node_,
                           recorder_.get());
    open(client_, accepted);
  }
  Connection(const Connection&) = delete;
  ~Connection() {
    close_socket(client_, false);
    close_socket(server_, false);
  }

  bool is_finished() const { return finished_; }
  // Returns whether the client is still connected.
  bool is_client_connected() const { return !finished_ && !upstream_.ended; }
  bool is_recorded() const { return recorder_ != nullptr; }
  bool is_application() const { return !node_.empty(); }
  bool is_dead() const { return dead_; }
  // Returns whether the client's packets, including keepalive probes, go unanswered.
  bool drops_packets() const { return drops_packets_; }
  const Flow& upstream() const { return upstream_.flow(); }

  // Takes ownership of the socket to the server, and forwards the bytes that the client has already
  // sent.
  void connect(int server_fd) {
    if (server_.state != ProxySocket::PENDING) {  // a fault has broken the connection meanwhile
      close(server_fd);
      return;
    }
    reached_server_ = true;
    if (recorder_) recorder_->on_connected(server_fd);
    open(server_, server_fd);
    upstream_.deliver_due();
    update_interest();
  }

  // Handles a poller event: the socket `end` is readable, writable or both.
  void on_ready(ProxySocket& end, bool reads, bool writes) {
    if (reads && end.reads) read(end);
    if (writes && end.writes && end.state == ProxySocket::OPEN) pipe_to(end).continue_writing();
    update_interest();
  }

  // Delivers the due items of both directions, after a timer has fired or a fault has changed.
  void deliver_due() {
    upstream_.deliver_due();
    downstream_.deliver_due();
    update_interest();
  }

  // Blocks or unblocks both directions of this connection only, independently of other faults
  // between the two processes. An application's packets are dropped too, if the system can do so.
  void silence(bool silent) {
    if (dead_ || finished_) return;
    upstream_.silent = downstream_.silent = silent;
    if (is_application() && client_.state == ProxySocket::OPEN && silent != drops_packets_) {
      int fd = tcp_fd_ >= 0 ? tcp_fd_ : client_.fd;
      if (!silent) accept_incoming_packets(fd);
      drops_packets_ = silent && drop_incoming_packets(fd);
      if (drops_packets_ && recorder_) recorder_->note(FrameKind::HALF_OPEN);
    }
    deliver_due();
  }

  // Blocks this connection permanently. The client never receives anything again, not even a reset.
  void silence_permanently() {
    silence(true);
    dead_ = true;
    update_interest();
  }

  // Ends the delays and drops that a `command` fault has caused, or the pause of `LARGE_REQUEST`.
  void on_rule_removed(uint64_t id) {
    if (finished_) return;
    if (interceptor_) interceptor_->on_rule_removed(id);
    upstream_.resume(id);
    downstream_.resume(id);
    deliver_due();
  }

  // Drops the queued bytes and all later bytes in one direction: the one from the sender of `flow`
  // to its receiver.
  void drop(Flow& flow) {
    for (Pipe* pipe : {&upstream_, &downstream_})
      if (&pipe->flow() == &flow) pipe->drop();
    update_interest();
  }

  // Called when a socket has accepted `bytes` bytes for sending.
  void on_sent(const ProxySocket& end, size_t bytes) {
    if (recorder_ && &end == &client_) recorder_->on_delivered(bytes);
  }

  // Handles a reset by the peer of `end`. The bytes that it sent earlier are still delivered.
  void on_reset(ProxySocket& end) {
    if (end.state != ProxySocket::OPEN) return;
    record_close(end);
    close_socket(end, false);
    pipe_from(end).end(Termination::RESET);
  }

  // Closes one socket with a TCP reset.
  void abort(ProxySocket& end) { close_socket(end, true); }

  // Resets only the server's socket. The client is not notified.
  void reset_server_side() {
    abort(server_);
    update_interest();
  }

  // Resets both sockets, and discards the held bytes.
  void reset() { finish(true); }

 private:
  static constexpr size_t READ_BYTES = 1 << 16;
  static constexpr int64_t MAX_HOLD_NS = 100'000'000;  // for a large request, if nobody releases it

  ProxyContext& context_;
  std::string node_;
  std::unique_ptr<ConnectionRecorder> recorder_;
  std::optional<CommandInterceptor> interceptor_;
  int tcp_fd_;
  ProxySocket client_, server_;
  Pipe upstream_, downstream_;
  bool finished_ = false, reached_server_ = false, drops_packets_ = false;
  // - `dead_`: the connection is silent permanently.
  // - `severed_`: a `command` fault has closed the server's socket.
  bool dead_ = false, severed_ = false;

  // `pipe_from` returns the pipe that reads from a socket, and `pipe_to` the pipe that writes to
  // it.
  Pipe& pipe_from(const ProxySocket& end) { return &end == &client_ ? upstream_ : downstream_; }
  Pipe& pipe_to(const ProxySocket& end) { return &end == &client_ ? downstream_ : upstream_; }

  void open(ProxySocket& end, int fd) {
    int on = 1;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);  // has no effect on a Unix socket
    end.fd = fd;
    end.state = ProxySocket::OPEN;
    update_interest();
  }

  // Reads one chunk from a socket, and forwards it towards the other socket.
  void read(ProxySocket& end) {
    static thread_local char buffer[READ_BYTES];
    ssize_t got = recv(end.fd, buffer, sizeof buffer, 0);
    if (got < 0 && (errno == EAGAIN || errno == EINTR)) return;
    if (got < 0) return on_reset(end);
    if (got == 0) {
      record_close(end);
      pipe_from(end).end(Termination::CLOSED);
      return;
    }
    std::string_view data(buffer, static_cast<size_t>(got));
    if (&end == &client_)
      return interceptor_ ? interceptor_->on_request(data) : upstream_.feed(data);
    if (interceptor_) return interceptor_->on_reply(data);
    downstream_.flow().close_after > 0 ? forward_to_limit(data) : downstream_.feed(data);
  }

  // Forwards the server's bytes, and ends the connection at `Flow::close_after`. The client gets a
  // close, because a reset could discard the bytes before the limit.
  void forward_to_limit(std::string_view data) {
    Flow& flow = downstream_.flow();
    data = data.substr(0, flow.close_after);
    flow.close_after -= data.size();
    downstream_.feed(data);
    if (flow.close_after > 0) return;
    flow.closed_at_limit++;
    abort(server_);
    downstream_.end(Termination::CLOSED);
  }

  void forward_requests(std::string_view bytes) override { upstream_.feed(bytes); }

  void delay_requests(const CommandRule& rule) override { upstream_.pause(rule.id, rule.delay_ns); }

  void forward_replies(std::string_view bytes, bool lost) override {
    if (!lost) downstream_.feed(bytes);
  }

  void forward_shared(Sender sender, const SharedBytes& bytes) override {
    (sender == Sender::CLIENT ? upstream_ : downstream_).feed(*bytes, bytes);
  }

  void on_large_request() override {
    context_.large_requests++;
    if (context_.large_request_fd >= 0 && ::write(context_.large_request_fd, "", 1) == 1)
      upstream_.pause(LARGE_REQUEST, MAX_HOLD_NS);
  }

  void on_injected(CommandAction action) override {
    if (recorder_) recorder_->note(FrameKind::INJECTED, ACTION_NAMES[static_cast<size_t>(action)]);
  }

  void sever(const CommandRule& rule, bool drained) override {
    // Dropped writes would otherwise be indeterminate, and many of those make a history
    // undecidable.
    if (drained && recorder_) recorder_->note(FrameKind::INJECTED, "drained");
    severed_ = true;
    abort(server_);
    downstream_.pause(rule.id, rule.delay_ns);
    downstream_.end(Termination::RESET);
  }

  // Reports to the recorder which side closed: 'a' for the application, or 's' for the server.
  void record_close(const ProxySocket& end) {
    std::string_view side = &end == &client_ ? "a" : "s";
    if (recorder_ && recorder_->on_closed(side[0])) recorder_->note(FrameKind::CLOSING, side);
    // A TLS relay closes as soon as it gets the application's close, whatever the server does.
    bool may_be_relay = tcp_fd_ >= 0 && upstream_.is_done();
    if (recorder_ && &end == &server_ && !may_be_relay) recorder_->on_server_closed();
  }

  // Updates the events that the poller waits for on both sockets, or finishes the connection if
  // nothing more can be delivered in either direction.
  void update_interest() {
    if (finished_) return;
    if (upstream_.is_done() && downstream_.is_done()) return finish(false);
    // Once both peers have closed, the bytes that these faults hold back have no receiver.
    bool server_left = downstream_.ended || server_.state == ProxySocket::GONE;
    if ((dead_ || severed_) && upstream_.ended && server_left) return finish(true);
    for (ProxySocket* end : {&client_, &server_}) {
      if (end->state != ProxySocket::OPEN) continue;
      update_interest(*end, pipe_from(*end).wants_read(), pipe_to(*end).wants_write());
    }
  }

  void update_interest(ProxySocket& end, bool reads, bool writes) {
    if (reads == end.reads && writes == end.writes) return;
    context_.poller.watch(end.fd, &end, end.reads || end.writes, reads, writes);
    end.reads = reads;
    end.writes = writes;
  }

  // Closes one socket. With `with_reset`, a linger time of zero makes the kernel send a TCP reset.
  void close_socket(ProxySocket& end, bool with_reset) {
    if (end.state == ProxySocket::OPEN) {
      update_interest(end, false, false);
      linger reset_on_close{1, 0};
      if (with_reset)
        setsockopt(end.fd, SOL_SOCKET, SO_LINGER, &reset_on_close, sizeof reset_on_close);
      close(end.fd);
      if (&end == &client_ && tcp_fd_ >= 0) close(tcp_fd_);
    }
    end.state = ProxySocket::GONE;
  }

  // Closes both sockets. Deletion is deferred, because the current batch of poller events may still
  // refer to this connection.
  void finish(bool with_reset) {
    if (finished_) return;
    finished_ = true;
    close_socket(client_, with_reset);
    close_socket(server_, with_reset);
    if (recorder_ && !reached_server_) recorder_->note(FrameKind::UNREACHED);
    if (recorder_) recorder_->end();
    context_.finished.push_back(this);
  }
};

inline size_t Pipe::write(std::string_view data) {
  size_t written = 0;
  while (written < data.size()) {
    sink_full_ = written >= MAX_WRITE_BYTES;
    if (sink_full_) break;
    size_t size = std::min(data.size() - written, MAX_WRITE_BYTES);
    ssize_t sent = send(sink.fd, data.data() + written, size, MSG_NOSIGNAL);
    if (sent < 0 && errno == EINTR) continue;
    if (sent < 0 && errno != EAGAIN) {
      sink.connection.on_reset(sink);
      break;
    }
    sink_full_ = sent < 0;
    if (sink_full_) break;
    written += static_cast<size_t>(sent);
  }
  flow_.passed += static_cast<int64_t>(written);
  if (written > 0) sink.connection.on_sent(sink, written);
  return written;
}

inline void Pipe::deliver_termination(Termination how) {
  closed_ = true;
  if (how == Termination::RESET)
    sink.connection.abort(sink);
  else
    shutdown(sink.fd, SHUT_WR);  // fails if its peer has just reset it
}

}  // namespace harness
