"""A server's garbage collections skip most of its data, and deleted data is freed without them."""

import subprocess
import sys

import pytest

# Runs in its own process, because it changes the garbage collector's global state.
SCRIPT = """
import gc, random
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from targets.memorydb_py import __main__ as server

COMMANDS = (
    "HSET h# a 1", "HSCAN h# 0", "HRANDFIELD h#", "SADD s# a", "SSCAN s# 0", "SRANDMEMBER s#",
    "ZADD z# 1 a", "ZSCAN z# 0", "RPUSH l# a", "XADD x# 1-1 a 1", "XGROUP CREATE x# g 0",
    "XREADGROUP GROUP g c STREAMS x# >",
)
engine, context = PythonEngine(), Context(0, random.Random(0))
server.GC_FREEZE_OBJECTS = 500
gc.callbacks.append(server.freeze_long_lived_objects)
for i in range(300):
    for command in COMMANDS:
        engine.execute(tuple(command.replace("#", str(i)).encode().split()), context)
assert len(engine.keys) == 1500
gc.collect()
assert len(gc.get_objects()) < 600

gc.callbacks.clear()
gc.unfreeze()
gc.collect()
engine.clear()
assert gc.collect() == 0, "values contain reference cycles"
"""


@pytest.mark.system
def test_long_lived_values_are_frozen_and_have_no_reference_cycles() -> None:
    subprocess.run([sys.executable, "-c", SCRIPT], check=True)
