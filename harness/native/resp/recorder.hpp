// Records the traffic between applications and servers in a file of frames. The format is described
// in `harness/plugins/applications/recording/frames.py`.
//
// The proxy passes in complete requests and replies, and the recorder redacts their passwords. It
// also records when a reply has been delivered to the application, because a fault can delay or
// drop a reply that the server has already sent.
//
// Example: an application pipelines two commands, and the link is reset before the second reply is
// delivered.
//
//   call                                   frames written
//   constructor                            OPENED <node>
//   add_request, twice                     REQUEST SET x 1, REQUEST INCR x
//   add_reply, twice                       REPLY +OK, REPLY :2
//   on_delivered(5)                        DELIVERED 1       (the first reply, in full)
//   on_closed('s'), end()                  CLOSED s
//
// The recording shows that the server executed INCR, but that the application never got the reply.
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
#include <utility>
#include <vector>

#include "resp/commands.hpp"
#include "resp/file_writer.hpp"

namespace harness {

// Returns the time in nanoseconds, on the same clock as Python's `time.monotonic_ns()`.
inline int64_t monotonic_ns() {
#ifdef __APPLE__
  return static_cast<int64_t>(clock_gettime_nsec_np(CLOCK_UPTIME_RAW));
#else
  timespec now{};
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1'000'000'000 + now.tv_nsec;
#endif
}

// The kinds of frames in a recording. The values must match frames.py.
enum class FrameKind : uint8_t {
  OPENED = 1,
  REQUEST,
  REPLY,
  DELIVERED,
  CLOSED,
  LOST,
  PORT,
  REFUSED,
  UNOBSERVED,
  UNREACHED,
  INJECTED,
  HALF_OPEN,
  CLOSING,
  POSITION,
  SERVER_CLOSED,
  PROCESS
};

// Running totals of a recording. `writes` counts the commands that may write.
struct RecordingTotals {
  uint64_t connections = 0, commands = 0, writes = 0;
};

// Writes frames to the recording file. After an error it stops recording, and `end` returns the
// error.
class Recorder {
 public:
  RecordingTotals totals;

  // Takes ownership of the open file `fd`. Exceeding either limit stops the recording with EFBIG.
  explicit Recorder(int fd, uint64_t max_bytes = UINT64_MAX, uint64_t max_commands = UINT64_MAX)
      : file_(fd), bytes_left_(max_bytes), max_commands_(max_commands) {}
  Recorder(const Recorder&) = delete;
  ~Recorder() { end(); }

  // Appends a frame: a 17-byte header (kind, connection, time, size), followed by `bytes`. If they
  // are the content of `shared`, they are not copied.
  void write(FrameKind kind, uint32_t connection, int64_t time, std::string_view bytes,
             const SharedBytes& shared = nullptr) {
    char head[17];
    if (has_ended() || is_full_ || file_.error() != 0) return;
    is_full_ = totals.commands > max_commands_ || sizeof head + bytes.size() > bytes_left_ ||
               bytes.size() > UINT32_MAX;
    if (is_full_) return flush();
    bytes_left_ -= sizeof head + bytes.size();
    auto size = static_cast<uint32_t>(bytes.size());
    head[0] = static_cast<char>(kind);
    std::memcpy(head + 1, &connection, 4);
    std::memcpy(head + 5, &time, 8);
    std::memcpy(head + 13, &size, 4);
    buffer_.append(head, sizeof head);
    if (shared && shared->data() == bytes.data()) {
      flush();
      return file_.append(shared);
    }
    buffer_.append(bytes);
    if (buffer_.size() >= BUFFER_BYTES) flush();
  }

  bool has_ended() const { return file_.has_ended(); }

  // Flushes and closes the file. Returns the errno of the first failure, or 0.
  int end() {
    flush();
    file_.end();
    return file_.error() == 0 && is_full_ ? EFBIG : file_.error();
  }

 private:
  static constexpr size_t BUFFER_BYTES = 1 << 17;
  FileWriter file_;
  uint64_t bytes_left_, max_commands_;
  bool is_full_ = false;
  std::string buffer_;

  void flush() {
    if (!buffer_.empty()) file_.append(std::make_shared<const std::string>(buffer_));
    buffer_.clear();
  }
};

// Removes the first line from `text`, and returns it with its line ending.
inline std::string_view take_line(std::string_view& text) {
  size_t end = text.find('\n');
  std::string_view line = end == text.npos ? text : text.substr(0, end + 1);
  text.remove_prefix(line.size());
  return line;
}

// Returns `CHANGES_PREFIX` of frames.py, followed by the lines of an INFO reply that differ from
// the previous reply. Returns nothing unless both list the same fields in the same order.
inline std::optional<std::string> changed_info_lines(std::string_view previous,
                                                     std::string_view reply) {
  for (std::string_view* each : {&previous, &reply}) {
    if (!each->starts_with('$') && !each->starts_with('=')) return std::nullopt;
    take_line(*each);  // the length of the string
  }
  std::string changes = "\n";
  while (!previous.empty() && !reply.empty()) {
    std::string_view before = take_line(previous), line = take_line(reply);
    if (line == before) continue;
    std::string_view name = line.substr(0, line.find(':') + 1);  // empty without a colon
    if (name.empty() || !before.starts_with(name)) return std::nullopt;
    // Of two lines with the same name, the reader uses the later one.
    if (memmem(reply.data(), reply.size(), name.data(), name.size())) return std::nullopt;
    changes += line;
  }
  if (!previous.empty() || !reply.empty()) return std::nullopt;
  return changes;
}

// Records one connection of an application.
class ConnectionRecorder {
 public:
  ConnectionRecorder(Recorder& recorder, std::string_view node)
      : recorder_(recorder), number_(static_cast<uint32_t>(++recorder.totals.connections)) {
    recorder_.write(FrameKind::OPENED, number_, monotonic_ns(), node);
  }
  ConnectionRecorder(const ConnectionRecorder&) = delete;

