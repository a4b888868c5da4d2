// A connection through a link: two sockets, and a pipe from each to the other.
//
// A cut pipe holds its bytes while the sockets stay open, as in a network partition: after healing
// they arrive in order, those of a sender that closed or reset meanwhile included, and then its
// end.
#pragma once

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <deque>
#include <memory>
#include <random>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "proxy/flow.hpp"
#include "proxy/poller.hpp"
#include "resp/naming.hpp"
#include "resp/recorder.hpp"

#ifndef MSG_NOSIGNAL
#define MSG_NOSIGNAL 0
#endif

namespace harness {

class Connection;

// What all connections share.
struct Surroundings {
  Poller poller;
  std::mt19937_64 rng;
  std::set<std::pair<int64_t, Pipe*>> timers;  // when pipes have bytes that are due
  std::vector<Connection*> over;               // have ended, and can be deleted
};

// One of the two sockets.
struct End {
  enum State { AWAITED, OPEN, GONE };

  Connection& connection;
  State state = AWAITED;
  int fd = -1;
  bool reads = false, writes = false;  // what the poller waits for
};

enum class Last : uint8_t { NONE, CLOSED, RESET };

// One direction of a connection.
class Pipe {
 public:
  // A pipe that holds more stops reading its source, as with a full TCP window.
  static constexpr size_t HELD_BYTES_MAX = 16 << 20;

  End &source, &sink;
  bool ended = false;   // the source closed or was reset
  bool silent = false;  // it alone is cut, not its flow

  Pipe(Flow& flow, End& from, End& to, Surroundings& around)
      : source(from), sink(to), flow_(flow), around_(around) {
    flow.pipes.push_back(this);
  }
  Pipe(const Pipe&) = delete;
  ~Pipe() {
    stop_timer();
    std::erase(flow_.pipes, this);
  }

  const Flow& flow() const { return flow_; }
  size_t held() const { return held_; }
  // Whether nothing more can reach the sink.
  bool done() const { return closed_ || sink.state == End::GONE; }
  bool wants_bytes() const { return !ended && !full_ && !choked_; }
  bool wants_room() const { return choked_; }

  // The source has sent these bytes.
  void feed(std::string_view data) {
    if (discards_) {
      flow_.dropped += static_cast<int64_t>(data.size());
      return;
    }
    if (queue_.empty() && sink.state == End::OPEN && flow_.clear() && !silent) {
      data.remove_prefix(write(data));
      if (data.empty() || sink.state != End::OPEN) return;
    } else if (flow_.cut || silent) {
      flow_.held_total += static_cast<int64_t>(data.size());
    } else if (!flow_.clear()) {
      flow_.delayed += static_cast<int64_t>(data.size());
    }
    held_ += data.size();
    full_ = full_ || held_ > HELD_BYTES_MAX;
    if (!flow_.shaped() && !queue_.empty() && queue_.back().last == Last::NONE &&
        queue_.back().data.size() < JOINED_BYTES)
      queue_.back().data.append(
          data);  // else many short pieces would take far more than their size
    else
      put(std::string(data), Last::NONE);
    pump();
  }

  // Queue the end of the source behind the held bytes.
  void end(Last how) {
    if (ended) return;
    ended = true;
    put({}, how);
    pump();
  }

  // Deliver what is queued and due.
  void pump() {
    stop_timer();
    while (!queue_.empty() && sink.state == End::OPEN && !flow_.cut && !silent && !choked_) {
      Item& item = queue_.front();
      if (!flow_.clear() && item.due > monotonic_ns() + SOON_NS) {
        timer_ = item.due;
        around_.timers.emplace(timer_, this);
        break;
      }
      if (item.last != Last::NONE) {
        Last how = item.last;
        queue_.pop_front();
        pass_end(how);
        break;
      }
      size_t taken = write(std::string_view(item.data).substr(taken_));
      held_ -= taken;
      taken_ += taken;
      if (taken_ < item.data.size()) break;
      taken_ = 0;
      queue_.pop_front();
    }
    full_ = full_ && held_ >= HELD_BYTES_MAX / 2;
  }

  // The socket of the sink has room again.
  void continue_writing() {
    choked_ = false;
    pump();
  }

  // Drop the held bytes and all later ones: the source was killed. A queued end is kept.
  void drop() {
    std::erase_if(queue_, [](const Item& item) { return item.last == Last::NONE; });
    flow_.dropped += static_cast<int64_t>(held_);
    held_ = taken_ = 0;
    discards_ = true;
    full_ = false;
  }

 private:
  struct Item {
    int64_t due;
    std::string data;
    Last last;
  };
  static constexpr int64_t SOON_NS = 500'000;
  static constexpr size_t JOINED_BYTES = 1 << 16;

  Flow& flow_;
  Surroundings& around_;
  std::deque<Item> queue_;
  size_t held_ = 0, taken_ = 0;  // bytes in the queue; those of its head that the sink has
  int64_t last_due_ = 0, timer_ = 0;
  bool full_ = false;      // the source is not read: too much is held
  bool choked_ = false;    // the buffer of the sink's socket is full
  bool discards_ = false;  // the source was killed, and its remaining bytes are dropped
  bool closed_ = false;    // the end was passed on to the sink

  void put(std::string data, Last last) {
    last_due_ = flow_.due(monotonic_ns(), last_due_, data.size(), around_.rng);
    queue_.push_back({last_due_, std::move(data), last});
  }

  void stop_timer() {
    if (timer_ != 0) around_.timers.erase({timer_, this});
    timer_ = 0;
  }

  inline size_t write(std::string_view data);
  inline void pass_end(Last how);
};

class Connection {
 public:
  const uint64_t number;

