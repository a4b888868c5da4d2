"""Keyspace notifications of random commands, compared with those of a live Redis 7.0."""

import random
import time

import hiredis
import pytest

from targets.engine.encodings import DEFAULT
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from tests.support.command_shapes import SHAPES, RandomCommands
from tests.support.live_redis import Redis, redis_server


def parse_reply(raw):
    reader = hiredis.Reader()
    reader.feed(raw)
    return reader.gets()


def read_notifications(listener):
    """Return (event, key) for each notification that a subscriber has received."""
    # The reply to PING follows all earlier notifications, so it marks their end.
    listener.send("PING")
    found = []
    while (message := parse_reply(listener.read()))[0] != b"pong":
        found.append((message[2].partition(b":")[2], message[3]))
    return found


@pytest.mark.real
def test_commands_cause_the_same_events_as_in_redis(tmp_path):
    rng, engine, mismatches, seen = random.Random(1), PythonEngine(), {}, set()
    engine.adjust(DEFAULT, events=True)
    now_ms = time.time_ns() // 10**6
    shapes = RandomCommands(rng, lambda: now_ms + 10**7)
    with redis_server(tmp_path, "--notify-keyspace-events", "EAn") as port:
        redis, listener = Redis(port), Redis(port)
        listener.call("PSUBSCRIBE", "__keyevent@0__:*")
        for _ in range(8000):
            name = rng.choice(sorted(SHAPES))
            spec = engine.commands[name.encode()]
            command = tuple(
                w if isinstance(w, bytes) else w.encode() for w in shapes.generate_command(name)
            )
            if not spec.write or name.startswith("FLUSH"):
                continue
            outcome = engine.execute(command, Context(now_ms, rng))
            engine_events = [(event.name, event.key) for event in outcome.events]
            # Inside MULTI nothing blocks, and PERSIST takes effect before a key can expire.
            redis.call("MULTI")
            redis.call(*command)
            for key in outcome.writes:
                redis.call("PERSIST", key)
                engine.execute((b"PERSIST", key), Context(now_ms, rng))
            redis.call("EXEC")
            redis_events = [
                each
                for each in read_notifications(listener)
                if each[0] != b"persist" or each in engine_events
            ]
            seen.update(event for event, _ in redis_events)
            # the engine emits one event for a key that MSET repeats
            if engine_events != list(dict.fromkeys(redis_events)):
                mismatches[name] = command, engine_events, redis_events
        redis.close()
        listener.close()
    assert not mismatches, "\n".join(map(repr, mismatches.values()))
    assert len(seen) > 40
