// The connections of all links, in a thread of their own that copies their bytes.
//
// Nothing here is locked: the thread alone touches connections, and others ask it to do something
// between two rounds. So commands can't starve behind traffic, and the usual byte costs no lock.
#pragma once

#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <functional>
#include <future>
#include <memory>
#include <mutex>
#include <stdexcept>
#include <string>
#include <thread>
#include <tuple>
#include <type_traits>
#include <unordered_map>
#include <utility>
#include <vector>

#include "proxy/connection.hpp"

namespace harness {

class Traffic {
 public:
  explicit Traffic(uint64_t seed) {
    around_.rng.seed(seed);
    if (pipe(wake_) != 0) throw std::system_error(errno, std::generic_category(), "pipe");
    for (int fd : wake_) {
      fcntl(fd, F_SETFL, O_NONBLOCK);
      fcntl(fd, F_SETFD, FD_CLOEXEC);
    }
    around_.poller.watch(wake_[0], nullptr, false, true, false);
    thread_ = std::thread([this] { run(); });
  }
  Traffic(const Traffic&) = delete;
  ~Traffic() {
    end();
    for (int fd : wake_) close(fd);
  }

  // End the thread, and close all connections.
  void end() {
    if (!thread_.joinable()) return;
    ask([this] { ends_ = true; });
    thread_.join();
    connections_.clear();
  }

  // Create a flow; return its number.
  size_t flow() {
    return ask([this] {
      flows_.push_back(std::make_unique<Flow>());
      return flows_.size() - 1;
    });
  }

  // Take the socket of a client over; return the number of its connection. `node`: where it leads,
  // if the client is another program: it is recorded, and told of servers as `rename` says.
  uint64_t accept(int fd, size_t there, size_t back, const std::string& node) {
    return ask([&] {
      std::unique_ptr<Conversation> conversation;
      std::unique_ptr<Naming> naming;
      if (recorder_ && !node.empty())
        conversation = std::make_unique<Conversation>(*recorder_, node);
      if (rename_ && !node.empty()) naming = std::make_unique<Naming>(rename_, node);
      uint64_t number = ++accepted_;
      connections_.emplace(number, std::make_unique<Connection>(
                                       number, fd, *flows_.at(there), *flows_.at(back), around_,
                                       std::move(conversation), std::move(naming)));
      if (recorder_ && recorder_->has_ended() && !node.empty()) connections_.at(number)->reset();
      return number;
    });
  }

  // Whether the client of a connection has not given up.
  bool waits(uint64_t number) {
    return ask([&] {
      Connection* found = connection(number);
      return found != nullptr && found->waits();
    });
  }

  // Give a connection the socket that leads to the server.
  void connect(uint64_t number, int fd) {
    ask([&] {
      if (Connection* found = connection(number))
        found->connect(fd);
      else
        close(fd);
    });
  }

  // Reset a connection.
  void reset(uint64_t number) {
    ask([&] {
      if (Connection* found = connection(number)) found->reset();
    });
  }

  // Reset all connections whose clients send by a flow; return their number.
  int64_t reset_all(size_t there) {
    return ask([&] {
      int64_t count = 0;
      for (auto& [number, each] : connections_)
        if (&each->there() == flows_.at(there).get()) {
          each->reset();
          count++;
        }
      return count;
    });
  }

  // Cut the present connections whose clients send by a flow, and no later ones; or heal that.
  void silence(size_t there, bool silent) {
    ask([&] {
      for (auto& [number, each] : connections_)
        if (&each->there() == flows_.at(there).get()) each->silence(silent);
    });
  }

  // Cut exactly these flows.
  void cut(const std::vector<size_t>& cut) {
    ask([&] {
      for (auto& flow : flows_) flow->cut = false;
      for (size_t each : cut) flows_.at(each)->cut = true;
      for (auto& [number, each] : connections_) each->pump();
    });
  }

  void shape(size_t flow, double delay_s, double jitter_s, double bytes_per_s) {
    ask([&] {
      Flow& shaped = *flows_.at(flow);
      shaped.delay_s = delay_s;
      shaped.jitter_s = jitter_s;
      shaped.bytes_per_s = bytes_per_s;
      for (auto& [number, each] : connections_) each->pump();
    });
  }

