// Splits the traffic of an application's connection into messages, in order to record them, to
// rewrite the addresses of servers, to apply `command` faults, and to insert position probes.
//
// Addresses are rewritten only in redirections, Sentinel events, and the replies to CLUSTER, ROLE,
// INFO and SENTINEL. Searching every reply would corrupt values that applications have stored.
//
// Each outcome of a fault is one that a real server or network can produce:
//
//   delay         The request is late, and so are the requests behind it.
//   error         The command is not executed, and an error takes the place of its reply.
//   drop-request  The connection breaks before the command. Earlier commands get their replies.
//   drop-reply    The connection breaks after the command was sent. Replies in flight are lost too.
//
// TCP cannot lose one message and deliver the next, which is why a drop ends the connection.
//
// The server receives a marker in place of a rejected command, and at the end of a drop. A marker
// is an unknown command, so it has no effect, but has a reply for `ReplyMatcher` to find. Inside
// MULTI, the marker also makes the server abort the transaction, as a real rejection does.
//
//   from the client   to the server      from the server                    to the client
//   GET a             GET a              $1 x                               $1 x
//   SET b 1           harness-fault-1-   -ERR unknown command 'harness-...  -LOADING ...
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "resp/command_rule.hpp"
#include "resp/commands.hpp"
#include "resp/prober.hpp"
#include "resp/recorder.hpp"
#include "resp/reply_matcher.hpp"
#include "resp/splitter.hpp"

namespace harness {

// Returns a reply from `process` with its addresses rewritten.
using AddressRewriteCallback =
    std::function<std::string(const std::string& process, const std::string& reply)>;

// The settings that the interceptors of a proxy share.
struct InterceptorSettings {
  CommandTable commands;
  CommandRules rules;
  AddressRewriteCallback rewrite_addresses;  // may be empty
  std::string probe = {};     // the position probe of new recorded connections, if they get any
  bool expects_wait = false;  // whether the application is known to use WAIT or WAITAOF
  bool runs_scripts = false;  // whether a recorded connection has called a script
};

// The connection on which a `CommandInterceptor` acts.
class InterceptedConnection {
 public:
  virtual void forward_requests(std::string_view bytes) = 0;
  // Holds the requests that are forwarded from now on, for the rule's delay.
  virtual void delay_requests(const CommandRule& rule) = 0;
  // Takes bytes of replies. With `lost`, the application must not receive them.
  virtual void forward_replies(std::string_view bytes, bool lost) = 0;
  // Forwards a whole large message, in order with the other bytes of its sender.
  virtual void forward_shared(Sender sender, const SharedBytes& bytes) {
    sender == Sender::CLIENT ? forward_requests(*bytes) : forward_replies(*bytes, false);
  }
  // Announces a recorded request that MONITOR would slow down, before its last bytes are forwarded.
  virtual void on_large_request() {}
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
  // `recorder` may be null. It and `settings` must outlive this object.
  CommandInterceptor(InterceptedConnection& connection, InterceptorSettings& settings,
                     std::string node, ConnectionRecorder* recorder = nullptr)
      : connection_(connection), settings_(settings), node_(std::move(node)), recorder_(recorder) {
    if (recorder && !settings.probe.empty()) prober_.emplace(settings.expects_wait);
  }

  // Takes bytes that the client sent.
  void on_request(std::string_view chunk) {
    split(requests_, chunk, may_change_requests() || dropped_by_);
    copies_ ? flush_requests() : connection_.forward_requests(chunk);
  }

  // Takes bytes that the server sent.
  void on_reply(std::string_view chunk) {
    if (requests_.is_opaque && matcher_.expects_only_ordinary_replies()) replies_.is_opaque = true;
    split(replies_, chunk,
          settings_.rewrite_addresses || dropped_by_ || !matcher_.expects_only_ordinary_replies());
    copies_ ? flush_replies() : connection_.forward_replies(chunk, false);
  }

  // Ends a drop that still waits for the server, for example for the reply to a blocking command.
  void on_rule_removed(uint64_t id) {
    if (dropped_by_ && dropped_by_->id == id) sever(false);
  }

 private:
  // One direction of the connection.
  struct Stream {
    MessageSplitter splitter;
    std::string part = {};  // the start of an incomplete message
    bool is_held = false;   // whether `part` is held back, so that the message can still be changed
    bool is_opaque = false;  // whether the remaining bytes pass without inspection
  };
  static constexpr size_t MAX_IDLE_BUFFER_BYTES = 1 << 17;
  static constexpr size_t HEAD_BYTES = 256;  // longer than any command name
  static constexpr size_t MIN_SHARED_BYTES = 1 << 19;
  static constexpr size_t MAX_STRING_BYTES = 1 << 29;  // the default limit of Redis
  // MONITOR costs Redis about 60 ms for each MB of a request. It is suspended for requests of these
  // sizes. The second applies once scripts run, because their check profits from MONITOR.
  static constexpr size_t LARGE_REQUEST_BYTES = 1 << 14, LARGE_AMONG_SCRIPTS_BYTES = 1 << 18;

