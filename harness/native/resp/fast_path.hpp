// The native fast path for a node's client sockets. It reads all ready sockets in one batch, serves
// GETs, and holds replies until the log has committed the writes that they reveal. See
// targets/servers/fast_path.py for the design.
//
// The fast path knows only whether a connection is idle, meaning that Python has no request or
// reply in flight for it. Requests of an idle connection may be served here. Everything else is
// passed to Python, which decides when the connection is idle again.
//
// This code runs on the event loop with the GIL held, so the data cannot change between the lease
// check and the reply.
#pragma once

#include <nanobind/nanobind.h>
#include <sys/socket.h>

#include <chrono>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "proxy/poller.hpp"
#include "resp/resp.hpp"

void bind_front(nanobind::module_& m);

#ifdef HARNESS_EPOLL

namespace harness {

// Performs the socket I/O of a node's clients, and serves simple GETs without calling Python.
// Python sees it as `_core.Front`.
class FastPath {
 public:
  // `values`: the data by key, with strings as bytes. `expiring`: the keys with a TTL. `dirty`: the
  // keys with uncommitted changes.
  FastPath(nanobind::dict values, nanobind::dict expiring, nanobind::dict dirty)
      : values_(std::move(values)), expiring_(std::move(expiring)), dirty_(std::move(dirty)) {}

  // Returns a descriptor that is readable whenever `poll` has work to do.
  int fileno() const { return poller_.fileno(); }

  // Registers a client's socket. `owner` is the Python object that `poll` returns with its events.
  void add(int fd, nanobind::object owner) {
    Client& client = clients_[fd];
    client.fd = fd;
    client.owner = std::move(owner);
    update_interest(client);
  }

  // Unregisters a socket without closing it. Discards its unsent output, and any reply that awaits
  // a log commit.
  void remove(int fd) {
    Client& client = clients_.at(fd);
    poller_.watch(fd, &client, client.watched, false, false);
    std::erase(holding_, &client);
    clients_.erase(fd);
  }

  // Pauses or resumes reading from a socket.
  void set_reading(int fd, bool wanted) {
    Client& client = clients_.at(fd);
    client.reads = wanted;
    update_interest(client);
  }

  // Marks a connection as idle, so that its GETs may be served without Python, in RESP version
  // `protocol` (2 or 3). A `protocol` of 0 marks it as busy: Python has a request or reply in
  // flight.
  void set_idle(int fd, int protocol) { clients_.at(fd).protocol = protocol; }

  // Sends as much as the socket accepts, and buffers the rest. Returns the number of buffered
  // bytes.
  size_t write(int fd, const nanobind::bytes& data) {
    return send(clients_.at(fd), {data.c_str(), data.size()});
  }

  size_t count_unsent_bytes(int fd) const { return clients_.at(fd).unsent_bytes(); }

  // Returns the monotonic time at which a GET was last served here, or 0 if none was.
  int64_t last_get_ns(int fd) const { return clients_.at(fd).last_get_ns; }

  // Holds back a reply until the transaction log is committed up to `position`; see
  // `release_replies`. Python must have nothing else in flight for the connection.
  void hold_reply(int fd, nanobind::bytes reply, uint64_t position) {
    Client& client = clients_.at(fd);
    if (position <= released_) return send_reply(client, {reply.c_str(), reply.size()});
    client.held = std::move(reply);
    client.position = position;
    holding_.push_back(&client);
  }

  // Sends the replies that were held back until the transaction log committed a position up to
  // `position`.
  void release_replies(uint64_t position) {
    released_ = position;
    std::erase_if(holding_, [&](Client* client) {
      if (client->position > position) return false;
      nanobind::bytes reply = nanobind::borrow<nanobind::bytes>(std::exchange(client->held, {}));
      send_reply(*client, {reply.c_str(), reply.size()});
      return true;
    });
  }

