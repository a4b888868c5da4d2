// The data path of the fault proxy: one thread that forwards the bytes of all connections.
//
// Only that thread touches the connections. Other threads queue tasks, which it runs as part of its
// poll loop. So forwarding takes no lock, and heavy traffic cannot starve a command.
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

// Owns the proxy thread, its connections, and its flows, each of which is the traffic from one
// process to another. Each public method runs as a task on that thread, and blocks until the task
// is done.
class Traffic {
 public:
  explicit Traffic(uint64_t seed) {
    context_.rng.seed(seed);
    context_.rules.rng.seed(seed);
    if (pipe(wake_) != 0) throw std::system_error(errno, std::generic_category(), "pipe");
    for (int fd : wake_) {
      fcntl(fd, F_SETFL, O_NONBLOCK);
      fcntl(fd, F_SETFD, FD_CLOEXEC);
    }
    context_.poller.watch(wake_[0], nullptr, false, true, false);
    thread_ = std::thread([this] { run(); });
  }
  Traffic(const Traffic&) = delete;
  ~Traffic() {
    end();
    for (int fd : wake_) close(fd);
  }

  // Stops the thread, and closes all connections.
  void end() {
    if (!thread_.joinable()) return;
    run_on_thread([this] { stopping_ = true; });
    thread_.join();
    connections_.clear();
  }

  // Creates a flow, which holds the faults and counters of the traffic from one process to another.
  // Returns its id.
  size_t create_flow() {
    return run_on_thread([this] {
      flows_.push_back(std::make_unique<Flow>());
      return flows_.size() - 1;
    });
  }

  // Takes ownership of a client's socket, and returns the id of the new connection.
  //
  // `node` names the destination if the client is an external application, and is empty otherwise.
  // Only such connections are recorded, intercepted and have their addresses rewritten. For
  // `tcp_fd` and `pid`, see `ApplicationSide`. `process` is the recorded name of that process.
  uint64_t accept(int fd, size_t upstream, size_t downstream, const std::string& node,
                  int tcp_fd = -1, int pid = 0, const std::string& process = "") {
    return run_on_thread([&] {
      ApplicationSide application{node, nullptr, tcp_fd, pid};
      if (recorder_ && !node.empty())
        application.recorder = std::make_unique<ConnectionRecorder>(*recorder_, node);
      if (application.recorder && !process.empty())
        application.recorder->note(FrameKind::PROCESS, process);
      uint64_t number = ++accepted_;
      connections_.emplace(number, std::make_unique<Connection>(number, fd, *flows_.at(upstream),
                                                                *flows_.at(downstream), context_,
                                                                std::move(application)));
      if (!separations_.empty()) connections_.at(number)->separate(separations_);
      if (recorder_ && recorder_->has_ended() && !node.empty()) connections_.at(number)->reset();
      return number;
    });
  }

  // Returns whether the client of a connection is still connected.
  bool is_client_connected(uint64_t number) {
    return run_on_thread([&] {
      Connection* found = find_connection(number);
      return found != nullptr && found->is_client_connected();
    });
  }

  // Passes ownership of the server's socket to a connection.
  void connect(uint64_t number, int fd) {
    run_on_thread([&] {
      if (Connection* found = find_connection(number))
        found->connect(fd);
      else
        close(fd);
    });
  }

  void reset(uint64_t number) {
    run_on_thread([&] {
      if (Connection* found = find_connection(number)) found->reset();
    });
  }

  // Resets all connections from one process to another, given the id of their client-to-server
  // traffic. Returns how many there were. The reset cannot reach the client of a dead connection.
  int64_t reset_all(size_t upstream) {
    return run_on_thread([&] {
      int64_t count = 0;
      for (auto& [number, each] : connections_)
        if (&each->upstream() == flows_.at(upstream).get()) {
          if (each->is_dead()) {
            each->reset_server_side();
            continue;
          }
          each->reset();
          count++;
        }
      return count;
    });
  }

  // Blocks or unblocks the existing connections from one process to another, given the id of their
  // client-to-server traffic. New connections are not affected.
  void silence(size_t upstream, bool silent) {
    run_on_thread([&] {
      for (auto& [number, each] : connections_)
        if (&each->upstream() == flows_.at(upstream).get()) each->silence(silent);
    });
  }

  // Blocks the existing connections of applications on a flow, permanently or until `silence` ends
  // it. Returns how many there were, and how many of them still answer keepalive probes.
  std::tuple<int64_t, int64_t> silence_applications(size_t upstream, bool permanently) {
    return run_on_thread([&] {
      int64_t count = 0, answering = 0;
      for (auto& [number, each] : connections_) {
        if (&each->upstream() != flows_.at(upstream).get() || !each->is_application()) continue;
        if (each->is_dead() || !each->is_client_connected()) continue;
        permanently ? each->silence_permanently() : each->silence(true);
        count++;
        answering += !each->drops_packets();
      }
      return std::tuple(count, answering);
    });
  }

