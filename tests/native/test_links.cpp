// Unit tests of the fault proxy, the RESP splitter, the address rewriter and the recorder, without
// Python. Run by test_core.py, with sanitizers.
#include <doctest/doctest.h>

#include <array>
#include <chrono>
#include <cstdio>
#include <fstream>
#include <iterator>
#include <random>
#include <thread>

#include "proxy/traffic.hpp"

using namespace harness;

namespace {

// Returns a random bulk string whose contents look like RESP syntax, to catch a scanner that fails
// to skip them.
std::string random_bulk_string(std::mt19937& rng, char kind = '$') {
  std::string text(rng() % 40, 'x');
  for (char& c : text) c = "\r\n*$:a"[rng() % 6];
  return kind + std::to_string(text.size()) + "\r\n" + text + "\r\n";
}

// Returns a random reply or push message of RESP2 or RESP3.
std::string random_reply(std::mt19937& rng, int depth = 0) {
  static const std::array<std::string, 12> LINES = {
      "+OK\r\n", "-ERR no\r\n", ":-12\r\n", "$-1\r\n", "*-1\r\n", "_\r\n",
      "#t\r\n",  ",1.5\r\n",    "(123\r\n", "*0\r\n",  "%0\r\n",  "~0\r\n"};
  uint32_t kind = rng() % (depth < 4 ? 8 : 4);
  if (kind < 2) return LINES[rng() % LINES.size()];
  if (kind < 4) return random_bulk_string(rng, "$=!"[rng() % 3]);
  size_t elements = 1 + rng() % 4;
  char aggregate = "*~>%|"[rng() % 5];
  std::string result = aggregate + std::to_string(elements) + "\r\n";
  if (aggregate == '%' || aggregate == '|') elements *= 2;
  if (aggregate == '|') elements++;
  for (size_t i = 0; i < elements; i++) result += random_reply(rng, depth + 1);
  return result;
}

std::string random_request(std::mt19937& rng) {
  if (rng() % 8 == 0) return "PING  'a b'\r\n";
  size_t argc = 1 + rng() % 4;
  std::string result = "*" + std::to_string(argc) + "\r\n";
  for (size_t i = 0; i < argc; i++) result += random_bulk_string(rng);
  return result;
}

// Splits a stream that arrives in random chunks into complete messages.
std::vector<std::string> split_in_random_chunks(std::mt19937& rng, Sender sender,
                                                const std::string& stream) {
  MessageSplitter splitter(sender);
  std::vector<std::string> found(1);
  for (size_t from = 0; from < stream.size();) {
    std::string chunk = stream.substr(from, 1 + rng() % 30);
    from += chunk.size();
    for (size_t at = 0;;) {
      size_t begin = at;
      MessageSplitter::Result what = splitter.scan(chunk, at);
      REQUIRE(what != MessageSplitter::Result::NOT_RESP);
      found.back() += chunk.substr(begin, at - begin);
      if (what == MessageSplitter::Result::INCOMPLETE) break;
      found.emplace_back();
    }
  }
  CHECK(found.back().empty());
  found.pop_back();
  return found;
}

// A connection through the proxy, with the client's and the server's socket for the test to use.
struct ProxiedSockets {
  int client, server;