  InterceptedConnection& connection_;
  InterceptorSettings& settings_;
  std::string node_;
  ConnectionRecorder* recorder_;
  ReplyMatcher matcher_;
  std::optional<Prober> prober_;
  Stream requests_{MessageSplitter(Sender::CLIENT)}, replies_{MessageSplitter(Sender::SERVER)};
  bool copies_ = false;  // whether the current call forwards `output_` instead of its input
  std::string output_;   // the bytes to forward, of the current call
  SharedBytes shared_;   // the message that is being handled, if it is large
  // The client's reply for each pending marker; empty if the marker ends the connection.
  std::map<size_t, std::string> markers_;
  size_t marker_count_ = 0;
  std::optional<CommandRule> dropped_by_;  // the rule that has broken the connection
  std::optional<uint64_t> drop_at_exec_;   // the id of the rule that will drop the reply to EXEC
  bool sent_multi_ = false, severed_ = false;

  static void clear(std::string& buffer) {
    buffer.clear();
    if (buffer.capacity() > MAX_IDLE_BUFFER_BYTES) buffer.shrink_to_fit();
  }

  // Handles each message that ends in `chunk`. An incomplete message waits only if it may change.
  void split(Stream& stream, std::string_view chunk, bool may_change) {
    copies_ = may_change || (stream.is_held && !stream.part.empty());
    if (recorder_) recorder_->on_received();
    while (!chunk.empty() && !stream.is_opaque) {
      size_t size = 0;
      auto found = stream.splitter.scan(chunk, size);
      if (found == MessageSplitter::Result::NOT_RESP) {
        stream.is_opaque = true;
        stop_inspecting("the traffic is not RESP, or is encrypted");
        break;
      }
      add_bytes(stream, chunk.substr(0, size), found == MessageSplitter::Result::COMPLETE);
      chunk.remove_prefix(size);
    }
    if (!stream.is_opaque || !copies_) return;
    if (&stream == &requests_) close_interval();
    if (stream.is_held) output_ += std::exchange(stream.part, {});
    output_ += chunk;
  }

  void add_bytes(Stream& stream, std::string_view bytes, bool ends_message) {
    bool is_request = &stream == &requests_;
    if (stream.part.empty())
      stream.is_held =
          copies_ &&
          (ends_message || (is_request ? may_change_requests() : may_change_reply(bytes[0])));
    if (copies_ && !stream.is_held) output_ += bytes;
    if (!stream.part.empty() || !ends_message) {
      std::string_view head =
          bytes.substr(0, HEAD_BYTES - std::min(HEAD_BYTES, stream.part.size()));
      stream.part += head;
      if (needs_whole_message(stream)) append_to_part(stream, bytes.substr(head.size()));
      bytes = stream.part;
    }
    if (!ends_message) return;
    if (stream.part.size() >= MIN_SHARED_BYTES) {
      shared_ = std::make_shared<const std::string>(std::move(stream.part));
      bytes = *shared_;
    }
    is_request ? handle_request(bytes) : handle_reply(bytes);
    shared_.reset();
    clear(stream.part);
  }

  // Reserves the rest of a large string at once, because each reallocation would copy the message.
  static void append_to_part(Stream& stream, std::string_view bytes) {
    size_t size = stream.part.size() + bytes.size();
    size_t missing = std::min<uint64_t>(stream.splitter.string_bytes_left(), MAX_STRING_BYTES);
    if (size >= MIN_SHARED_BYTES && size + missing > stream.part.capacity())
      stream.part.reserve(std::max(size + missing + MAX_IDLE_BUFFER_BYTES, 2 * size));
    stream.part += bytes;
  }

  // Forwards the output so far, and then `shared_`.
  void forward_shared(Sender sender) {
    if (!output_.empty() && sender == Sender::CLIENT) connection_.forward_requests(output_);
    if (!output_.empty() && sender == Sender::SERVER) connection_.forward_replies(output_, false);
    clear(output_);
    connection_.forward_shared(sender, shared_);
  }

  // The head of most messages is enough to match them, which saves copying large values.
  bool needs_whole_message(const Stream& stream) const {
    if (recorder_ || stream.is_held) return true;
    if (&stream == &replies_) return stream.part[0] == '|' || matcher_.is_subscribed();
    return stream.part[0] != '*' ||
           ReplyMatcher::may_change_state(command_name(stream.part).value_or(""));
  }

