// Intercepts the replies that may contain server addresses, so that the proxy can rewrite them:
// redirections, and replies to CLUSTER, ROLE, INFO and SENTINEL. Such a reply is buffered until it
// is complete and then passed to a callback. All other traffic is forwarded immediately.
//
// Replies are matched to requests by counting. Searching every reply for addresses instead would
// corrupt values that applications have stored.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "resp/commands.hpp"
#include "resp/splitter.hpp"

namespace harness {

// Returns a reply from `process` with its addresses rewritten.
using AddressRewriteCallback =
    std::function<std::string(const std::string& process, const std::string& reply)>;

// Rewrites the replies of one connection.
class AddressRewriter {
 public:
  AddressRewriter(const AddressRewriteCallback& rewrite, std::string process)
      : rewrite_(rewrite), process_(std::move(process)) {}

  // Inspects bytes that the client sent, to learn which replies will need rewriting.
  void on_request(std::string_view chunk) {
    for (size_t at = 0; !out_of_sync_;) {
      size_t from = at;
      auto found = requests_.scan(chunk, at);
      out_of_sync_ = found == MessageSplitter::Result::NOT_RESP;
      if (head_.size() < HEAD_BYTES) head_.append(chunk.substr(from, at - from), 0, HEAD_BYTES);
      if (found != MessageSplitter::Result::COMPLETE) return;
      if (std::optional<std::string> name = command_name(head_)) {
        request_count_++;
        if (*name == "cluster" || *name == "role" || *name == "info" || *name == "sentinel")
          address_requests_.push_back(request_count_);
        subscribed_ = subscribed_ || *name == "subscribe" || *name == "psubscribe";
      }
      head_.clear();
    }
  }

  // Takes bytes that the server sent. Returns the bytes to forward now.
  std::string_view on_reply(std::string_view chunk) {
    if (out_of_sync_ && buffered_reply_.empty()) return chunk;
    output_.clear();
    for (size_t at = 0; at < chunk.size();) {
      if (!in_reply_) begin_reply(chunk[at]);
      size_t from = at;
      auto found = replies_.scan(chunk, at);
      if (found == MessageSplitter::Result::NOT_RESP) {
        out_of_sync_ = true;
        output_.append(buffered_reply_).append(chunk.substr(from));
        buffered_reply_.clear();
        break;
      }
      (is_buffering_ ? buffered_reply_ : output_).append(chunk.substr(from, at - from));
      in_reply_ = found == MessageSplitter::Result::INCOMPLETE;
      if (in_reply_ || !is_buffering_) continue;
      output_.append(may_contain_addresses() ? rewrite_(process_, buffered_reply_)
                                             : buffered_reply_);
      buffered_reply_.clear();
    }
    return output_;
  }

  // The positions in the requests, and in the bytes that `on_reply` has returned. They are valid
  // only while the traffic is RESP.
  bool is_in_sync() const { return !out_of_sync_; }
  const MessageSplitter& request_position() const { return requests_; }
  MessageSplitter reply_position() const {
    return buffered_reply_.empty() ? replies_ : MessageSplitter(Sender::SERVER);
  }

 private:
  // The bytes retained of each request; longer than any command name.
  static constexpr size_t HEAD_BYTES = 64;

  const AddressRewriteCallback& rewrite_;
  std::string process_;
  MessageSplitter requests_{Sender::CLIENT}, replies_{Sender::SERVER};
  std::string head_;  // the start of the current request
  // The incomplete reply that is being buffered, and the bytes that `on_reply` returns.
  std::string buffered_reply_, output_;
  std::deque<uint64_t> address_requests_;  // sequence numbers of requests whose replies to rewrite
  uint64_t request_count_ = 0, reply_count_ = 0;
  // - `in_reply_`: a reply has begun and is incomplete.
  // - `is_buffering_`: that reply is being buffered.
  // - `has_addresses_`: it replies to a command that returns addresses.
  // - `out_of_sync_`: the stream is not RESP, so it is forwarded unchanged.
  bool in_reply_ = false, is_buffering_ = false, has_addresses_ = false, out_of_sync_ = false;
  bool subscribed_ = false;  // Sentinels announce a new primary through Pub/Sub

  // Returns whether the buffered reply may contain server addresses. Among errors only redirections
  // do, and among Pub/Sub messages only those on Sentinel channels, such as +switch-master.
  bool may_contain_addresses() const {
    if (has_addresses_) return true;
    if (buffered_reply_[0] == '-')
      return buffered_reply_.starts_with("-MOVED ") || buffered_reply_.starts_with("-ASK ") ||
             buffered_reply_.starts_with("-REDIRECT ");
    return buffered_reply_.find("\r\n+") != std::string::npos ||
           buffered_reply_.find("\r\n-") != std::string::npos;
  }

  // Starts a message with the type byte `first`, and decides whether to buffer it. A push message
  // does not reply to any request, so it is not counted.
  void begin_reply(char first) {
    bool pushed = first == '>';
    if (!pushed) reply_count_++;
    while (!address_requests_.empty() && address_requests_.front() < reply_count_)
      address_requests_.pop_front();
    has_addresses_ =
        !pushed && !address_requests_.empty() && address_requests_.front() == reply_count_;
    is_buffering_ = has_addresses_ || subscribed_ || first == '-';
  }
};

}  // namespace harness