  ProxiedSockets(Traffic& traffic, size_t upstream, size_t back, const std::string& node = "") {
    int one[2], other[2];
    REQUIRE(socketpair(AF_UNIX, SOCK_STREAM, 0, one) == 0);
    REQUIRE(socketpair(AF_UNIX, SOCK_STREAM, 0, other) == 0);
    for (int fd : {one[1], other[1]}) fcntl(fd, F_SETFL, O_NONBLOCK);
    client = one[0];
    server = other[0];
    traffic.connect(traffic.accept(one[1], upstream, back, node), other[1]);
  }
  ProxiedSockets(const ProxiedSockets&) = delete;
  ~ProxiedSockets() {
    close(client);
    close(server);
  }
};

// Sends `data` in chunks of random size, and then closes the sending side.
void send_all(int fd, const std::string& data, std::mt19937 rng) {
  for (size_t at = 0; at < data.size();) {
    size_t some = std::min<size_t>(data.size() - at, 1 + rng() % 20'000);
    ssize_t sent = send(fd, data.data() + at, some, MSG_NOSIGNAL);
    REQUIRE(sent > 0);
    at += static_cast<size_t>(sent);
  }
  shutdown(fd, SHUT_WR);
}

std::string receive_all(int fd) {
  std::string got;
  char buffer[30'000];
  for (ssize_t some; (some = recv(fd, buffer, sizeof buffer, 0)) > 0;)
    got.append(buffer, static_cast<size_t>(some));
  return got;
}

std::string random_bytes(std::mt19937& rng, size_t size) {
  std::string result(size, ' ');
  for (char& c : result) c = static_cast<char>(rng());
  return result;
}

// An interceptor without faults, and the replies that it has forwarded.
struct Intercepted final : InterceptedConnection {
  InterceptorSettings settings;
  CommandInterceptor interceptor;
  std::string received;

  explicit Intercepted(AddressRewriteCallback rewrite, ConnectionRecorder* recorder = nullptr)
      : settings{{}, {}, std::move(rewrite)}, interceptor(*this, settings, "n1", recorder) {}
  void forward_requests(std::string_view) override {}
  void delay_requests(const CommandRule&) override {}
  void forward_replies(std::string_view bytes, bool) override { received += bytes; }
  void on_injected(CommandAction) override {}
  void sever(const CommandRule&, bool) override {}
};

}  // namespace

TEST_CASE("message boundaries do not depend on chunking") {
  for (uint32_t seed = 0; seed < 300; seed++) {
    std::mt19937 rng(seed);
    for (Sender sender : {Sender::CLIENT, Sender::SERVER}) {
      std::vector<std::string> frames;
      std::string stream;
      for (int i = 0; i < 20; i++) {
        frames.push_back(sender == Sender::CLIENT ? random_request(rng) : random_reply(rng));
        stream += frames.back();
      }
      CHECK(split_in_random_chunks(rng, sender, stream) == frames);
    }
  }
}

TEST_CASE("input that is not RESP is detected") {
  auto take = [](Sender sender, std::string_view input) {
    size_t at = 0;
    return MessageSplitter(sender).scan(input, at);
  };
  for (std::string_view input : {"\x16\x03\x01", "*1\r\n+a", "*x", "*1\r\n$-1\r\n", "*1\n", "*1\r2",
                                 "*1\r\r", "*1\r\n$4\nPING\n\n"})
    CHECK(take(Sender::CLIENT, input) == MessageSplitter::Result::NOT_RESP);
  CHECK(take(Sender::SERVER, "HTTP/1.1") == MessageSplitter::Result::NOT_RESP);
}

TEST_CASE("the recorder and the rewriter handle corrupted requests and replies safely") {
  const std::string none = "/dev/null";
  AddressRewriteCallback rename = [](const std::string&, const std::string& reply) {
    return reply;
  };
  const std::array<std::string, 11> HEADS = {"MULTI\r\nINFO\r\nSUBSCRIBE\r\nEXEC\r\n",
                                             "+OK\r\n+QUEUED\r\n+QUEUED\r\n",
                                             ">3\r\n$9\r\nsubscribe\r\n",
                                             "*1\n$4\nPING\n\n",
                                             "*2\r\n$4\r\nAUTH\r\n",
                                             "CONFIG GET *\r\n",
                                             "*3\r\n$5\r\nhello\r\n",
                                             "*1\r\n$999999999999999999\r\n",
                                             "\r\nrequirepass\r\n$18446744073709551615\r\n",
                                             "$25\r\n\r\nmasterauth\r\n$99999999\r\n",
                                             "'\\x"};
  auto damaged = [&](std::mt19937& rng, Sender sender) {
    std::string result;
    for (int i = 0; i < 6; i++) {
      if (rng() % 3 == 0) result += HEADS[rng() % HEADS.size()];
      std::string frame = sender == Sender::CLIENT ? random_request(rng) : random_reply(rng);
      if (rng() % 4 == 0) frame.resize(rng() % frame.size());
      if (rng() % 4 == 0 && !frame.empty())
        frame[rng() % frame.size()] = "\r\n*$:0-9\0\xff"[rng() % 10];
      result += frame;
    }
    return result;
  };
  for (uint32_t seed = 0; seed < 500; seed++) {
    std::mt19937 rng(seed);
    Recorder recorder(open(none.c_str(), O_WRONLY));
    ConnectionRecorder connection(recorder, "n1");
    Intercepted proxy(rename, seed % 2 ? &connection : nullptr);
    std::string requests = damaged(rng, Sender::CLIENT), replies = damaged(rng, Sender::SERVER);
    for (const std::string& each : {requests, replies}) {
      split_args(each);
      command_name(each);
      redact_config_reply(each);
    }
    for (size_t at = 0; at < std::max(requests.size(), replies.size()); at += 20) {
      // Each chunk is a separate allocation, so that the sanitizer detects reads past its end.
      if (at < requests.size()) {
        std::string chunk = requests.substr(at, 20);
        proxy.interceptor.on_request(chunk);
      }
      if (at < replies.size()) {
        std::string chunk = replies.substr(at, 20);
        proxy.interceptor.on_reply(chunk);
        connection.on_delivered(chunk.size());
      }
    }
    connection.end();
    CHECK(replies.starts_with(proxy.received));
  }
}

TEST_CASE("only replies that may contain addresses are rewritten, each as a whole") {
  for (uint32_t seed = 0; seed < 300; seed++) {
    std::mt19937 rng(seed);
    size_t renamed = 0;
    AddressRewriteCallback rename = [&](const std::string& process, const std::string& reply) {
      renamed++;
      return process + "(" + reply + ")";
    };
    Intercepted proxy(rename);
    std::string requests, replies, expected;
    size_t wanted = 0;
    for (int i = 0; i < 20; i++) {
      if (rng() % 6 == 0) {
        requests += "\r\n";  // an empty line gets no reply
        continue;
      }
      bool names = rng() % 3 == 0;
      requests += names ? "*2\r\n$7\r\nClUsTeR\r\n$5\r\nSLOTS\r\n" : "GET a\r\n";
      if (rng() % 5 == 0) {
        replies += ">1\r\n+pushed\r\n";
        expected += ">1\r\n+pushed\r\n";
      }
      std::string reply = random_reply(rng);
      while (reply[0] == '>' || reply[0] == '|') reply = random_reply(rng);
      if (rng() % 5 == 0) reply = "-MOVED 1 a:1\r\n";
      bool held = names || reply[1] == 'M';
      wanted += held;
      replies += reply;
      expected += held ? "n1(" + reply + ")" : reply;
    }
    auto feed = [&](const std::string& stream, auto take) {
      for (size_t from = 0; from < stream.size();) {
        std::string chunk = stream.substr(from, 1 + rng() % 30);
        from += chunk.size();
        take(chunk);
      }
    };
    feed(requests, [&](const std::string& chunk) { proxy.interceptor.on_request(chunk); });
    feed(replies, [&](const std::string& chunk) { proxy.interceptor.on_reply(chunk); });
    CHECK(proxy.received == expected);
    CHECK(renamed == wanted);
  }
}

TEST_CASE("faults lose and reorder nothing, and each close arrives after the data") {
  for (uint32_t seed = 0; seed < 12; seed++) {
    std::mt19937 rng(seed);
    Traffic traffic(seed);
    size_t upstream = traffic.create_flow(), back = traffic.create_flow();
    ProxiedSockets ends(traffic, upstream, back);
    std::string requests = random_bytes(rng, 1'000'000), replies = random_bytes(rng, 700'000),
                got[2];
    std::thread threads[] = {
        std::thread([&] { send_all(ends.client, requests, std::mt19937(seed)); }),
        std::thread([&] { send_all(ends.server, replies, rng); }),
        std::thread([&] { got[0] = receive_all(ends.server); }),
        std::thread([&] { got[1] = receive_all(ends.client); })};
    for (int i = 0; i < 20; i++) {
      std::vector<size_t> cut;
      for (size_t flow : {upstream, back}) {
        if (rng() % 3 == 0) cut.push_back(flow);
        traffic.shape(flow, rng() % 2 ? 0.002 : 0, rng() % 2 ? 0.002 : 0, rng() % 3 ? 0 : 50e6);
      }
      traffic.cut(cut);
      std::this_thread::sleep_for(std::chrono::milliseconds(rng() % 5));
    }
    for (size_t flow : {upstream, back}) traffic.shape(flow, 0, 0, 0);
    traffic.cut({});
    for (std::thread& thread : threads) thread.join();
    CHECK((got[0] == requests));
    CHECK((got[1] == replies));
    CHECK(std::get<0>(traffic.stats(upstream)) == 1'000'000);
    CHECK(std::get<3>(traffic.stats(back)) == 0);
  }
}

TEST_CASE("passwords are not recorded") {
  const std::string path = std::string(std::tmpnam(nullptr)) + ".bin";
  {
    Recorder recorder(open(path.c_str(), O_WRONLY | O_CREAT, 0600));
    ConnectionRecorder connection(recorder, "n1");
    Intercepted proxy({}, &connection);
    proxy.interceptor.on_request(
        "AUTH secret\r\n\"\\x41uth\" 'me' secret\r\nhello 3 auth me secret setname x\r\n"
        "*4\r\n$6\r\nconfig\r\n$3\r\nSET\r\n$11\r\nRequirePass\r\n$6\r\nsecret\r\n"
        "ACL SETUSER me >secret\r\nMIGRATE h 1 k 0 1 AUTH2 me secret\r\n"
        "SENTINEL SET m auth-pass secret\r\nCONFIG GET *\r\nSET a shown\r\n");
    proxy.interceptor.on_reply("*2\r\n$10\r\nmasterauth\r\n$6\r\nsecret\r\n+OK\r\n");
    CHECK(recorder.totals.commands == 9);
    CHECK(recorder.end() == 0);
  }
  std::ifstream file(path, std::ios::binary);
  std::string text{std::istreambuf_iterator<char>(file), {}};
  std::remove(path.c_str());
  CHECK(text.find("secret") == std::string::npos);
  CHECK(text.find("SET a shown") != std::string::npos);
  CHECK(text.find("$5\r\nhello\r\n$1\r\n3\r\n$10\r\n(redacted)") != std::string::npos);
}
