// Matches the replies on a connection with its requests, for the proxy.
//
// A server replies once to each request, in order, with these exceptions: Pub/Sub messages, MONITOR
// lines and invalidations are pushed; a subscription is confirmed once for each channel; CLIENT
// REPLY suppresses replies; and the reply to EXEC contains the replies to the queued commands. A
// server may refuse any command, so the state is updated from replies, not requests.
//
// `reply_matching.py` applies this rule to recordings. `test_protocol_transcripts.py` tests both.
#pragma once

#include <algorithm>
#include <deque>
#include <functional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "resp/commands.hpp"

namespace harness {

// What a message from the server is to the proxy.
enum class ReplyRole {
  ORDINARY,
  ADDRESSES,    // it may contain the addresses of servers
  MARKER,       // the error for an unknown command that the proxy sent
  PROBE,        // the reply to a position probe
  HIDDEN,       // the reply to another command that the proxy sent
  PUSH,         // it belongs to no request
  TRANSACTION,  // the reply to EXEC, whose elements the caller must pass to `match` next
};

class ReplyMatcher {
 public:
  struct Match {
    ReplyRole role = ReplyRole::ORDINARY;
    size_t marker = 0;  // the number of a MARKER, or the kind of a PROBE
  };

  static bool may_change_state(std::string_view name) {
    return is_one_of(name, "client", "discard", "exec", "hello", "monitor", "multi", "reset") ||
           name.ends_with("subscribe");
  }

  // Notes a request that the server will receive. `match` returns `result` for its reply.
  void expect(std::string_view name, std::string_view request, Match result) {
    if (may_change_state(name))
      pending_.push_back(parse_state_change(name, split_args(request), result));
    else if (result.role == ReplyRole::ORDINARY && !pending_.empty() &&
             pending_.back().is_ordinary())
      pending_.back().count++;
    else
      pending_.push_back({result});
  }

  // Takes the server's next complete message, without its attributes.
  Match match(std::string_view reply) {
    bool has_modes = replies_off_ || skips_next_ || monitors_ || in_multi_ || after_sunsubscribe_ ||
                     is_subscribed();
    // This is a fast path for pipelines of ordinary commands.
    if (!has_modes && reply[0] != '>' && !pending_.empty() && pending_.front().count > 1) {
      pending_.front().count--;
      return {};
    }
    std::string_view kind = first_string(reply);
    bool confirms = kind.ends_with("subscribe") && reply.substr(1).starts_with("3\r");
    bool pushed = is_push(reply, kind, confirms);
    if (pushed && !confirms) return {ReplyRole::PUSH};
    // CLIENT REPLY does not suppress confirmations.
    auto is_requested = [&] { return confirms && !in_multi_ && pending_.front().change == kind; };
    while (!pending_.empty() && !is_requested() && is_suppressed(pending_.front().change, reply))
      complete({});
    bool requested = !pending_.empty() && is_requested();
    if (requested || pushed) {
      on_confirmation(kind, reply, requested);
      return {ReplyRole::PUSH};
    }
    return !pending_.empty() && is_possible_reply(reply) ? complete(reply) : Match{};
  }

  bool expects_only_ordinary_replies() const {
    return pending_.empty() || (pending_.size() == 1 && pending_.front().is_ordinary());
  }
  bool has_pending_requests() const { return !pending_.empty(); }
  bool is_in_multi() const { return in_multi_; }
  bool is_subscribed() const { return channels_ + patterns_ + shard_channels_ > 0; }

 private:
  struct Request {
    Match result;
    std::string change = {};  // its effect on the state, such as "multi" or "reply off", if any
    size_t channels = 0;      // the confirmations still to come; 0 unsubscribes from all channels
    size_t count = 1;         // consecutive ordinary requests share an entry

    bool is_ordinary() const { return result.role == ReplyRole::ORDINARY && change.empty(); }
  };

  std::deque<Request> pending_, queued_;
  size_t channels_ = 0, patterns_ = 0, shard_channels_ = 0;
  bool replies_off_ = false, skips_next_ = false, monitors_ = false;
  bool resp3_ = false, in_multi_ = false;
  // When a slot moves, the server pushes `sunsubscribe`, which looks like the reply to a pending
  // SUNSUBSCRIBE. The real reply then follows: a second confirmation, or MOVED.
  bool after_sunsubscribe_ = false;

  static Request parse_state_change(std::string_view name, const std::vector<std::string>& args,
                                    Match result) {
    if (name == "hello" && args.size() > 1) return {result, "hello " + args[1]};
    if (name == "client" && args.size() == 3 && to_lower(args[1]) == "reply")
      return {result, "reply " + to_lower(args[2])};
    bool has_valid_arity =
        name.ends_with("unsubscribe") || name.ends_with("subscribe") == (args.size() > 1);
    bool has_effect = has_valid_arity || name == "exec";
    return {result, std::string(has_effect ? name : ""), args.size() - 1};
  }

  // Returns the first element of an array or push if it is a bulk string, such as "message".
  static std::string_view first_string(std::string_view reply) {
    if (reply[0] != '*' && reply[0] != '>') return {};
    size_t at = args_offset(reply);
    return reply.substr(at).starts_with('$') ? take_bulk_string(reply, at) : "";
  }

