// Spots replies in which a server may name servers, by the addresses that it knows: redirections,
// and answers to CLUSTER, ROLE, INFO and SENTINEL. They are held until they are whole, and then
// given to a function that puts other addresses there. All else passes at once.
//
// A reply belongs to a request by its number. Searching every reply for addresses was rejected: it
// would change what applications have stored.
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

// Returns a reply of a process with other addresses.
using Rename = std::function<std::string(const std::string& process, const std::string& reply)>;

// The replies of one connection.
class Naming {
 public:
  Naming(const Rename& rename, std::string process)
      : rename_(rename), process_(std::move(process)) {}

  // The client has sent these bytes.
  void asked(std::string_view piece) {
    for (size_t at = 0; !lost_;) {
      size_t from = at;
      auto found = requests_.take(piece, at);
      lost_ = found == Splitter::Found::BROKEN;
      if (head_.size() < HEAD_BYTES) head_.append(piece.substr(from, at - from), 0, HEAD_BYTES);
      if (found != Splitter::Found::WHOLE) return;
      if (std::optional<std::string> name = name_of(head_)) {
        asked_++;
        if (*name == "cluster" || *name == "role" || *name == "info" || *name == "sentinel")
          naming_.push_back(asked_);
        subscribed_ = subscribed_ || *name == "subscribe" || *name == "psubscribe";
      }
      head_.clear();
    }
  }

  // The server has sent these bytes. Returns what is to be passed on now.
  std::string_view answered(std::string_view piece) {
    if (lost_ && held_.empty()) return piece;
    passed_.clear();
    for (size_t at = 0; at < piece.size();) {
      if (!open_) begin(piece[at]);
      size_t from = at;
      auto found = replies_.take(piece, at);
      if (found == Splitter::Found::BROKEN) {
        lost_ = true;
        passed_.append(held_).append(piece.substr(from));
        held_.clear();
        break;
      }
      (holds_ ? held_ : passed_).append(piece.substr(from, at - from));
      open_ = found == Splitter::Found::PART;
      if (open_ || !holds_) continue;
      passed_.append(may_name() ? rename_(process_, held_) : held_);
      held_.clear();
    }
    return passed_;
  }

 private:
  static constexpr size_t HEAD_BYTES = 64;  // more than the longest name of a command

  const Rename& rename_;
  std::string process_;
  Splitter requests_{Speaker::CLIENT}, replies_{Speaker::SERVER};
  std::string head_;  // of the open request
  std::string held_, passed_;
  std::deque<uint64_t> naming_;  // the numbers of requests whose replies may name servers
  uint64_t asked_ = 0, answered_ = 0;
  bool open_ = false, holds_ = false, names_ = false, lost_ = false;
  bool subscribed_ = false;  // Sentinels tell of a new primary in messages

  // Whether the held reply may name servers: not every error does, and of messages only those on
  // the channels of Sentinels, such as +switch-master.
  bool may_name() const {
    if (names_) return true;
    if (held_[0] == '-')
      return held_.starts_with("-MOVED ") || held_.starts_with("-ASK ") ||
             held_.starts_with("-REDIRECT ");
    return held_.find("\r\n+") != std::string::npos || held_.find("\r\n-") != std::string::npos;
  }

  void begin(char first) {
    bool pushed = first == '>';
    if (!pushed) answered_++;
    while (!naming_.empty() && naming_.front() < answered_) naming_.pop_front();
    names_ = !pushed && !naming_.empty() && naming_.front() == answered_;
    holds_ = names_ || subscribed_ || first == '-';
  }
};

}  // namespace harness
