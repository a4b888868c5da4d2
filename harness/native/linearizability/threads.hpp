// Threads that are joined when their owner goes out of scope, also after an exception. This
// replaces std::jthread, which the libc++ of Xcode 16 lacks.
#pragma once
#include <thread>
#include <utility>
#include <vector>

namespace harness {

// A group of threads that its destructor joins.
class ThreadGroup {
 public:
  ThreadGroup() = default;
  ThreadGroup(const ThreadGroup&) = delete;
  ThreadGroup& operator=(const ThreadGroup&) = delete;
  ~ThreadGroup() { join(); }

  template <typename... Arguments>
  void start(Arguments&&... arguments) {
    threads_.emplace_back(std::forward<Arguments>(arguments)...);
  }

  void join() {
    for (std::thread& thread : threads_) thread.join();
    threads_.clear();
  }

 private:
  std::vector<std::thread> threads_;
};

}  // namespace harness