  // Withdraws a connection's reply that awaits a log commit. Returns (reply, log position), or None
  // if there is none.
  nanobind::object withdraw_held_reply(int fd) {
    Client& client = clients_.at(fd);
    if (!client.held.is_valid()) return nanobind::none();
    std::erase(holding_, &client);
    client.protocol = 0;
    return nanobind::make_tuple(std::exchange(client.held, {}), client.position);
  }

  // Returns the number of connections with a reply that awaits a log commit.
  size_t count_held_replies() const { return holding_.size(); }

  size_t held_bytes(int fd) const {
    const Client& client = clients_.at(fd);
    return client.held.is_valid() ? bytes_view(client.held.ptr()).size() : 0;
  }

  // Exposes the Python objects that own the client sockets to Python's cycle collector, because
  // they reference this object.
  int traverse(visitproc visit, void* arg) const {
    for (const auto& [fd, client] : clients_) Py_VISIT(client.owner.ptr());
    return 0;
  }

  // Reads from ready sockets and flushes buffered output. `may_answer` is called after the reads,
  // and returns whether the fast path may serve requests now.
  //
  // Returns (owner, event) pairs in order of arrival. An event is one of:
  // - a single command, from a connection that was idle and is still marked idle;
  // - a list of commands;
  // - raw bytes, which are empty at end of input;
  // - True if buffered output was sent, or False if the connection is broken.
  nanobind::list poll(const nanobind::callable& may_answer) {
    std::vector<Input> received = read_ready_sockets();
    nanobind::list events;
    bool may_serve = !received.empty() && nanobind::cast<bool>(may_answer());
    for (const auto& [client, event, offset, size] : received) {
      std::string_view data = std::string_view(requests_).substr(offset, size);
      if (event.is_valid())
        forward_to_python(events, *client, event);
      else if (!may_serve || !client->is_idle() || !serve_gets(*client, data, events))
        forward_to_python(events, *client, nanobind::bytes(data.data(), data.size()));
    }
    return events;
  }

  // Merges the leading events of a poll that are `SET key value` and overwrite no collection.
  // Returns (their owners, their commands, the equivalent MSET).
  nanobind::tuple merge_leading_sets(const nanobind::list& events) const {
    nanobind::list owners, commands, mset;
    mset.append(nanobind::bytes("MSET"));
    for (nanobind::handle event : events) {
      if (!is_tuple_of(event.ptr(), 2)) break;
      PyObject* command = PyTuple_GET_ITEM(event.ptr(), 1);
      if (!is_tuple_of(command, 3) || PyTuple_GET_ITEM(command, 0) != set_name_.ptr()) break;
      nanobind::handle key = PyTuple_GET_ITEM(command, 1), value = PyTuple_GET_ITEM(command, 2);
      PyObject* old = PyDict_GetItem(values_.ptr(), key.ptr());
      if (old != nullptr && !PyBytes_CheckExact(old)) break;
      owners.append(nanobind::handle(PyTuple_GET_ITEM(event.ptr(), 0)));
      commands.append(nanobind::handle(command));
      mset.append(key);
      mset.append(value);
    }
    return nanobind::make_tuple(owners, commands, nanobind::tuple(mset));
  }

  // Returns and resets the statistics: (GETs served, misses, nanoseconds spent, request bytes,
  // reply bytes).
  nanobind::tuple take_statistics() {
    Statistics so_far = std::exchange(statistics_, {});
    return nanobind::make_tuple(so_far.gets, so_far.misses, so_far.ns, so_far.in, so_far.out);
  }

 private:
  static constexpr size_t READ_BYTES = 256 << 10;
  static constexpr size_t MAX_BATCH_BYTES = 16 << 10;  // for requests, and for replies

