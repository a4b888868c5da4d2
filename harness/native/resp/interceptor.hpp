// Applies `command` faults to one connection of an application. Each outcome is one that a real
// server or network can produce:
//
//   delay         The request is late, and so are the requests behind it.
//   error         The command is not executed, and an error takes the place of its reply.
//   drop-request  The connection breaks before the command. Earlier commands get their replies.
//   drop-reply    The connection breaks after the command was sent. Replies in flight are lost too.
//
// TCP cannot lose one message and deliver the next, which is why a drop ends the connection.
//
// Counting replies would not find a command's position in the reply stream, because of Pub/Sub,
// CLIENT REPLY and commands that were sent before the fault began. So the interceptor sends a
// marker: an unknown command, whose name the server repeats in an error at exactly that position.
// Inside MULTI, the marker also makes the server abort the transaction, as a real rejection does.
//
//   from the client   to the server      from the server                    to the client
//   GET a             GET a              $1 x                               $1 x
//   SET b 1           harness-fault-1-   -ERR unknown command 'harness-...  -LOADING ...
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "resp/command_rule.hpp"
#include "resp/commands.hpp"
#include "resp/splitter.hpp"

namespace harness {

// The connection on which a `CommandInterceptor` acts.
class InterceptedConnection {
 public:
  virtual void forward_requests(std::string_view bytes) = 0;
  // Holds the requests that are forwarded from now on, for the rule's delay.
  virtual void delay_requests(const CommandRule& rule) = 0;
  // Takes bytes of replies. With `lost`, the application must not receive them.
  virtual void forward_replies(std::string_view bytes, bool lost) = 0;
  // Notes that a fault acts. For ERROR, the next reply is the injected one.
  virtual void on_injected(CommandAction action) = 0;
  // Closes the connection to the server, and resets the client's after the rule's delay. With
  // `drained`, the server has replied to everything that was forwarded.
  virtual void sever(const CommandRule& rule, bool drained) = 0;

 protected:
  ~InterceptedConnection() = default;
};

class CommandInterceptor {
 public:
  // `requests` and `replies` are the current positions in the two streams. A message that has
  // already begun is forwarded unchanged.
  CommandInterceptor(InterceptedConnection& connection, CommandRules& rules, std::string node,
                     MessageSplitter requests = MessageSplitter(Sender::CLIENT),
                     MessageSplitter replies = MessageSplitter(Sender::SERVER))
      : connection_(connection),
        rules_(rules),
        node_(std::move(node)),
        requests_(std::move(requests)),
        replies_(std::move(replies)) {}

  // Returns whether all traffic currently passes unchanged.
  bool is_idle() const { return !inspects_requests() && !inspects_replies(); }

  // Takes bytes that the client sent.
  void on_request(std::string_view chunk) {
    if (dropped_by_) return;
    if (out_of_sync_ || !inspects_requests()) {
      skip(requests_, chunk);
      return connection_.forward_requests(chunk);
    }
    for (size_t at = 0; at < chunk.size() && !dropped_by_;) {
      size_t from = at;
      bool holds = !request_.empty() || requests_.is_between_messages();
      auto found = requests_.scan(chunk, at);
      out_of_sync_ = found == MessageSplitter::Result::NOT_RESP;
      if (out_of_sync_) at = chunk.size();
      (holds ? request_ : output_).append(chunk.substr(from, at - from));
      if (!holds || found == MessageSplitter::Result::INCOMPLETE) continue;
      std::string request = std::exchange(request_, {});
      if (out_of_sync_)
        output_ += request;
      else
        handle_request(request);
    }
    flush_requests();
  }

  // Takes bytes that the server sent.
  void on_reply(std::string_view chunk) {
    if (!inspects_replies()) {
      skip(replies_, chunk);
      return connection_.forward_replies(chunk, false);
    }
    for (size_t at = 0; at < chunk.size() && !severed_;) {
      size_t from = at;
      bool holds = !reply_.empty() || (replies_.is_between_messages() &&
                                       (chunk[at] == '-' || (awaits_discard_ && chunk[at] == '+')));
      auto found = replies_.scan(chunk, at);
      if (found == MessageSplitter::Result::NOT_RESP) {
        out_of_sync_ = true;
        at = chunk.size();
      }
      (holds ? reply_ : output_).append(chunk.substr(from, at - from));
      if (holds && found != MessageSplitter::Result::INCOMPLETE)
        handle_reply(std::exchange(reply_, {}));
    }
    flush_replies();
  }

  // Ends a drop that still waits for the server, for example for the reply to a blocking command.
  void on_rule_removed(uint64_t id) {
    if (dropped_by_ && dropped_by_->id == id) sever(false);
  }

