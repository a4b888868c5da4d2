// Level-triggered socket polling, with epoll where available and poll(2) elsewhere.
//
// A socket with no requested events is removed from the set. Otherwise a socket that its peer has
// closed would be reported on every call.
#pragma once

#include <poll.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>
#include <unordered_map>
#include <vector>

#if defined(__linux__) && !defined(HARNESS_POLL)
#define HARNESS_EPOLL
#include <sys/epoll.h>
#endif

namespace harness {

// A socket that is ready, identified by the `owner` pointer that was passed to `Poller::watch`.
struct ReadySocket {
  void* owner;
  bool reads, writes;  // both are set if the connection has an error
};

#ifdef HARNESS_EPOLL

// Waits for events on a set of sockets, with epoll.
class Poller {
 public:
  Poller() : epoll_(epoll_create1(EPOLL_CLOEXEC)) {
    if (epoll_ < 0) throw std::system_error(errno, std::generic_category(), "epoll");
  }
  Poller(const Poller&) = delete;
  ~Poller() { close(epoll_); }

  // Returns a descriptor that is readable while any socket is ready, for use in an event loop.
  int fileno() const { return epoll_; }

  // Sets the events to wait for on a socket. `watched` is whether it is currently in the set.
  void watch(int fd, void* owner, bool watched, bool reads, bool writes) {
    epoll_event event{};
    event.events = (reads ? EPOLLIN : 0u) | (writes ? EPOLLOUT : 0u);
    event.data.ptr = owner;
    bool wanted = reads || writes;
    if (!wanted && !watched) return;
    int change = !wanted ? EPOLL_CTL_DEL : watched ? EPOLL_CTL_MOD : EPOLL_CTL_ADD;
    if (epoll_ctl(epoll_, change, fd, &event) != 0)
      throw std::system_error(errno, std::generic_category(), "epoll_ctl");
  }

  // Waits up to `timeout_ms` (-1: indefinitely), and returns the ready sockets. The result is valid
  // until the next call.
  const std::vector<ReadySocket>& wait(int timeout_ms) {
    epoll_event events[256];
    int count = epoll_wait(epoll_, events, 256, timeout_ms);
    ready_.clear();
    for (int i = 0; i < count; i++) {
      uint32_t found = events[i].events;
      bool broken = found & (EPOLLERR | EPOLLHUP);
      ready_.push_back(
          {events[i].data.ptr, broken || (found & EPOLLIN), broken || (found & EPOLLOUT)});
    }
    return ready_;
  }

 private:
  int epoll_;
  std::vector<ReadySocket> ready_;
};

#else

// Waits for events on a set of sockets, with poll(2). It has no `fileno`.
class Poller {
 public:
  void watch(int fd, void* owner, bool, bool reads, bool writes) {
    auto events = static_cast<short>((reads ? POLLIN : 0) | (writes ? POLLOUT : 0));
    if (events == 0)
      watched_.erase(fd);
    else
      watched_[fd] = {owner, events};
  }

  const std::vector<ReadySocket>& wait(int timeout_ms) {
    polled_.clear();
    for (const auto& [fd, watched] : watched_) polled_.push_back({fd, watched.events, 0});
    int count = poll(polled_.data(), static_cast<nfds_t>(polled_.size()), timeout_ms);
    ready_.clear();
    for (const pollfd& each : polled_) {
      if (count <= 0 || each.revents == 0) continue;
      bool broken = each.revents & (POLLERR | POLLHUP | POLLNVAL);
      ready_.push_back({watched_[each.fd].owner, broken || (each.revents & POLLIN),
                        broken || (each.revents & POLLOUT)});
    }
    return ready_;
  }

 private:
  struct Watched {
    void* owner;
    short events;
  };
  std::unordered_map<int, Watched> watched_;
  std::vector<pollfd> polled_;
  std::vector<ReadySocket> ready_;
};

#endif

}  // namespace harness