  bool has_rules() const { return !settings_.rules.active.empty(); }

  bool may_change_requests() const { return has_rules() || prober_; }

  bool may_change_reply(char type) const {
    if (!matcher_.expects_only_ordinary_replies()) return true;
    return settings_.rewrite_addresses && (type == '-' || type == '|' || matcher_.is_subscribed());
  }

  void stop_inspecting(std::string_view why) {
    requests_.is_opaque = true;
    if (recorder_) recorder_->stop_recording(why);
  }

  void flush_requests() {
    close_interval();
    if (!output_.empty() && !dropped_by_) connection_.forward_requests(output_);
    clear(output_);
  }

  void flush_replies() {
    bool lost = dropped_by_ && dropped_by_->action == CommandAction::DROP_REPLY;
    if (!output_.empty() && !severed_) connection_.forward_replies(output_, lost);
    clear(output_);
  }

  void handle_request(std::string_view request) {
    std::optional<std::string> name = command_name(request);
    if (!name) {  // an empty request gets no reply
      if (requests_.is_held) output_ += request;
      return;
    }
    // The table is only consulted if needed, to keep unrecorded connections fast.
    const CommandFacts& facts = recorder_ || (requests_.is_held && has_rules())
                                    ? settings_.commands.find(*name, request)
                                    : settings_.commands.unknown;
    if (recorder_) record_request(*name, request, facts);
    if (is_one_of(*name, "sync", "psync")) stop_inspecting("it follows the server as a replica");
    if (dropped_by_) return;
    if (is_one_of(*name, "multi", "exec", "discard", "reset")) sent_multi_ = *name == "multi";
    const CommandRule* rule = nullptr;
    if (requests_.is_held && has_rules()) rule = select_rule(*name, request, facts);
    if (!sent_multi_) drop_at_exec_.reset();
    rule ? apply(*rule, *name, request, facts) : forward(*name, request, facts);
  }

  void record_request(const std::string& name, std::string_view request,
                      const CommandFacts& facts) {
    recorder_->add_request(name, request, is_one_of(facts.category, "@write"), shared_);
    if (name.starts_with("eval") || name.starts_with("fcall") ||
        is_one_of(name, "script", "function"))
      settings_.runs_scripts = true;
    if (request.size() >=
        (settings_.runs_scripts ? LARGE_AMONG_SCRIPTS_BYTES : LARGE_REQUEST_BYTES))
      connection_.on_large_request();
  }

  // Returns the rule that acts on a request now, or nullptr.
  const CommandRule* select_rule(const std::string& name, std::string_view request,
                                 const CommandFacts& facts) {
    if (drop_at_exec_ && name == "exec")
      if (const CommandRule* rule = settings_.rules.count_deferred(*drop_at_exec_)) return rule;
    std::vector<std::string> args = split_args(request);
    args[0] = name;
    const CommandRule* rule = settings_.rules.select(node_, args, facts, sent_multi_);
    if (!rule || rule->action != CommandAction::DROP_REPLY || !sent_multi_) return rule;
    drop_at_exec_ = rule->id;  // a queued command is executed only by EXEC
    return nullptr;
  }

  void forward(std::string_view name, std::string_view request, const CommandFacts& facts) {
    probe_before(name, request, facts);
    bool rewrites =
        settings_.rewrite_addresses && is_one_of(name, "cluster", "role", "info", "sentinel");
    matcher_.expect(name, request, {rewrites ? ReplyRole::ADDRESSES : ReplyRole::ORDINARY});
    if (!requests_.is_held) return;
    if (shared_) return forward_shared(Sender::CLIENT);
    output_ += request;
  }

  void apply(const CommandRule& rule, const std::string& name, std::string_view request,
             const CommandFacts& facts) {
    if (rule.action == CommandAction::ERROR) {
      if (name != "exec") return send_marker("-" + rule.error + "\r\n");
      // A server that rejects EXEC also discards the transaction.
      send_marker("-EXECABORT Transaction discarded because of: " + rule.error + "\r\n");
      return send_command("DISCARD", {ReplyRole::HIDDEN});
    }
    connection_.on_injected(rule.action);
    if (rule.action == CommandAction::DELAY) {
      flush_requests();
      connection_.delay_requests(rule);
      return forward(name, request, facts);
    }
    if (rule.action == CommandAction::DROP_REPLY) forward(name, request, facts);
    send_marker("");
    flush_requests();
    dropped_by_ = rule;
  }