  // The state of one client socket.
  struct Client {
    // `protocol` is the RESP version, or 0 while Python has a request or reply in flight.
    int fd = -1, protocol = 0;
    bool reads = true, watched = false;
    // `owner` is the Python transport, and `held` the reply that awaits a commit, if any.
    nanobind::object owner, held;
    uint64_t position = 0;  // the log position that must commit before `held` is sent
    int64_t last_get_ns = 0;
    // Output that the socket has not accepted yet.
    std::string backlog;
    size_t sent = 0;  // bytes of `backlog` already sent

    size_t unsent_bytes() const { return backlog.size() - sent; }
    bool is_idle() const { return protocol != 0 && !held.is_valid() && backlog.empty(); }
  };

  // What a poll found on one socket: an `event` for Python, or else a range of `requests_`.
  struct Input {
    Client* client;
    nanobind::object event;
    size_t offset = 0, size = 0;
  };

  // Statistics since the last call of `take_statistics`. `in` and `out` are request and reply
  // bytes.
  struct Statistics {
    size_t gets = 0, misses = 0, in = 0, out = 0;
    int64_t ns = 0;
  };

  nanobind::dict values_, expiring_, dirty_;
  Poller poller_;
  std::unordered_map<int, Client> clients_;
  // The clients with a reply that awaits a log commit.
  std::vector<Client*> holding_;
  std::vector<char> buffer_ = std::vector<char>(READ_BYTES);
  // The short requests of the current poll, and the replies to one connection's GETs.
  std::string requests_, replies_;
  nanobind::bytes set_name_{"SET"};
  // The last log position passed to `release_replies`.
  uint64_t released_ = 0;
  Statistics statistics_;

  static int64_t now_ns() {
    return std::chrono::nanoseconds(std::chrono::steady_clock::now().time_since_epoch()).count();
  }

  // Reads once from each readable socket, and flushes the output of each writable socket.
  std::vector<Input> read_ready_sockets() {
    const std::vector<ReadySocket>& sockets = poller_.wait(0);
    std::vector<Input> received;
    received.reserve(sockets.size());
    requests_.clear();
    for (const ReadySocket& ready : sockets) {
      Client& client = *static_cast<Client*>(ready.owner);
      if (ready.writes && client.unsent_bytes() > 0)
        received.push_back({&client, nanobind::bool_(flush(client))});
      if (!ready.reads || !client.reads) continue;
      ssize_t result = recv(client.fd, buffer_.data(), buffer_.size(), 0);
      size_t size = static_cast<size_t>(result);
      if (result < 0) {
        if (errno != EAGAIN && errno != EINTR)
          received.push_back({&client, nanobind::bool_(false)});
      } else if (size == 0 || size > MAX_BATCH_BYTES) {
        received.push_back({&client, nanobind::bytes(buffer_.data(), size)});
      } else {
        received.push_back({&client, {}, requests_.size(), size});
        requests_.append(buffer_.data(), size);
      }
    }
    return received;
  }

  // Passes an event to Python, and marks the connection as busy so that replies stay in order.
  static void forward_to_python(nanobind::list& events, Client& client, nanobind::handle event) {
    client.protocol = 0;
    events.append(nanobind::make_tuple(client.owner, event));
  }

  // Serves the leading GETs in `data` and forwards the remaining commands to Python. Returns false,
  // without doing anything, if `data` is not a sequence of complete commands.
  bool serve_gets(Client& client, std::string_view data, nanobind::list& events) {
    // A single command with two arguments, typically a SET, needs no list and no timing.
    if (data.starts_with("*3")) {
      if (nanobind::object command = RequestParser(data).parse_only_command(set_name_)) {
        statistics_.in += data.size();
        events.append(nanobind::make_tuple(client.owner, std::move(command)));
        return true;
      }
    }
    nanobind::tuple parsed = RequestParser(data).parse_commands();
    if (nanobind::cast<size_t>(parsed[1]) != data.size()) return false;
    nanobind::list commands = nanobind::borrow<nanobind::list>(parsed[0]);
    size_t done = 0, count = commands.size();
    int64_t began = now_ns();
    replies_.clear();
    while (done < count && replies_.size() < MAX_BATCH_BYTES &&
           try_serve_get(commands[done], client.protocol))
      done++;
    statistics_.in += data.size();
    if (done > 0) {
      client.last_get_ns = now_ns();
      statistics_.ns += client.last_get_ns - began;
      statistics_.gets += done;
      send_reply(client, replies_);
    }
    if (count == 1 && done == 0)
      events.append(nanobind::make_tuple(client.owner, commands[0]));
    else if (done < count)
      forward_to_python(events, client, nanobind::handle(commands)[nanobind::slice(done, count)]);
    return true;
  }

