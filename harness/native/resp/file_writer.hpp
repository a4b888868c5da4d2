// Appends to a file on a thread of its own.
//
// The proxy's one thread also carries the heartbeats between the nodes. If it waited for the disk,
// recording an application could cause elections.
#pragma once

#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <condition_variable>
#include <deque>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <utility>

namespace harness {

// A large message. The recording and a socket's queue share it, because a copy takes too long.
using SharedBytes = std::shared_ptr<const std::string>;

class FileWriter {
 public:
  // Takes ownership of the open file `fd`.
  explicit FileWriter(int fd) : fd_(fd), thread_([this] { run(); }) {}
  FileWriter(const FileWriter&) = delete;
  ~FileWriter() { end(); }

  // Queues `bytes`. Blocks only if the disk is more than `MAX_QUEUED_BYTES` behind.
  void append(SharedBytes bytes) {
    std::unique_lock<std::mutex> locked(lock_);
    changed_.wait(locked, [this] { return queued_bytes_ <= MAX_QUEUED_BYTES; });
    queued_bytes_ += bytes->size();
    queue_.push_back(std::move(bytes));
    changed_.notify_all();
  }

  // Returns the errno of the first failure so far, or 0.
  int error() const { return error_; }
  bool has_ended() const { return !thread_.joinable(); }

  // Writes the queued bytes, and closes the file.
  void end() {
    if (has_ended()) return;
    {
      std::lock_guard<std::mutex> locked(lock_);
      is_ending_ = true;
    }
    changed_.notify_all();
    thread_.join();
    if (close(fd_) != 0 && error_ == 0) error_ = errno;
  }

 private:
  static constexpr size_t MAX_QUEUED_BYTES = 256 << 20;
  int fd_;
  std::atomic<int> error_ = 0;
  std::mutex lock_;  // guards the next four members
  std::condition_variable changed_;
  std::deque<SharedBytes> queue_;
  size_t queued_bytes_ = 0;  // without the bytes that are being written
  bool is_ending_ = false;
  std::thread thread_;

  void run() {
    while (SharedBytes bytes = take()) write(*bytes);
  }

  // Waits for the next bytes. Returns null at the end.
  SharedBytes take() {
    std::unique_lock<std::mutex> locked(lock_);
    changed_.wait(locked, [this] { return is_ending_ || !queue_.empty(); });
    if (queue_.empty()) return nullptr;
    SharedBytes bytes = std::move(queue_.front());
    queue_.pop_front();
    queued_bytes_ -= bytes->size();
    changed_.notify_all();
    return bytes;
  }

  void write(std::string_view bytes) {
    while (!bytes.empty() && error_ == 0) {
      ssize_t written = ::write(fd_, bytes.data(), bytes.size());
      if (written >= 0)
        bytes.remove_prefix(static_cast<size_t>(written));
      else if (errno != EINTR)
        error_ = errno;
    }
  }
};

}  // namespace harness
