// Records what applications say to servers and what they hear of the replies, in a file of frames;
// `harness/redis/application/recording/frames.py` describes it.
#pragma once

#include <netinet/in.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <cerrno>
#include <cstdint>
#include <cstring>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "resp/commands.hpp"
#include "resp/splitter.hpp"

namespace harness {

// The nanoseconds that `time.monotonic_ns()` of Python returns.
inline int64_t monotonic_ns() {
#ifdef __APPLE__
  return static_cast<int64_t>(clock_gettime_nsec_np(CLOCK_UPTIME_RAW));
#else
  timespec now{};
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1'000'000'000 + now.tv_nsec;
#endif
}

enum class Frame : uint8_t { OPENED = 1, REQUEST, REPLY, HEARD, CLOSED, LOST, PORT };

// How much was said so far. `writes`: the commands that may write.
struct Heard {
  uint64_t connections = 0, commands = 0, writes = 0;
};

// The file. What can't be written is not recorded, and `end` says so.
class Recorder {
 public:
  Heard heard;

  // `fd`: the open file, which it closes. It records no more after so many bytes or commands: the
  // error is EFBIG then.
  explicit Recorder(int fd, uint64_t most_bytes = UINT64_MAX, uint64_t most_commands = UINT64_MAX)
      : fd_(fd), bytes_left_(most_bytes), most_commands_(most_commands) {
    buffer_.reserve(2 * BUFFER_BYTES);
  }
  Recorder(const Recorder&) = delete;
  ~Recorder() { end(); }

  void write(Frame kind, uint32_t connection, int64_t time, std::string_view bytes) {
    char head[17];
    bool too_much = heard.commands > most_commands_ || sizeof head + bytes.size() > bytes_left_;
    if (fd_ < 0 || error_ != 0) return;
    if (bytes.size() > UINT32_MAX || too_much) {
      flush(buffer_);
      buffer_.clear();
      if (error_ == 0) error_ = EFBIG;
      return;
    }
    bytes_left_ -= sizeof head + bytes.size();
    auto size = static_cast<uint32_t>(bytes.size());
    head[0] = static_cast<char>(kind);
    std::memcpy(head + 1, &connection, 4);
    std::memcpy(head + 5, &time, 8);
    std::memcpy(head + 13, &size, 4);
    buffer_.append(head, sizeof head);
    if (bytes.size() < BUFFER_BYTES) {
      buffer_.append(bytes);
    } else {
      flush(buffer_);
      flush(bytes);
      buffer_.clear();
    }
    if (buffer_.size() < BUFFER_BYTES) return;
    flush(buffer_);
    buffer_.clear();
  }

  bool has_ended() const { return fd_ < 0; }

  // Writes everything to the file, and records no more. Returns the number of an error; 0: none.
  int end() {
    if (fd_ < 0) return error_;
    flush(buffer_);
    buffer_.clear();
    if (close(fd_) != 0 && error_ == 0) error_ = errno;
    fd_ = -1;
    return error_;
  }

 private:
  static constexpr size_t BUFFER_BYTES = 1 << 17;
  int fd_;
  int error_ = 0;
  uint64_t bytes_left_, most_commands_;
  std::string buffer_;

  void flush(std::string_view bytes) {
    while (!bytes.empty() && error_ == 0) {
      ssize_t written = ::write(fd_, bytes.data(), bytes.size());
      if (written >= 0)
        bytes.remove_prefix(static_cast<size_t>(written));
      else if (errno != EINTR)
        error_ = errno;
    }
  }
};

// One connection of an application.
class Conversation {
 public:
  Conversation(Recorder& recorder, std::string_view node)
      : recorder_(recorder), number_(static_cast<uint32_t>(++recorder.heard.connections)) {
    recorder_.write(Frame::OPENED, number_, monotonic_ns(), node);
  }
  Conversation(const Conversation&) = delete;

  // Records the local port of the socket that leads to the server. The server's MONITOR output
  // identifies the connection by it.
  void connected(int fd) {
    sockaddr_in local{};
    socklen_t size = sizeof local;
    if (getsockname(fd, reinterpret_cast<sockaddr*>(&local), &size) != 0) return;
    if (local.sin_family != AF_INET) return;
    now_ = monotonic_ns();
    write(Frame::PORT, std::to_string(ntohs(local.sin_port)));
  }