  // Records the local port of the socket that leads to the server. The server's MONITOR output
  // identifies the connection by it.
  void on_connected(int fd) {
    sockaddr_in local{};
    socklen_t size = sizeof local;
    if (getsockname(fd, reinterpret_cast<sockaddr*>(&local), &size) != 0) return;
    if (local.sin_family != AF_INET) return;
    now_ = monotonic_ns();
    write(FrameKind::PORT, std::to_string(ntohs(local.sin_port)));
  }

  // Notes that bytes have arrived. The messages that they complete share this timestamp.
  void on_received() { now_ = monotonic_ns(); }

  // Counts and records a request, with any password redacted. `name` must be in lower case.
  void add_request(const std::string& name, std::string_view request, bool may_write,
                   const SharedBytes& shared = nullptr) {
    recorder_.totals.commands++;
    recorder_.totals.writes += may_write;
    if (may_contain_password(name)) {
      std::vector<std::string> args = split_args(request);
      size_t shown = count_safe_args(args);
      if (shown < args.size()) return write(FrameKind::REQUEST, encode_redacted(args, shown));
      sent_config_ = sent_config_ || name == "config";
    }
    write(FrameKind::REQUEST, request, shared);
  }

  // Records a reply or a push message, in the form in which the application is to receive it.
  void add_reply(std::string_view reply, const SharedBytes& shared = nullptr) {
    if (recording_stopped_) return;
    if (sent_config_)
      write(FrameKind::REPLY, redact_config_reply(reply));
    else
      write(FrameKind::REPLY, reply, shared);
    reply_ends_.push_back(reply_bytes_ += reply.size());
  }

  // Records the reply to a position probe, which the application does not receive. If it has
  // the same fields as this connection's previous one, only the changed lines are stored.
  void add_position(std::string_view reply) {
    if (recording_stopped_) return;
    std::optional<std::string> changes = changed_info_lines(last_position_, reply);
    write(FrameKind::POSITION, changes ? std::string_view(*changes) : reply);
    last_position_ = reply;
  }

  // Records why this connection's later requests and replies are missing.
  void stop_recording(std::string_view why) {
    if (!recording_stopped_) write(FrameKind::LOST, why);
    recording_stopped_ = true;
  }

  // Notes that the application's socket accepted `bytes` more bytes of replies. If the application
  // has already closed it, the kernel may still accept them, but they are never read.
  void on_delivered(size_t bytes) {
    if (closed_by_ == 'a') return;
    delivered_bytes_ += bytes;
    uint32_t before = delivered_replies_;
    for (; !reply_ends_.empty() && reply_ends_.front() <= delivered_bytes_; reply_ends_.pop_front())
      delivered_replies_++;
    if (delivered_replies_ == before || recording_stopped_) return;
    char count[4];
    std::memcpy(count, &delivered_replies_, 4);
    now_ = monotonic_ns();
    write(FrameKind::DELIVERED, {count, 4});
  }

  // Notes which side closed first: 'a' for the application, or 's' for the server or a reset link.
  // The other side may continue. Returns whether this is the first close.
  bool on_closed(char by) {
    if (closed_by_ != 0) return false;
    closed_by_ = by;
    return true;
  }

  // Records, once, that the server has closed or reset its side.
  void on_server_closed() {
    if (!std::exchange(server_closed_, true)) note(FrameKind::SERVER_CLOSED);
  }

  // Records an event that is not part of the traffic.
  void note(FrameKind kind, std::string_view bytes = {}) {
    now_ = monotonic_ns();
    write(kind, bytes);
  }

  // Records that both sides have closed.
  void end() {
    now_ = monotonic_ns();
    write(FrameKind::CLOSED, closed_by_ == 'a' ? "a" : "s");
  }

 private:
  Recorder& recorder_;  // outlives this object
  uint32_t number_;
  std::deque<uint64_t> reply_ends_;  // stream offsets at which undelivered replies end
  std::string last_position_;        // the whole reply to the latest probe
  uint64_t reply_bytes_ = 0, delivered_bytes_ = 0;
  int64_t now_ = 0;  // the timestamp for the frames being written
  uint32_t delivered_replies_ = 0;
  char closed_by_ = 0;
  bool server_closed_ = false;
  // After a CONFIG command, `sent_config_` causes all replies to be scanned for passwords.
  bool sent_config_ = false, recording_stopped_ = false;

  void write(FrameKind kind, std::string_view bytes, const SharedBytes& shared = nullptr) {
    recorder_.write(kind, number_, now_, bytes, shared);
  }
};

}  // namespace harness
