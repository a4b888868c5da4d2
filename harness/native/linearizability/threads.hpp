// Threads that are joined when their owner goes out of scope, also after an exception. This
// replaces std::jthread, which the libc++ of Xcode 16 lacks.
#pragma once
#include <functional>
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

  void start(std::function<void()> work) { threads_.emplace_back(std::move(work)); }

  void join() {
    for (std::thread& thread : threads_) thread.join();
    threads_.clear();
  }

 private:
  std::vector<std::thread> threads_;
};

}  // namespace harness