  // `accepted`: the socket of the client. The other one is given to `connect`.
  Connection(uint64_t its_number, int accepted, Flow& there, Flow& back, Surroundings& around,
             std::unique_ptr<Conversation> conversation, std::unique_ptr<Naming> naming)
      : number(its_number),
        around_(around),
        conversation_(std::move(conversation)),
        naming_(std::move(naming)),
        client_{*this},
        server_{*this},
        there_(there, client_, server_, around),
        back_(back, server_, client_, around) {
    open(client_, accepted);
  }
  Connection(const Connection&) = delete;
  ~Connection() {
    shut(client_, false);
    shut(server_, false);
  }

  bool is_over() const { return over_; }
  // Whether the client has not given up.
  bool waits() const { return !over_ && !there_.ended; }
  bool is_recorded() const { return conversation_ != nullptr; }
  const Flow& there() const { return there_.flow(); }

  void connect(int dialled) {
    if (conversation_) conversation_->connected(dialled);
    open(server_, dialled);
    there_.pump();
    watch();
  }

  void ready(End& end, bool reads, bool writes) {
    if (reads && end.reads) read(end);
    if (writes && end.writes && end.state == End::OPEN) into(end).continue_writing();
    watch();
  }

  void pump() {
    there_.pump();
    back_.pump();
    watch();
  }

  void silence(bool silent) {
    there_.silent = back_.silent = silent;
    pump();
  }

  void drop(Flow& flow) {
    for (Pipe* pipe : {&there_, &back_})
      if (&pipe->flow() == &flow) pipe->drop();
    watch();
  }

  // A socket has taken so many bytes.
  void took(const End& end, size_t bytes) {
    if (conversation_ && &end == &client_) conversation_->heard(bytes);
  }

  // A socket was reset by its peer. What it sent before is still passed on.
  void lose(End& end) {
    if (end.state != End::OPEN) return;
    note_end(end);
    shut(end, false);
    out_of(end).end(Last::RESET);
  }

  // Close one socket with a TCP reset.
  void abort(End& end) { shut(end, true); }

  // Reset both sockets; what is held is lost.
  void reset() {
    note_end(server_);
    finish(true);
  }

 private:
  static constexpr size_t READ_BYTES = 1 << 16;

  Surroundings& around_;
  std::unique_ptr<Conversation> conversation_;
  std::unique_ptr<Naming> naming_;
  End client_, server_;
  Pipe there_, back_;
  bool over_ = false;

  Pipe& out_of(const End& end) { return &end == &client_ ? there_ : back_; }
  Pipe& into(const End& end) { return &end == &client_ ? back_ : there_; }

  void open(End& end, int fd) {
    int on = 1;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);  // no use for a Unix socket
    end.fd = fd;
    end.state = End::OPEN;
    watch();
  }

  void read(End& end) {
    static thread_local char buffer[READ_BYTES];
    ssize_t got = recv(end.fd, buffer, sizeof buffer, 0);
    if (got < 0 && (errno == EAGAIN || errno == EINTR)) return;
    if (got < 0) return lose(end);
    if (got == 0) {
      note_end(end);
      out_of(end).end(Last::CLOSED);
      return;
    }
    std::string_view data(buffer, static_cast<size_t>(got));
    if (naming_) {
      if (&end == &client_)
        naming_->asked(data);
      else
        data = naming_->answered(data);
    }
    if (conversation_) {
      if (&end == &client_)
        conversation_->sent(data);
      else
        conversation_->replied(data);
    }
    out_of(end).feed(data);
  }

  void note_end(const End& end) {
    if (conversation_) conversation_->closed(&end == &client_ ? 'a' : 's');
  }

  // Have the poller wait for what is wanted now, and end the connection if nothing is.
  void watch() {
    if (over_) return;
    if (there_.done() && back_.done()) return finish(false);
    for (End* end : {&client_, &server_}) {
      if (end->state != End::OPEN) continue;
      watch(*end, out_of(*end).wants_bytes(), into(*end).wants_room());
    }
  }

  void watch(End& end, bool reads, bool writes) {
    if (reads == end.reads && writes == end.writes) return;
    around_.poller.watch(end.fd, &end, end.reads || end.writes, reads, writes);
    end.reads = reads;
    end.writes = writes;
  }

  void shut(End& end, bool with_reset) {
    if (end.state == End::OPEN) {
      watch(end, false, false);
      linger at_once{1, 0};
      if (with_reset) setsockopt(end.fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
      close(end.fd);
    }
    end.state = End::GONE;
  }

  void finish(bool with_reset) {
    if (over_) return;
    over_ = true;
    shut(client_, with_reset);
    shut(server_, with_reset);
    if (conversation_) conversation_->end();
    around_.over.push_back(this);
  }
};

inline size_t Pipe::write(std::string_view data) {
  size_t taken = 0;
  while (taken < data.size()) {
    ssize_t sent = send(sink.fd, data.data() + taken, data.size() - taken, MSG_NOSIGNAL);
    if (sent < 0 && errno == EINTR) continue;
    if (sent < 0 && errno != EAGAIN) {
      sink.connection.lose(sink);
      break;
    }
    choked_ = sent < 0;
    if (choked_) break;
    taken += static_cast<size_t>(sent);
  }
  flow_.passed += static_cast<int64_t>(taken);
  if (taken > 0) sink.connection.took(sink, taken);
  return taken;
}

inline void Pipe::pass_end(Last how) {
  closed_ = true;
  if (how == Last::RESET)
    sink.connection.abort(sink);
  else
    shutdown(sink.fd, SHUT_WR);  // fails if its peer has just reset it
}

}  // namespace harness
