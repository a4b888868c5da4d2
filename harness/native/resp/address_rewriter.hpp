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
using RewriteAddresses =
    std::function<std::string(const std::string& process, const std::string& reply)>;

// Rewrites the replies of one connection.
class AddressRewriter {
 public:
  AddressRewriter(const RewriteAddresses& rewrite, std::string process)
      : rewrite_(rewrite), process_(std::move(process)) {}

  // Inspects bytes that the client sent, to learn which replies will need rewriting.
  void on_request(std::string_view chunk) {
    for (size_t at = 0; !out_of_sync_;) {
      size_t from = at;
      auto found = requests_.take(chunk, at);
      out_of_sync_ = found == Splitter::Result::BROKEN;
      if (head_.size() < HEAD_BYTES) head_.append(chunk.substr(from, at - from), 0, HEAD_BYTES);
      if (found != Splitter::Result::WHOLE) return;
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
    if (out_of_sync_ && held_.empty()) return chunk;
    output_.clear();
    for (size_t at = 0; at < chunk.size();) {
      if (!in_reply_) begin(chunk[at]);
      size_t from = at;
      auto found = replies_.take(chunk, at);
      if (found == Splitter::Result::BROKEN) {
        out_of_sync_ = true;
        output_.append(held_).append(chunk.substr(from));
        held_.clear();
        break;
      }
      (holds_ ? held_ : output_).append(chunk.substr(from, at - from));
      in_reply_ = found == Splitter::Result::PART;
      if (in_reply_ || !holds_) continue;
      output_.append(may_contain_addresses() ? rewrite_(process_, held_) : held_);
      held_.clear();
    }
    return output_;
  }

 private:
  // the bytes retained of each request; longer than any command name
  static constexpr size_t HEAD_BYTES = 64;

  const RewriteAddresses& rewrite_;
  std::string process_;
  Splitter requests_{Sender::CLIENT}, replies_{Sender::SERVER};
  std::string head_;  // the start of the current request
  // the incomplete reply that is being buffered; the result of `on_reply`
  std::string held_, output_;
  std::deque<uint64_t> address_requests_;  // sequence numbers of requests whose replies to rewrite
  uint64_t request_count_ = 0, reply_count_ = 0;
  // - `in_reply_`: a reply has begun and is incomplete.
  // - `holds_`: that reply is being buffered.
  // - `has_addresses_`: it replies to a command that returns addresses.
  // - `out_of_sync_`: the stream is not RESP, so it is forwarded unchanged.
  bool in_reply_ = false, holds_ = false, has_addresses_ = false, out_of_sync_ = false;
  bool subscribed_ = false;  // Sentinels announce a new primary through Pub/Sub

  // Returns whether the held reply may contain addresses. Among errors only redirections do, and
  // among Pub/Sub messages only those on Sentinel channels, such as +switch-master.
  bool may_contain_addresses() const {
    if (has_addresses_) return true;
    if (held_[0] == '-')
      return held_.starts_with("-MOVED ") || held_.starts_with("-ASK ") ||
             held_.starts_with("-REDIRECT ");
    return held_.find("\r\n+") != std::string::npos || held_.find("\r\n-") != std::string::npos;
  }

  // Starts a message with the type byte `first`, and decides whether to buffer it. A push message
  // does not reply to any request, so it is not counted.
  void begin(char first) {
    bool pushed = first == '>';
    if (!pushed) reply_count_++;
    while (!address_requests_.empty() && address_requests_.front() < reply_count_)
      address_requests_.pop_front();
    has_addresses_ =
        !pushed && !address_requests_.empty() && address_requests_.front() == reply_count_;
    holds_ = has_addresses_ || subscribed_ || first == '-';
  }
};

}  // namespace harness