  bool in_subscriber_mode() const { return !resp3_ && is_subscribed(); }

  bool is_push(std::string_view reply, std::string_view kind, bool confirms) const {
    if (reply[0] == '>' || (after_sunsubscribe_ && kind == "sunsubscribe")) return true;
    if (monitors_ && reply[0] == '+') return reply[1] >= '0' && reply[1] <= '9';
    return in_subscriber_mode() && (confirms || kind.ends_with("message"));
  }

  // Returns whether the oldest request gets no reply, given that `reply` is the next one.
  bool is_suppressed(std::string_view change, std::string_view reply) const {
    bool sets_mode = !in_multi_ && !in_subscriber_mode();
    if (sets_mode && change == "reply on") return false;
    if (change == "reset") return skips_next_;
    if (replies_off_ || skips_next_ || (monitors_ && change == "monitor")) return true;
    if (sets_mode && change == "reply off") return !is_error(reply);
    return sets_mode && change == "reply skip" && !refuses_skip(reply);
  }

  // Returns whether a reply refuses CLIENT REPLY SKIP. Other errors belong to a later command.
  static bool refuses_skip(std::string_view reply) {
    if (!is_error(reply) || reply.starts_with("-ERR Can't execute")) return false;
    std::string text = to_lower(reply);
    std::replace(text.begin(), text.end(), '`', '\'');
    for (const char* sign : {"-noauth ", "'client|reply'", "'client'", "'reply'"})
      if (text.find(sign) != std::string::npos) return true;
    return false;
  }

  // Keeps a surplus reply from being mistaken for one that the proxy changes.
  bool is_possible_reply(std::string_view reply) const {
    ReplyRole role = pending_.front().result.role;
    if (after_sunsubscribe_ && role != ReplyRole::ORDINARY && reply.starts_with("-MOVED "))
      return false;
    // A server sends these errors when it refuses a connection, before it reads any request.
    if (role == ReplyRole::PROBE)
      return !reply.starts_with("-ERR max number of clients") && !reply.starts_with("-DENIED ");
    return role != ReplyRole::MARKER || is_error(reply) || reply == "+QUEUED\r\n";
  }

  // A confirmation ends with the number of shard channels, or of channels and patterns together.
  void on_confirmation(std::string_view kind, std::string_view reply, bool requested) {
    size_t total = parse_count(reply.substr(reply.rfind(':') + 1)), remaining = 0;
    if (is_one_of(kind, "ssubscribe", "sunsubscribe"))
      remaining = shard_channels_ = total;
    else if (kind.starts_with('p'))
      remaining = patterns_ = total - std::min(total, channels_);
    else
      remaining = channels_ = total - std::min(total, patterns_);
    resp3_ = reply[0] == '>';
    if (!requested) return;
    size_t& unconfirmed = pending_.front().channels;
    if (unconfirmed > 0 ? --unconfirmed == 0 : remaining == 0) complete(reply);
    after_sunsubscribe_ = kind == "sunsubscribe";
  }

  // Completes the oldest request. A suppressed reply is empty, and counts as a success unless the
  // subscriber mode forbids the command.
  Match complete(std::string_view reply) {
    skips_next_ = after_sunsubscribe_ = false;
    Request request;
    if (--pending_.front().count == 0) {
      request = std::move(pending_.front());
      request.count = 1;
      pending_.pop_front();
    }
    std::string_view change = request.change;
    if (change == "exec") return end_transaction(reply);
    if (in_multi_ && !is_one_of(change, "discard", "multi", "reset") &&
        is_one_of(reply, "", "+QUEUED\r\n")) {
      bool is_probe = request.result.role == ReplyRole::PROBE;
      queued_.push_back(std::move(request));
      return {is_probe ? ReplyRole::HIDDEN : ReplyRole::ORDINARY};
    }
    bool refused = reply.empty() ? in_subscriber_mode() && change != "reset" : is_error(reply);
    if (!change.empty() && !refused) apply(change);
    return request.result;
  }

  // Makes the queued requests pending again if they were executed and are not all ordinary.
  Match end_transaction(std::string_view reply) {
    bool executed = reply.empty() || (reply[0] == '*' && reply[1] != '-');
    bool unpacks = executed &&
                   !std::all_of(queued_.begin(), queued_.end(), std::mem_fn(&Request::is_ordinary));
    for (; !queued_.empty(); queued_.pop_back())
      if (unpacks) pending_.push_front(std::move(queued_.back()));
    in_multi_ = false;
    return {unpacks ? ReplyRole::TRANSACTION : ReplyRole::ORDINARY};
  }

  void apply(std::string_view change) {
    if (change == "multi") in_multi_ = true;
    if (change == "monitor") monitors_ = true;
    if (change == "reply skip") skips_next_ = !replies_off_;
    if (is_one_of(change, "reply on", "reply off")) replies_off_ = change == "reply off";
    if (is_one_of(change, "hello 2", "hello 3")) resp3_ = change == "hello 3";
    if (is_one_of(change, "discard", "reset")) {
      in_multi_ = false;
      queued_.clear();
    }
    if (change == "reset") {
      replies_off_ = monitors_ = resp3_ = false;
      channels_ = patterns_ = shard_channels_ = 0;
    }
  }
};

}  // namespace harness