 private:
  // A marker whose reply has not arrived.
  struct Marker {
    std::string name;
    std::string error;      // the reply for the client; empty if the marker ends the connection
    bool precedes_discard;  // the next reply belongs to a DISCARD that the client did not send
  };
  // The reply of servers that do not repeat the command's name.
  static constexpr std::string_view ANONYMOUS_REJECTION = "-err unknown command\r\n";

  InterceptedConnection& connection_;
  CommandRules& rules_;  // outlives this object
  std::string node_;
  MessageSplitter requests_, replies_;
  std::string request_, reply_;  // the incomplete messages that are held back
  std::string output_;           // the bytes to forward, of the current call
  std::deque<Marker> markers_;
  uint64_t marker_count_ = 0;
  std::optional<CommandRule> dropped_by_;  // the rule that has broken the connection
  std::optional<uint64_t> drop_at_exec_;   // the id of the rule that will drop the reply to EXEC
  bool awaits_discard_ = false, severed_ = false;
  bool out_of_sync_ = false;  // the traffic is not RESP, so no further command is intercepted

  bool inspects_requests() const { return !rules_.active.empty() || !request_.empty(); }
  bool inspects_replies() const {
    return !markers_.empty() || !reply_.empty() || awaits_discard_ || dropped_by_;
  }

  // Keeps track of the message boundaries in bytes that pass unchanged.
  void skip(MessageSplitter& splitter, std::string_view chunk) {
    for (size_t at = 0; at < chunk.size() && !out_of_sync_;)
      out_of_sync_ = splitter.scan(chunk, at) == MessageSplitter::Result::NOT_RESP;
  }

  void flush_requests() {
    if (!output_.empty()) connection_.forward_requests(std::exchange(output_, {}));
  }

  void flush_replies() {
    bool lost = dropped_by_ && dropped_by_->action == CommandAction::DROP_REPLY;
    if (!output_.empty()) connection_.forward_replies(std::exchange(output_, {}), lost);
  }

  void handle_request(const std::string& request) {
    std::vector<std::string> args = split_args(request);
    if (args.empty()) {
      output_ += request;
      return;
    }
    const std::string& name = args[0] = to_lower(args[0]);
    bool queued = requests_.is_in_transaction();
    const CommandRule* rule = nullptr;
    if (drop_at_exec_ && name == "exec") rule = rules_.count_deferred(*drop_at_exec_);
    if (!queued) drop_at_exec_.reset();
    if (rule == nullptr) rule = rules_.select(node_, args, queued);
    if (rule == nullptr) {
      output_ += request;
    } else if (rule->action == CommandAction::DROP_REPLY && queued) {
      drop_at_exec_ = rule->id;  // a queued command is executed only by EXEC
      output_ += request;
    } else {
      apply(*rule, name, request);
    }
  }

  void apply(const CommandRule& rule, const std::string& name, const std::string& request) {
    if (rule.action == CommandAction::ERROR) {
      if (name != "exec") return send_marker("-" + rule.error + "\r\n");
      // A server that rejects EXEC also discards the transaction.
      send_marker("-EXECABORT Transaction discarded because of: " + rule.error + "\r\n", true);
      return send_command("DISCARD");
    }
    connection_.on_injected(rule.action);
    if (rule.action == CommandAction::DELAY) {
      flush_requests();
      connection_.delay_requests(rule);
      output_ += request;
      return;
    }
    if (rule.action == CommandAction::DROP_REPLY) output_ += request;
    send_marker("");
    dropped_by_ = rule;
  }

  void send_marker(std::string error, bool precedes_discard = false) {
    std::string name = "harness-fault-" + std::to_string(++marker_count_) + "-";
    send_command(name);
    markers_.push_back({std::move(name), std::move(error), precedes_discard});
  }

  void send_command(std::string_view name) {
    output_ += "*1\r\n";
    append_bulk_string(output_, name);
  }

  // Handles a complete error, or the reply to the interceptor's own DISCARD.
  void handle_reply(const std::string& reply) {
    if (std::exchange(awaits_discard_, false)) return;
    std::string text = to_lower(reply);
    auto found = std::find_if(markers_.begin(), markers_.end(), [&](const Marker& each) {
      return text == ANONYMOUS_REJECTION || text.find(each.name) != std::string::npos;
    });
    if (found == markers_.end()) {
      output_ += reply;
      return;
    }
    Marker marker = std::move(*found);
    // CLIENT REPLY has suppressed the replies to any earlier markers.
    markers_.erase(markers_.begin(), found + 1);
    flush_replies();
    if (marker.error.empty()) return sever(text != ANONYMOUS_REJECTION);
    awaits_discard_ = marker.precedes_discard;
    connection_.on_injected(CommandAction::ERROR);
    output_ = marker.error;
  }

  void sever(bool drained) {
    if (!std::exchange(severed_, true)) connection_.sever(*dropped_by_, drained);
  }
};

}  // namespace harness
