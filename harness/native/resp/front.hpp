// The sockets of a node's clients: reads all that are ready at once, answers GETs, and holds
// replies until the log has committed what they show. targets/servers/front.py has the idea.
//
// It knows nothing of a connection but whether it rests: then it has no request or reply under way
// in Python, and what comes next may be answered here. All else is handed to Python, which decides
// when the connection rests again. It runs within the event loop, with the lock of the interpreter:
// so nothing changes the data between the check of the lease and an answer.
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

class Front {
 public:
  // `values`: by key, of which strings are bytes. `expiring`, `dirty`: have the keys with a time to
  // live, and with changes that are not committed.
  Front(nanobind::dict values, nanobind::dict expiring, nanobind::dict dirty)
      : values_(std::move(values)), expiring_(std::move(expiring)), dirty_(std::move(dirty)) {}

  int fileno() const { return poller_.fileno(); }

  void add(int fd, nanobind::object owner) {
    Client& client = clients_[fd];
    client.fd = fd;
    client.owner = std::move(owner);
    watch(client);
  }

  void remove(int fd) {
    Client& client = clients_.at(fd);
    poller_.watch(fd, &client, client.watched, false, false);
    std::erase(holding_, &client);
    clients_.erase(fd);
  }

  void read(int fd, bool wanted) {
    Client& client = clients_.at(fd);
    client.reads = wanted;
    watch(client);
  }

  // `protocol`: 2 or 3 if the connection rests, else 0.
  void rest(int fd, int protocol) { clients_.at(fd).protocol = protocol; }

  // Sends what the system takes, and keeps the rest; returns how many bytes are kept.
  size_t write(int fd, const nanobind::bytes& data) {
    return send(clients_.at(fd), {data.c_str(), data.size()});
  }

  size_t unsent(int fd) const { return clients_.at(fd).unsent_bytes(); }

  // When a GET was last answered here, by the monotonic clock; 0: never.
  int64_t last_get_ns(int fd) const { return clients_.at(fd).last_get_ns; }

  // Sends the reply of a connection that rests when a position is released.
  void hold(int fd, nanobind::bytes reply, uint64_t position) {
    Client& client = clients_.at(fd);
    if (position <= released_) return answer(client, {reply.c_str(), reply.size()});
    client.held = std::move(reply);
    client.position = position;
    holding_.push_back(&client);
  }

  void release(uint64_t position) {
    released_ = position;
    std::erase_if(holding_, [&](Client* client) {
      if (client->position > position) return false;
      nanobind::bytes reply = nanobind::borrow<nanobind::bytes>(std::exchange(client->held, {}));
      answer(*client, {reply.c_str(), reply.size()});
      return true;
    });
  }

  // Takes back the reply that is held; returns it with its position, or None.
  nanobind::object recall(int fd) {
    Client& client = clients_.at(fd);
    if (!client.held.is_valid()) return nanobind::none();
    std::erase(holding_, &client);
    client.protocol = 0;
    return nanobind::make_tuple(std::exchange(client.held, {}), client.position);
  }

  size_t held() const { return holding_.size(); }

  size_t held_bytes(int fd) const {
    const Client& client = clients_.at(fd);
    return client.held.is_valid() ? text(client.held.ptr()).size() : 0;
  }

  // Shows the owners to Python's collector of cycles: they refer to the front.
  int traverse(visitproc visit, void* arg) const {
    for (const auto& [fd, client] : clients_) Py_VISIT(client.owner.ptr());
    return 0;
  }

  // Reads what has come, and sends what was kept. `may_answer`: is asked after the reading whether
  // requests may be answered without a look at their connections.
  //
  // Returns (owner, news) in the order of arrival. News are: a command, of a connection that rests
  // and does so still; a list of commands; bytes, which are empty at the end of the input; True if
  // kept bytes were sent, and False if the connection is broken.
  nanobind::list poll(const nanobind::callable& may_answer) {
    std::vector<std::pair<Client*, nanobind::object>> came;
    for (const Ready& ready : poller_.wait(0)) {
      Client& client = *static_cast<Client*>(ready.owner);
      if (ready.writes && client.unsent_bytes() > 0)
        came.emplace_back(&client, nanobind::bool_(flush(client)));
      if (!ready.reads || !client.reads) continue;
      ssize_t size = recv(client.fd, buffer_.data(), buffer_.size(), 0);
      if (size >= 0)
        came.emplace_back(&client, nanobind::bytes(buffer_.data(), static_cast<size_t>(size)));
      else if (errno != EAGAIN && errno != EINTR)
        came.emplace_back(&client, nanobind::bool_(false));
    }
    nanobind::list news;
    bool may = !came.empty() && nanobind::cast<bool>(may_answer());
    for (auto& [client, what] : came) {
      bool open = may && client->rests() && PyBytes_CheckExact(what.ptr());
      if (!open || !take(*client, text(what.ptr()), news)) tell(news, *client, what);
    }
    return news;
  }

  // Returns what was done here since the last call: GETs, those of absent keys, their nanoseconds,
  // and the bytes of requests and of replies.
  nanobind::tuple counts() {
    Counts so_far = std::exchange(counts_, {});
    return nanobind::make_tuple(so_far.gets, so_far.misses, so_far.ns, so_far.in, so_far.out);
  }

