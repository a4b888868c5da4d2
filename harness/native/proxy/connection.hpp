// A proxied connection: two sockets, and a byte queue (`Pipe`) in each direction between them.
#pragma once

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>

#include "proxy/flow.hpp"
#include "proxy/packet_filter.hpp"
#include "proxy/pipe.hpp"
#include "proxy/poller.hpp"
#include "resp/interceptor.hpp"
#include "resp/recorder.hpp"

#ifndef MSG_NOSIGNAL
#define MSG_NOSIGNAL 0
#endif

namespace harness {

// What a connection has if its client is an application under test.
struct ApplicationSide {
  std::string node;  // the destination; empty if the client is not an application
  std::unique_ptr<ConnectionRecorder> recorder;
  // With TLS, the client's socket is a local relay. This is then an owned copy of the TCP socket.
  int tcp_fd = -1;
  int pid = 0;  // of the process that opened the connection; 0 if it is unknown
};

// Pairs of an application's pid and a node, between which a partition blocks both directions.
using Separations = std::set<std::pair<int, std::string>>;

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
        pid_(application.pid),
        client_{*this},
        server_{*this},
        upstream_(upstream, downstream, client_, server_, context, is_recorded()),
        downstream_(downstream, upstream, server_, client_, context, is_recorded()) {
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
  //
  // If one peer has closed during a partition, the other peer's bytes go first. They cause a reset,
  // which discards the closed peer's bytes. On Linux, the retransmission timers decide this race.
  void deliver_due() {
    if (upstream_.ended) downstream_.deliver_due();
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

  // Blocks this connection if it is among `separations`, and unblocks it otherwise.
  void separate(const Separations& separations) {
    upstream_.separated = downstream_.separated = separations.contains({pid_, node_});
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

  // Calls `Pipe::on_source_killed` for the direction of `flow`, if the connection has it.
  void on_sender_killed(Flow& flow, bool drops_all) {
    for (Pipe* pipe : {&upstream_, &downstream_})
      if (&pipe->flow() == &flow) pipe->on_source_killed(drops_all);
    update_interest();
  }

  // Called when a socket has accepted `bytes` bytes for sending.
  void on_sent(ProxySocket& end, size_t bytes) {
    // The replies to an application that has closed are recorded for as long as possible.
    if (recorder_ && &end == &client_) return recorder_->on_delivered(bytes);
    // A peer that has closed replies to data with a reset. Its socket is no longer polled, but on a
    // local connection the reset has already arrived.
    if (pipe_from(end).ended && send(end.fd, "", 0, MSG_NOSIGNAL) < 0 && errno != EAGAIN)
      on_reset(end);
  }

  // Handles a reset by the peer of `end`.
  void on_reset(ProxySocket& end) {
    if (end.state != ProxySocket::OPEN) return;
    record_close(end);
    close_socket(end, false);
    pipe_from(end).on_source_reset();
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
  int tcp_fd_, pid_;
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
