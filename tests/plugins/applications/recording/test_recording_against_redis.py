"""The Python command engine reproduces a real Redis' recorded replies to redis-py."""

import random

import pytest
import redis

from harness.history.operations import History
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording.operations import operations
from harness.redis.resp import to_resp2
from targets.engine.history_encoding import argument_bytes
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from tests.plugins.applications.recording.relay import Relay
from tests.support.live_redis import redis_server

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    with redis_server(tmp_path_factory.mktemp("redis")) as number:
        yield number


def run_sample_application(client):
    """Call most features of redis-py, one command at a time."""
    client.flushall()
    client.script_flush()
    client.set("stock:7", 2, ex=1000)
    client.hset("order:1", mapping={"item": "7", "price": "9.5"})
    client.hgetall("order:1")
    client.zadd("sales", {"7": 1.5, "8": 0.1})
    client.zincrby("sales", 2, "8")
    client.zrange("sales", 0, -1, withscores=True)
    client.zrevrangebyscore("sales", "inf", "-inf", withscores=True)
    client.zpopmin("sales", 2)
    client.sadd("tags", "a", "b", "\xff".encode("latin-1"))
    client.smembers("tags")
    client.sismember("tags", "a")
    client.rpush("queue", "x", "y")
    client.blpop("queue", 1)
    client.blmove("queue", "done", 1)
    client.blpop("queue", 0.01)
    client.xadd("log", {"a": "1"}, id="5-1")
    client.xread({"log": 0})
    client.xgroup_create("log", "g", 0)
    client.xreadgroup("g", "me", {"log": ">"})
    client.xinfo_groups("log")
    client.geoadd("places", (13.361389, 38.115556, "Palermo"))
    client.geopos("places", "Palermo")
    client.mget("stock:7", "none", "order:1")
    client.lcs("stock:7", "none", idx=True)
    take = client.register_script(
        "if tonumber(redis.call('GET', KEYS[1])) > 0 then return redis.call('DECR', KEYS[1]) end"
    )
    assert [take(keys=["stock:7"]) for _ in range(3)] == [1, 0, None]
    with pytest.raises(redis.ResponseError):
        client.incr("order:1")
    with client.pipeline() as pipe:
        pipe.watch("stock:7")
        left = int(pipe.get("stock:7"))
        pipe.multi()
        pipe.set("stock:7", left + 5).echo("hello").get("stock:7").zadd("sales", {"7": 3})
        pipe.zrange("sales", 0, -1, withscores=True)
        pipe.execute()
        pipe.watch("stock:7")
        client.set("stock:7", 1)
        pipe.multi()
        pipe.set("stock:7", 9)
        with pytest.raises(redis.WatchError):
            pipe.execute()
    with client.pipeline(transaction=False) as pipe:
        for n in range(5):
            pipe.incr("count").append("text", "é" * n).strlen("text")
        pipe.execute()
    listener = client.pubsub()
    listener.subscribe("news", "weather")
    for _ in range(2):
        # Wait for the subscriptions, or the message could be published too early.
        assert listener.get_message(timeout=30)
    client.publish("news", "hello")
    assert listener.get_message(timeout=30)
    listener.unsubscribe()
    listener.close()
    client.set("page", "long " * 100)
    client.getrange("page", 3, 9)
    client.hset("pages", "1", "long " * 100)
    client.hgetall("pages")
    client.copy("text", "other")
    client.rename("other", "another")
    client.delete("text", "none")


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_engine_reproduces_the_recorded_replies(port, tmp_path, protocol):
    path = tmp_path / "traffic.bin"
    with Relay(path, port) as relay:
        client = redis.Redis(port=relay.port, protocol=protocol)
        run_sample_application(client)
        client.close()
    server, engine = RecordedCommands(), PythonEngine()
    recording = operations(path, since=lambda time: time, ahead_ms=0, server=server)
    assert recording.seen.lost == {}
    history, differing = History(recording.operations), []

    def reply(arguments, time_ms):
        context = Context(time_ms, random.Random(0))
        return to_resp2(engine.execute(tuple(map(argument_bytes, arguments)), context).reply)

    for text in recording.seen.scripts.values():
        reply(("SCRIPT", "LOAD", text), 0)
    done = sorted((op for op in history if op.type != "invoke"), key=lambda op: op.time)
    for op in done:
        assert op.type in ("ok", "fail"), op
        arguments, recorded_reply, called, _ = op.value[1]
        if (
            arguments[0] == "WATCH"
            or op.type == "fail"
            or (arguments[0] == "EXEC" and recorded_reply is None)
        ):
            continue
        if arguments[0] == "EXEC":
            engine_reply = [reply(each, called) for each in arguments[2]]
        else:
            # The recording appends a number to a flush, which the engine must not receive.
            is_flush = str(arguments[0]).startswith("FLUSH")
            engine_reply = reply(arguments[:1] if is_flush else arguments, called)
        if server.reply_to(op.f, arguments, engine_reply) != recorded_reply:
            differing.append((arguments, recorded_reply, engine_reply))
    assert differing == []
    assert len(done) > 50
