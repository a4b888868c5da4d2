// Decides where the proxy inserts position probes among the requests of a recorded connection.
//
// A probe is an INFO command, whose reply is recorded and hidden from the application. The
// replication offsets in the probes before and after a write bound the write's position in the
// server's history. The first probe is a plain INFO, which also identifies the server's process.
//
//   from the client   GET a       SET a 1  GET b  SET b 2       EVAL ...       WAIT 1 0
//   to the server   P GET a     P SET a 1  GET b  SET b 2     P EVAL ...     P WAIT 1 0
//
// Ordinary commands of one chunk share an interval. Any other write has its own, because it may
// block, or may leave the data unchanged in ways that its reply does not show. A probe always
// adjoins a command of the application, because on Redis 7.0 every command advances the offset that
// a later WAIT waits for.
//
// For the same reason, no probe may separate a blocking write from its WAIT: it would hide a server
// whose WAIT ignores the write of a client that was blocked. The probe after such a write therefore
// waits for the connection's next command, if that is expected to be WAIT.
//
//   to the server   P BLPOP q 0       WAIT 1 0 P
//
// A late probe bounds the write less tightly. So WAIT is expected only on a connection that has
// sent it after a blocking write, or, if the application uses WAIT at all, until the connection has
// followed a successful blocking write with another command.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "resp/command_table.hpp"
#include "resp/commands.hpp"

namespace harness {

enum class Probe { NONE, FULL, REPLICATION };

class Prober {
 public:
  // `expects_wait` is shared by all connections of the application, and must outlive this object.
  explicit Prober(bool& expects_wait) : expects_wait_(expects_wait) {}

  // Notes a request that the server will receive, and returns the probe that must precede it.
  Probe before(std::string_view name, std::string_view request, const CommandFacts& facts) {
    bool writes = is_one_of(facts.category, "@write");
    if (confirms_blocking_write(name)) return Probe::NONE;
    Binding binding = binding_of(name, request);
    // A write may follow these commands, and no probe can be sent in between.
    bool is_prefix = name == "multi" || binding != Binding::NONE;
    bool uses_data = writes || is_one_of(facts.category, "@read") || name == "watch";
    bool joins = interval_ == Interval::SHARED && facts.is_ordinary;
    bool is_needed = interval_ != Interval::NONE || writes || is_prefix ||
                     (uses_data && identity_ == Identity::MISSING);
    Probe probe = is_needed && !joins ? take_probe() : Probe::NONE;

    if (name == "exec" || (writes && !joins))
      interval_ =
          facts.is_ordinary && probe != Probe::NONE ? Interval::SHARED : Interval::EXCLUSIVE;
    if (in_multi_ && is_one_of(name, "discard", "reset")) interval_ = Interval::NONE;
    if (is_one_of(name, "multi", "exec", "discard", "reset")) in_multi_ = name == "multi";
    if (binding_ != Binding::NEXT_NON_CLIENT_COMMAND || name != "client") binding_ = binding;
    return probe;
  }

  // Returns the probe that must follow the requests so far, before they are sent to the server.
  Probe before_flush() {
    bool awaits_wait = after_blocking_write_ && expects_wait_ && habit_ != Habit::DOES_NOT_WAIT;
    return interval_ == Interval::NONE || awaits_wait ? Probe::NONE : take_probe();
  }

  // Notes the reply to a command of the application.
  void on_result(std::string_view reply) {
    if (after_blocking_write_)
      was_served_ = !is_error(reply) && !is_one_of(reply, "*-1\r\n", "$-1\r\n", "_\r\n");
  }

  // Corrects the state that was predicted from requests, once no reply is pending. The server may
  // have refused MULTI or DISCARD, and CLIENT REPLY may have suppressed the reply to a full probe.
  void on_idle(bool in_multi) {
    in_multi_ = in_multi;
    if (identity_ == Identity::REQUESTED) identity_ = Identity::MISSING;
  }

  void on_reply(Probe probe, std::string_view reply) {
    if (reply.starts_with("-NOPERM") || reply.starts_with("-ERR unknown command")) denied_ = true;
    // If a later probe gets the first reply, CLIENT REPLY has suppressed the reply to the full one.
    if (identity_ != Identity::KNOWN)
      identity_ = probe == Probe::FULL && !is_error(reply) ? Identity::KNOWN : Identity::MISSING;
  }

 private:
  // The writes since the last probe: none, a run that ordinary commands may join, or any other.
  enum class Interval { NONE, SHARED, EXCLUSIVE };
  // Whether the server has replied to a full probe.
  enum class Identity { MISSING, REQUESTED, KNOWN };
  // The later command that a request applies to. A probe must not take that command's place.
  enum class Binding { NONE, NEXT_COMMAND, NEXT_NON_CLIENT_COMMAND };
  // What the connection sends after a blocking write.
  enum class Habit { UNKNOWN, WAITS, DOES_NOT_WAIT };

  bool& expects_wait_;
  Habit habit_ = Habit::UNKNOWN;
  // Whether the latest request is a blocking write, and whether it has returned an element.
  bool after_blocking_write_ = false, was_served_ = false;
  Interval interval_ = Interval::NONE;
  Identity identity_ = Identity::MISSING;
  Binding binding_ = Binding::NONE;
  bool in_multi_ = false, denied_ = false;

  // Notes a request, and returns whether it is a WAIT that directly follows a blocking write.
  bool confirms_blocking_write(std::string_view name) {
    bool waits = is_one_of(name, "wait", "waitaof"), confirms = waits && after_blocking_write_;
    if (waits) expects_wait_ = true;
    if (confirms) habit_ = Habit::WAITS;
    if (was_served_ && habit_ == Habit::UNKNOWN) habit_ = Habit::DOES_NOT_WAIT;
    was_served_ = false;
    after_blocking_write_ = !in_multi_ && binding_ == Binding::NONE &&
                            is_one_of(name, "blpop", "brpop", "brpoplpush", "blmove", "blmpop",
                                      "bzpopmin", "bzpopmax", "bzmpop", "xreadgroup");
    return confirms;
  }

  static Binding binding_of(std::string_view name, std::string_view request) {
    if (name == "asking") return Binding::NEXT_COMMAND;
    if (name != "client") return Binding::NONE;
    std::vector<std::string> args = split_args(request);
    if (args.size() != 3) return Binding::NONE;
    if (to_lower(args[1]) == "caching") return Binding::NEXT_NON_CLIENT_COMMAND;
    bool skips = to_lower(args[1]) == "reply" && to_lower(args[2]) == "skip";
    return skips ? Binding::NEXT_COMMAND : Binding::NONE;
  }

  // Returns the next probe and closes the interval, unless no probe may be sent at this point.
  Probe take_probe() {
    if (denied_ || in_multi_ || binding_ != Binding::NONE) return Probe::NONE;
    interval_ = Interval::NONE;
    if (identity_ != Identity::MISSING) return Probe::REPLICATION;
    identity_ = Identity::REQUESTED;
    return Probe::FULL;
  }
};

}  // namespace harness