  // Resets both sockets of all connections that are blocked permanently.
  void reset_dead() {
    run_on_thread([&] {
      for (auto& [number, each] : connections_)
        if (each->is_dead()) each->reset();
    });
  }

  void set_commands(CommandTable commands) {
    run_on_thread([&] { context_.commands = std::move(commands); });
  }

  // Sends position probes on the recorded connections that are accepted from now on.
  void enable_probes(std::string request, bool expects_wait) {
    run_on_thread([&] {
      context_.probe = request;
      context_.expects_wait = expects_wait;
    });
  }

  // Holds large recorded requests from now on, and writes a byte to the non-blocking `fd` for each.
  void hold_large_requests(int fd) {
    run_on_thread([&] { context_.large_request_fd = fd; });
  }

  // Forwards the held and all later large requests. Returns how many there have been.
  uint64_t release_large_requests() {
    return run_on_thread([&] {
      if (std::exchange(context_.large_request_fd, -1) >= 0)
        for (auto& [number, each] : connections_) each->on_rule_removed(LARGE_REQUEST);
      return context_.large_requests;
    });
  }

  // Starts a `command` fault, and returns its id.
  uint64_t add_rule(CommandRule rule) {
    return run_on_thread([&] {
      rule.id = ++rules_added_;
      context_.rules.active.push_back(rule);
      return rule.id;
    });
  }

  // Ends a `command` fault. Returns how many commands it matched, and how many it acted on.
  std::tuple<uint64_t, uint64_t> remove_rule(uint64_t id) {
    return run_on_thread([&] {
      std::tuple<uint64_t, uint64_t> counts;
      for (const CommandRule& rule : context_.rules.active)
        if (rule.id == id) counts = {rule.matched, rule.affected};
      std::erase_if(context_.rules.active, [&](const CommandRule& rule) { return rule.id == id; });
      for (auto& [number, each] : connections_) each->on_rule_removed(id);
      return counts;
    });
  }

  // Blocks exactly the given flows (directed links between processes), and heals all others.
  void cut(const std::vector<size_t>& cut) {
    run_on_thread([&] {
      for (auto& flow : flows_) flow->cut = false;
      for (size_t each : cut) flows_.at(each)->cut = true;
      for (auto& [number, each] : connections_) each->deliver_due();
    });
  }

  // Blocks exactly the connections between these processes of an application and these nodes.
  void separate(const std::vector<std::pair<int, std::string>>& pairs) {
    run_on_thread([&] {
      separations_ = {pairs.begin(), pairs.end()};
      for (auto& [number, each] : connections_) each->separate(separations_);
    });
  }

  // Sets the delay, jitter and bandwidth limit of the traffic from one process to another. Zero
  // disables each.
  void shape(size_t flow, double delay_s, double jitter_s, double bytes_per_s) {
    run_on_thread([&] {
      Flow& shaped = *flows_.at(flow);
      shaped.delay_s = delay_s;
      shaped.jitter_s = jitter_s;
      shaped.bytes_per_s = bytes_per_s;
      for (auto& [number, each] : connections_) each->deliver_due();
    });
  }

  // Sets `Flow::close_after`. Returns how many connections the previous limit has closed.
  int64_t close_after(size_t flow, size_t bytes) {
    return run_on_thread([&] {
      flows_.at(flow)->close_after = bytes;
      return std::exchange(flows_.at(flow)->closed_at_limit, 0);
    });
  }

  // Drops the unsent bytes of a killed process; see `Pipe::on_source_killed`.
  void on_sender_killed(size_t flow, bool drops_all) {
    run_on_thread([&] {
      for (auto& [number, each] : connections_) each->on_sender_killed(*flows_.at(flow), drops_all);
    });
  }

  // Returns the byte counters of the traffic from one process to another: passed, ever held back,
  // delayed, held back now, dropped.
  std::tuple<int64_t, int64_t, int64_t, int64_t, int64_t> stats(size_t flow) {
    return run_on_thread([&] {
      const Flow& counters = *flows_.at(flow);
      int64_t held = 0;
      for (const Pipe* pipe : counters.pipes) held += static_cast<int64_t>(pipe->held_bytes());
      return std::tuple(counters.passed, counters.held_total, counters.delayed, held,
                        counters.dropped);
    });
  }

  // Sets the callback that rewrites server addresses in replies. Call it once, before any `accept`.
  void set_address_rewriter(const AddressRewriteCallback& rename) {
    run_on_thread([&] { context_.rewrite_addresses = rename; });
  }

  // Starts recording new application connections to the open file `fd`, up to the given limits.
  void record(int fd, uint64_t max_bytes, uint64_t max_commands) {
    run_on_thread([&] { recorder_ = std::make_unique<Recorder>(fd, max_bytes, max_commands); });
  }

