"""An interruption of the process, such as Ctrl-C, is not treated as a script error."""

import random
from typing import Any

import pytest

from targets.engine.commands import commands_of
from targets.engine.execution import Call
from targets.engine.protocol import Context
from targets.engine.state import State
from targets.engine.version import REFERENCE


class InterruptedCall(Call):
    """A command execution that raises KeyboardInterrupt when its script calls a command."""

    def run(self, command: Any) -> Any:
        if self.in_script:
            raise KeyboardInterrupt
        return super().run(command)


@pytest.mark.parametrize("text", [b"return redis.call('GET', 'a')", b"return redis.pcall('PING')"])
def test_keyboard_interrupt_propagates_out_of_a_script(text: bytes) -> None:
    state = State(sharded=True, version=REFERENCE)
    context = Context(1_800_000_000_000, random.Random(0))
    with pytest.raises(KeyboardInterrupt):
        InterruptedCall(state, commands_of(REFERENCE), context).run((b"EVAL", text, b"0"))
    call = Call(state, commands_of(REFERENCE), context)
    assert call.run((b"EVAL", b"return 1", b"0")) == 1
