// epoll, poll and select. The event bits of epoll equal those of poll.
#include <poll.h>
#include <sys/select.h>

#include "descriptors.h"
#include "scheduler.h"

enum { POLL_NS = MICROSECOND };  // also lets time pass in a loop that polls without waiting

// The real epoll instance only reserves a descriptor.
INTERCEPT(int, epoll_ctl, int epoll_fd, int operation, int fd, struct epoll_event* event) {
  if (fd < 0) return fail_with(EBADF);
  struct Descriptor* descriptor = track_descriptor(fd);
  bool is_watched = descriptor->epoll_fd == epoll_fd;
  if (operation == EPOLL_CTL_ADD && is_watched) return fail_with(EEXIST);
  if (operation != EPOLL_CTL_ADD && !is_watched) return fail_with(ENOENT);
  if (operation == EPOLL_CTL_DEL) {
    descriptor->epoll_fd = 0;
    return 0;
  }
  if (!is_watched && descriptor->epoll_fd)
    escape("added a descriptor to two epoll instances, which is not simulated");
  if (event->events & (EPOLLET | EPOLLONESHOT))
    escape("uses edge-triggered or one-shot epoll, which is not simulated");
  descriptor->epoll_fd = epoll_fd;
  descriptor->watched = *event;
  return 0;
}

// Stores the ready descriptors in a random order, and returns their number.
static int collect_events(int epoll_fd, struct epoll_event* events, int capacity) {
  int count = 0;
  for (int fd = 0; fd < descriptor_count && count < capacity; fd++) {
    const struct Descriptor* descriptor = &descriptors[fd];
    if (descriptor->epoll_fd != epoll_fd) continue;
    int ready = ready_events(fd, descriptor->watched.events);
    if (!ready) continue;
    int position = random_between(0, count);  // the "inside-out" Fisher-Yates shuffle
    events[count++] = events[position];
    events[position] = (struct epoll_event){ready, descriptor->watched.data};
  }
  return count;
}

INTERCEPT(int, epoll_wait, int epoll_fd, struct epoll_event* events, int capacity, int timeout_ms) {
  charge(POLL_NS);
  end_computation();  // a server that polls between slices of work also serves its clients
  struct Wait wait = begin_wait((int64_t)timeout_ms * MILLISECOND);
  int count, resumptions = kernel->resumptions;
  while (!(count = collect_events(epoll_fd, events, capacity)) && keep_waiting(&wait)) {
    // See signal(7). Redis therefore runs its timers before it reads what arrived during a pause.
    if (kernel->resumptions != resumptions) return fail_with(EINTR);
  }
  return count;
}

static int poll_once(struct pollfd* polled, nfds_t size) {
  int count = 0;
  for (nfds_t i = 0; i < size; i++) {
    polled[i].revents = ready_events(polled[i].fd, polled[i].events);
    if (polled[i].revents) count++;
  }
  return count;
}

static int poll_for(struct pollfd* polled, nfds_t size, int64_t timeout_ns) {
  charge(POLL_NS);
  struct Wait wait = begin_wait(timeout_ns);
  int count;
  while (!(count = poll_once(polled, size)) && keep_waiting(&wait)) continue;
  return count;
}

INTERCEPT(int, poll, struct pollfd* polled, nfds_t size, int timeout_ms) {
  return poll_for(polled, size, (int64_t)timeout_ms * MILLISECOND);
}

// Servers use `select` only to sleep, while they write a crash report.
INTERCEPT(int, select, int count, fd_set* reading, fd_set* writing, fd_set* failing,
          struct timeval* timeout) {
  if ((count > 0 && (reading || writing || failing)) || !timeout)
    escape("called select to wait for descriptors, which is not simulated");
  return poll_for(NULL, 0, timeout->tv_sec * NANOS + timeout->tv_usec * MICROSECOND);
}