  // The application has sent these bytes.
  void sent(std::string_view piece) {
    now_ = monotonic_ns();
    split(requests_, piece, [this](std::string_view request, size_t) { add_request(request); });
  }

  // The server has sent these bytes.
  void replied(std::string_view piece) {
    now_ = monotonic_ns();
    split(replies_, piece, [this](std::string_view reply, size_t end) {
      if (asked_config_)
        write(Frame::REPLY, without_passwords(reply));
      else
        write(Frame::REPLY, reply);
      ends_.push_back(replied_ + end);
    });
    replied_ += piece.size();
  }

  // The socket of the application has taken so many more bytes of what the server has sent. If that
  // had closed before, the socket takes them all the same, and nobody reads them.
  void heard(size_t bytes) {
    if (closed_by_ == 'a') return;
    heard_ += bytes;
    uint32_t before = whole_;
    for (; !ends_.empty() && ends_.front() <= heard_; ends_.pop_front()) whole_++;
    if (whole_ == before || lost_) return;
    char count[4];
    std::memcpy(count, &whole_, 4);
    now_ = monotonic_ns();
    write(Frame::HEARD, {count, 4});
  }

  // One side has closed: `a`, the application; `s`, the server, or the link was reset. The other
  // one may go on.
  void closed(char by) {
    if (closed_by_ == 0) closed_by_ = by;
  }

  // Both sides have ended.
  void end() {
    now_ = monotonic_ns();
    write(Frame::CLOSED, closed_by_ == 'a' ? "a" : "s");
  }

 private:
  struct Side {
    Splitter splitter;
    std::string part;  // the bytes of the open frame that came in earlier pieces
  };
  static constexpr size_t KEPT_BYTES = 1 << 16;

  Recorder& recorder_;  // which lives longer
  uint32_t number_;
  Side requests_{Splitter(Speaker::CLIENT), {}}, replies_{Splitter(Speaker::SERVER), {}};
  std::deque<uint64_t> ends_;  // where whole replies end that the application has not heard yet
  uint64_t replied_ = 0, heard_ = 0;
  int64_t now_ = 0;  // when what is recorded now has come
  uint32_t whole_ = 0;
  char closed_by_ = 0;
  bool asked_config_ = false, lost_ = false;

  void write(Frame kind, std::string_view bytes) { recorder_.write(kind, number_, now_, bytes); }

  // Calls `whole` with each frame that ends in the piece, and where.
  template <typename Whole>
  void split(Side& side, std::string_view piece, Whole whole) {
    for (size_t at = 0; !lost_;) {
      size_t from = at;
      auto found = side.splitter.take(piece, at);
      std::string_view bytes = piece.substr(from, at - from);
      if (found == Splitter::Found::BROKEN) return lose("the traffic is not RESP, or is encrypted");
      if (found == Splitter::Found::PART) {
        side.part.append(bytes);
        return;
      }
      if (side.part.empty()) {
        whole(bytes, at);
        continue;
      }
      side.part.append(bytes);
      whole(side.part, at);
      side.part.clear();
      if (side.part.capacity() > KEPT_BYTES) side.part.shrink_to_fit();
    }
  }

  void add_request(std::string_view request) {
    std::optional<std::string> name = name_of(request);
    if (!name) return;  // an empty line, which servers do not answer
    recorder_.heard.commands++;
    if (!only_asks(*name)) recorder_.heard.writes++;
    if (may_have_secrets(*name)) {
      std::vector<std::string> words = words_of(request);
      size_t shown = shown_words(words);
      if (shown < words.size()) return write(Frame::REQUEST, redacted(words, shown));
      asked_config_ = asked_config_ || *name == "config";
    }
    write(Frame::REQUEST, request);
    if (*name == "sync" || *name == "psync") lose("it follows the server as a replica");
  }

  void lose(std::string_view why) {
    lost_ = true;
    write(Frame::LOST, why);
    requests_.part.clear();
    replies_.part.clear();
    ends_.clear();
  }
};

}  // namespace harness