  // Appends the reply to a GET and returns true, if the key has no uncommitted change and is either
  // absent or a small string without a TTL. Returns false for any other command.
  bool try_serve_get(nanobind::handle command, int protocol) {
    if (PyTuple_GET_SIZE(command.ptr()) != 2) return false;
    std::string_view name = bytes_view(PyTuple_GET_ITEM(command.ptr(), 0));
    PyObject* key = PyTuple_GET_ITEM(command.ptr(), 1);
    if ((name != "GET" && name != "get") || PyDict_Contains(dirty_.ptr(), key) != 0) return false;
    PyObject* value = PyDict_GetItem(values_.ptr(), key);
    if (value == nullptr) {
      replies_ += protocol == 2 ? "$-1\r\n" : "_\r\n";
      statistics_.misses++;
      return true;
    }
    if (!PyBytes_CheckExact(value) || bytes_view(value).size() > MAX_BATCH_BYTES ||
        PyDict_Contains(expiring_.ptr(), key) != 0)
      return false;
    replies_.append("$").append(std::to_string(bytes_view(value).size())).append("\r\n");
    replies_.append(bytes_view(value)).append("\r\n");
    return true;
  }

  static bool is_tuple_of(PyObject* object, Py_ssize_t size) {
    return PyTuple_CheckExact(object) && PyTuple_GET_SIZE(object) == size;
  }

  static std::string_view bytes_view(PyObject* bytes) {
    return {PyBytes_AS_STRING(bytes), static_cast<size_t>(PyBytes_GET_SIZE(bytes))};
  }

  void send_reply(Client& client, std::string_view reply) {
    statistics_.out += reply.size();
    send(client, reply);
  }

  // Sends or buffers `data`, and returns the number of buffered bytes. On an error the data is
  // buffered too; the next `poll` hits the same error and reports it.
  size_t send(Client& client, std::string_view data) {
    if (!client.backlog.empty()) {
      client.backlog += data;
    } else if (ssize_t sent = ::send(client.fd, data.data(), data.size(), MSG_NOSIGNAL);
               sent != static_cast<ssize_t>(data.size())) {
      client.backlog = data.substr(sent < 0 ? 0 : static_cast<size_t>(sent));
      update_interest(client);
    }
    return client.unsent_bytes();
  }

  // Sends buffered output. Returns false if the connection is broken.
  bool flush(Client& client) {
    ssize_t sent =
        ::send(client.fd, client.backlog.data() + client.sent, client.unsent_bytes(), MSG_NOSIGNAL);
    if (sent < 0) return errno == EAGAIN || errno == EINTR;
    client.sent += static_cast<size_t>(sent);
    // Compact only once half of the buffer is sent, so that the copying is linear in total.
    if (2 * client.sent >= client.backlog.size()) {
      std::string(client.backlog, std::exchange(client.sent, 0)).swap(client.backlog);
      update_interest(client);
    }
    return true;
  }

  // Updates the events that the poller waits for on a client's socket.
  void update_interest(Client& client) {
    bool writes = !client.backlog.empty();
    poller_.watch(client.fd, &client, client.watched, client.reads, writes);
    client.watched = client.reads || writes;
  }
};

}  // namespace harness

#endif