 private:
  static constexpr size_t READ_BYTES = 256 << 10;
  static constexpr size_t SMALL_BYTES = 16 << 10;  // of requests, and of replies, at once

  struct Client {
    int fd = -1, protocol = 0;
    bool reads = true, watched = false;
    nanobind::object owner, held;
    uint64_t position = 0;  // of the reply that is held
    int64_t last_get_ns = 0;
    std::string kept;
    size_t sent = 0;  // of the kept bytes

    size_t unsent_bytes() const { return kept.size() - sent; }
    bool rests() const { return protocol != 0 && !held.is_valid() && kept.empty(); }
  };

  struct Counts {
    size_t gets = 0, misses = 0, in = 0, out = 0;
    int64_t ns = 0;
  };

  nanobind::dict values_, expiring_, dirty_;
  Poller poller_;
  std::unordered_map<int, Client> clients_;
  std::vector<Client*> holding_;
  std::vector<char> buffer_ = std::vector<char>(READ_BYTES);
  std::string replies_;
  uint64_t released_ = 0;
  Counts counts_;

  static int64_t now_ns() {
    return std::chrono::nanoseconds(std::chrono::steady_clock::now().time_since_epoch()).count();
  }

  static void tell(nanobind::list& news, Client& client, nanobind::handle what) {
    client.protocol = 0;
    news.append(nanobind::make_tuple(client.owner, what));
  }

  // Answers the GETs at the head of some requests, and hands the others over. Returns false, and
  // does nothing, if they are many bytes, or no whole commands.
  bool take(Client& client, std::string_view data, nanobind::list& news) {
    if (data.empty() || data.size() > SMALL_BYTES) return false;
    nanobind::tuple parsed = Requests(data).commands();
    if (nanobind::cast<size_t>(parsed[1]) != data.size()) return false;
    nanobind::list commands = nanobind::borrow<nanobind::list>(parsed[0]);
    size_t done = 0, count = commands.size();
    int64_t began = now_ns();
    replies_.clear();
    while (done < count && replies_.size() < SMALL_BYTES && get(commands[done], client.protocol))
      done++;
    counts_.in += data.size();
    if (done > 0) {
      client.last_get_ns = now_ns();
      counts_.ns += client.last_get_ns - began;
      counts_.gets += done;
      answer(client, replies_);
    }
    if (count == 1 && done == 0)
      news.append(nanobind::make_tuple(client.owner, commands[0]));
    else if (done < count)
      tell(news, client, nanobind::handle(commands)[nanobind::slice(done, count)]);
    return true;
  }

  // Adds the reply to a GET of an absent key, or of a small string without a time to live, if no
  // change of it waits for the log; returns whether the command is such.
  bool get(nanobind::handle command, int protocol) {
    if (PyTuple_GET_SIZE(command.ptr()) != 2) return false;
    std::string_view name = text(PyTuple_GET_ITEM(command.ptr(), 0));
    PyObject* key = PyTuple_GET_ITEM(command.ptr(), 1);
    if ((name != "GET" && name != "get") || PyDict_Contains(dirty_.ptr(), key) != 0) return false;
    PyObject* value = PyDict_GetItem(values_.ptr(), key);
    if (value == nullptr) {
      replies_ += protocol == 2 ? "$-1\r\n" : "_\r\n";
      counts_.misses++;
      return true;
    }
    if (!PyBytes_CheckExact(value) || text(value).size() > SMALL_BYTES ||
        PyDict_Contains(expiring_.ptr(), key) != 0)
      return false;
    replies_.append("$").append(std::to_string(text(value).size())).append("\r\n");
    replies_.append(text(value)).append("\r\n");
    return true;
  }

  static std::string_view text(PyObject* bytes) {
    return {PyBytes_AS_STRING(bytes), static_cast<size_t>(PyBytes_GET_SIZE(bytes))};
  }

  void answer(Client& client, std::string_view reply) {
    counts_.out += reply.size();
    send(client, reply);
  }

  // After an error the bytes are kept, too: the next `poll` meets it again, and tells it.
  size_t send(Client& client, std::string_view data) {
    if (!client.kept.empty()) {
      client.kept += data;
    } else if (ssize_t sent = ::send(client.fd, data.data(), data.size(), MSG_NOSIGNAL);
               sent != static_cast<ssize_t>(data.size())) {
      client.kept = data.substr(sent < 0 ? 0 : static_cast<size_t>(sent));
      watch(client);
    }
    return client.unsent_bytes();
  }

  bool flush(Client& client) {
    ssize_t sent =
        ::send(client.fd, client.kept.data() + client.sent, client.unsent_bytes(), MSG_NOSIGNAL);
    if (sent < 0) return errno == EAGAIN || errno == EINTR;
    client.sent += static_cast<size_t>(sent);
    if (2 * client.sent >= client.kept.size()) {
      std::string(client.kept, std::exchange(client.sent, 0)).swap(client.kept);
      watch(client);
    }
    return true;
  }

  void watch(Client& client) {
    bool writes = !client.kept.empty();
    poller_.watch(client.fd, &client, client.watched, client.reads, writes);
    client.watched = client.reads || writes;
  }
};

}  // namespace harness

#endif