  static std::string marker_name(size_t number) {
    return "harness-fault-" + std::to_string(number) + "-";
  }

  void send_marker(std::string error) {
    markers_[++marker_count_] = std::move(error);
    send_command(marker_name(marker_count_), {ReplyRole::MARKER, marker_count_});
  }

  void send_command(std::string_view name, ReplyMatcher::Match result) {
    probe_before(to_lower(name), name, {"@connection", {}});
    matcher_.expect(to_lower(name), name, result);
    output_ += "*1\r\n";
    append_bulk_string(output_, name);
  }

  void probe_before(std::string_view name, std::string_view request, const CommandFacts& facts) {
    if (!prober_) return;
    if (!matcher_.has_pending_requests()) prober_->on_idle(matcher_.is_in_multi());
    send_probe(prober_->before(name, request, facts));
  }

  void close_interval() {
    if (prober_) send_probe(prober_->before_flush());
  }

  void send_probe(Probe probe) {
    if (probe == Probe::NONE) return;
    matcher_.expect("info", {}, {ReplyRole::PROBE, static_cast<size_t>(probe)});
    output_ += probe == Probe::FULL ? std::string_view("*1\r\n$4\r\nINFO\r\n")
                                    : std::string_view(settings_.probe);
  }

  void handle_reply(std::string_view reply) {
    if (severed_) return;
    auto [role, marker] = matcher_.match(without_attributes(reply));
    if (role == ReplyRole::PROBE) {
      prober_->on_reply(static_cast<Probe>(marker), without_attributes(reply));
      return recorder_->add_position(reply);
    }
    if (prober_ && role == ReplyRole::ORDINARY) prober_->on_result(without_attributes(reply));
    if (replies_.is_held && shared_ && role == ReplyRole::ORDINARY && !dropped_by_) {
      if (recorder_) recorder_->add_reply(reply, shared_);
      return forward_shared(Sender::SERVER);
    }
    if (replies_.is_held) {
      size_t from = output_.size();
      if (role == ReplyRole::MARKER)
        replace_marker(marker, reply);
      else if (role != ReplyRole::HIDDEN)
        append_rewritten(reply, role);
      if (output_.size() <= from) return;
      reply = std::string_view(output_).substr(from);
    }
    if (recorder_) recorder_->add_reply(reply, shared_);
  }

  void replace_marker(size_t number, std::string_view reply) {
    std::string error = std::move(markers_[number]);
    // CLIENT REPLY has suppressed the replies to any earlier markers.
    markers_.erase(markers_.begin(), markers_.upper_bound(number));
    if (error.empty()) {
      flush_replies();
      // Verdicts rest on `drained`, so it requires a reply that repeats the marker's name.
      return sever(to_lower(reply).find(marker_name(number)) != std::string::npos);
    }
    connection_.on_injected(CommandAction::ERROR);
    output_ += error;
  }

  void append_rewritten(std::string_view reply, ReplyRole role) {
    std::string_view value = without_attributes(reply);
    size_t attributes = reply.size() - value.size();
    if (role == ReplyRole::TRANSACTION) {
      output_ += reply.substr(0, attributes);
      append_transaction(value);
    } else if (settings_.rewrite_addresses && may_contain_addresses(value, role)) {
      output_ += reply.substr(0, attributes);
      output_ += settings_.rewrite_addresses(node_, std::string(value));
    } else {
      output_ += reply;
    }
  }

  // Appends the reply to EXEC, without the replies to probes that were queued after a refused
  // DISCARD. They are not recorded either, because the offset advances only after the transaction.
  void append_transaction(std::string_view reply) {
    size_t header_at = output_.size(), count = 0;
    for (std::string_view each : split_elements(reply)) {
      ReplyRole role = matcher_.match(without_attributes(each)).role;
      if (role == ReplyRole::PROBE) continue;
      append_rewritten(each, role);
      count++;
    }
    output_.insert(header_at, reply[0] + std::to_string(count) + "\r\n");
  }

  // Sentinels announce addresses on channels that begin with a sign, such as +switch-master.
  bool may_contain_addresses(std::string_view reply, ReplyRole role) const {
    if (role == ReplyRole::PUSH)
      return matcher_.is_subscribed() &&
             (reply.find("\r\n+") != reply.npos || reply.find("\r\n-") != reply.npos);
    return role == ReplyRole::ADDRESSES || reply.starts_with("-MOVED ") ||
           reply.starts_with("-ASK ") || reply.starts_with("-REDIRECT ");
  }

  void sever(bool drained) {
    if (!std::exchange(severed_, true)) connection_.sever(*dropped_by_, drained);
  }
};

}  // namespace harness