  // Drop the held bytes of a flow, and all later ones of its connections.
  void drop(size_t flow) {
    ask([&] {
      for (auto& [number, each] : connections_) each->drop(*flows_.at(flow));
    });
  }

  // Return the bytes of a flow: passed, held in total, delayed, held now, dropped.
  std::tuple<int64_t, int64_t, int64_t, int64_t, int64_t> stats(size_t flow) {
    return ask([&] {
      const Flow& its = *flows_.at(flow);
      int64_t held = 0;
      for (const Pipe* pipe : its.pipes) held += static_cast<int64_t>(pipe->held());
      return std::tuple(its.passed, its.held_total, its.delayed, held, its.dropped);
    });
  }

  // Have a function put other addresses into replies that name servers. Call it once, at first.
  void rename(const Rename& rename) {
    ask([&] { rename_ = rename; });
  }

  // Record the connections that are accepted from now on, if they name a node, in an open file.
  // Stop after so many bytes or commands.
  void record(int fd, uint64_t most_bytes, uint64_t most_commands) {
    ask([&] { recorder_ = std::make_unique<Recorder>(fd, most_bytes, most_commands); });
  }

  // Return how many connections and commands were recorded, and how many of these may write.
  std::tuple<uint64_t, uint64_t, uint64_t> heard() {
    return ask([&] {
      Heard heard = recorder_ ? recorder_->heard : Heard{};
      return std::tuple(heard.connections, heard.commands, heard.writes);
    });
  }

  // Complete the file; return the number of an error, 0 for none. Recorded connections are reset,
  // and later ones at once: what they did to the data from now on, nobody would know.
  int end_recording() {
    return ask([&] {
      for (auto& [number, each] : connections_)
        if (each->is_recorded()) each->reset();
      return recorder_ ? recorder_->end() : 0;
    });
  }

 private:
  Surroundings around_;
  std::unique_ptr<Recorder> recorder_;
  Rename rename_;
  std::vector<std::unique_ptr<Flow>> flows_;
  std::unordered_map<uint64_t, std::unique_ptr<Connection>> connections_;
  uint64_t accepted_ = 0;
  bool ends_ = false;
  int wake_[2] = {-1, -1};
  std::mutex lock_;  // of `asked_`
  std::vector<std::function<void()>> asked_;
  std::thread thread_;

  Connection* connection(uint64_t number) {
    auto found = connections_.find(number);
    return found == connections_.end() || found->second->is_over() ? nullptr : found->second.get();
  }

  // Have the thread do something, and return what that returns.
  template <typename Do, typename Result = std::invoke_result_t<Do>>
  Result ask(Do what) {
    if (!thread_.joinable()) return what();
    std::packaged_task<Result()> task(what);
    auto done = task.get_future();
    {
      std::lock_guard<std::mutex> locked(lock_);
      asked_.emplace_back([&task] { task(); });
    }
    while (write(wake_[1], "", 1) < 0 && errno == EINTR) continue;
    return done.get();
  }

  void run() {
    while (!ends_) {
      for (const Ready& ready : around_.poller.wait(patience_ms())) {
        if (ready.owner == nullptr) {
          answer();
          continue;
        }
        End& end = *static_cast<End*>(ready.owner);
        end.connection.ready(end, ready.reads, ready.writes);
      }
      deliver_what_is_due();
      for (Connection* each : around_.over) connections_.erase(each->number);
      around_.over.clear();
    }
  }

  void answer() {
    char woken[64];
    while (read(wake_[0], woken, sizeof woken) > 0) continue;
    std::vector<std::function<void()>> asked;
    {
      std::lock_guard<std::mutex> locked(lock_);
      asked.swap(asked_);
    }
    for (auto& each : asked) each();
  }

  // How long nothing is due; -1: until something happens.
  int patience_ms() const {
    if (around_.timers.empty()) return -1;
    int64_t left = around_.timers.begin()->first - monotonic_ns();
    return left <= 0 ? 0 : static_cast<int>(std::min<int64_t>(left / 1'000'000 + 1, 60'000));
  }

  void deliver_what_is_due() {
    while (!around_.timers.empty() && around_.timers.begin()->first <= monotonic_ns())
      around_.timers.begin()->second->source.connection.pump();
  }
};

}  // namespace harness