  // Records connection attempts to a node that failed before they became connections.
  void record_refused(const std::string& node, size_t attempts) {
    run_on_thread([&] {
      for (size_t i = 0; recorder_ && i < attempts; i++)
        recorder_->write(FrameKind::REFUSED, 0, monotonic_ns(), node);
    });
  }

  // Records that a node begins to refuse connections, and that the attempts may go unnoticed.
  void record_unobserved(const std::string& node) {
    run_on_thread([&] {
      if (recorder_) recorder_->write(FrameKind::UNOBSERVED, 0, monotonic_ns(), node);
    });
  }

  // Returns the numbers of recorded connections, commands, and commands that may write.
  std::tuple<uint64_t, uint64_t, uint64_t> recording_totals() {
    return run_on_thread([&] {
      RecordingTotals totals = recorder_ ? recorder_->totals : RecordingTotals{};
      return std::tuple(totals.connections, totals.commands, totals.writes);
    });
  }

  // Closes the recording, and returns an errno or 0. Recorded connections are reset, and so are
  // later ones, because their writes would be missing from the recording.
  int end_recording() {
    return run_on_thread([&] {
      for (auto& [number, each] : connections_)
        if (each->is_recorded()) each->reset();
      return recorder_ ? recorder_->end() : 0;
    });
  }

 private:
  ProxyContext context_;
  std::unique_ptr<Recorder> recorder_;
  std::vector<std::unique_ptr<Flow>> flows_;
  std::unordered_map<uint64_t, std::unique_ptr<Connection>> connections_;
  Separations separations_;
  uint64_t accepted_ = 0, rules_added_ = 0;
  bool stopping_ = false;
  // A pipe that wakes the proxy thread when a task is queued.
  int wake_[2] = {-1, -1};
  std::mutex lock_;  // guards `tasks_`
  std::vector<std::function<void()>> tasks_;
  std::thread thread_;

  // Returns the connection with the given id, or nullptr if it has finished.
  Connection* find_connection(uint64_t number) {
    auto found = connections_.find(number);
    return found == connections_.end() || found->second->is_finished() ? nullptr
                                                                       : found->second.get();
  }

  // Runs `function` on the proxy thread, and returns its result or rethrows its exception.
  template <typename Function, typename Result = std::invoke_result_t<Function>>
  Result run_on_thread(Function function) {
    if constexpr (std::is_void_v<Result>) {
      run_task([](void* erased) { (*static_cast<Function*>(erased))(); }, &function);
    } else {
      Result result{};
      run_on_thread([&] { result = function(); });
      return result;
    }
  }

  // Runs `call(argument)` on the proxy thread, and waits for it. The type of the task is erased,
  // because a `std::packaged_task` for each method takes seconds to compile.
  void run_task(void (*call)(void*), void* argument) {
    if (!thread_.joinable()) return call(argument);
    std::packaged_task<void()> task([=] { call(argument); });
    auto done = task.get_future();
    {
      std::lock_guard<std::mutex> locked(lock_);
      tasks_.emplace_back([&task] { task(); });
    }
    while (write(wake_[1], "", 1) < 0 && errno == EINTR) continue;
    done.get();
  }

  // The loop of the proxy thread.
  void run() {
    while (!stopping_) {
      for (const ReadySocket& ready : context_.poller.wait(poll_timeout_ms())) {
        if (ready.owner == nullptr) {
          run_tasks();
          continue;
        }
        ProxySocket& end = *static_cast<ProxySocket*>(ready.owner);
        end.connection.on_ready(end, ready.reads, ready.writes);
      }
      fire_timers();
      for (Connection* each : context_.finished) connections_.erase(each->number);
      context_.finished.clear();
    }
  }

  // Drains the wake-up pipe, and runs the queued tasks.
  void run_tasks() {
    char woken[64];
    while (read(wake_[0], woken, sizeof woken) > 0) continue;
    std::vector<std::function<void()>> tasks;
    {
      std::lock_guard<std::mutex> locked(lock_);
      tasks.swap(tasks_);
    }
    for (auto& each : tasks) each();
  }

  // Returns the time until the next timer, or -1 if there is none.
  int poll_timeout_ms() const {
    if (context_.timers.empty()) return -1;
    int64_t left = context_.timers.begin()->first - monotonic_ns();
    return left <= 0 ? 0 : static_cast<int>(std::min<int64_t>(left / 1'000'000 + 1, 60'000));
  }

  // Delivers the delayed bytes of each connection whose timer is due. Delivery removes or postpones
  // the timer.
  void fire_timers() {
    while (!context_.timers.empty() && context_.timers.begin()->first <= monotonic_ns())
      context_.timers.begin()->second->source.connection.deliver_due();
  }
};

}  // namespace harness
