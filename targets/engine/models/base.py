"""The base class and helpers shared by the models of generated and recorded commands."""

import random
from collections.abc import Hashable, Iterable, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple, Self

from harness.models.base import INCONSISTENT
from harness.redis.resp import to_resp2
from harness.redis.version import Version
from targets.engine.frozen_state import UncertainExpiry
from targets.engine.models.replies import reply_of
from targets.engine.version import last_tested, names_server_version, parse_version

MAX_CACHED_STEPS: Final = 100_000
WATCH: Final = "WATCH"
# the engine needs a random generator, but no verdict depends on its values
UNUSED_RNG: Final = random.Random(0)


class AnyOf(NamedTuple):
    """A set of possible model states, while no reply has revealed a choice of the server."""

    states: frozenset[Hashable]


def alternatives(state: Any) -> Iterable[Any]:
    """Return the alternatives of an `AnyOf`, or a tuple of the single state."""
    return state.states if isinstance(state, AnyOf) else (state,)


def any_of(states: Iterable[Any]) -> Any:
    """Combine states into one that stands for all of them, dropping any that are INCONSISTENT.

    Returns a plain state if only one remains, and INCONSISTENT if none does.
    """
    found: set[Any] = set()
    for state in states:
        found.update(alternatives(state))
    found.discard(INCONSISTENT)
    if len(found) < 2:
        return found.pop() if found else INCONSISTENT
    return AnyOf(frozenset(found))


def recorded_reply(words: Sequence[Any], reply: Any, *, shortest: bool) -> Any:
    """Convert a reply of the engine to the form that histories store.

    With `shortest`, doubles have their shortest round-trip text, as since Redis 7.2.
    """
    if isinstance(reply, UncertainExpiry):
        reply = int(reply)
    return reply_of(words, to_resp2(reply, shortest=shortest))


class EngineModel:
    """A checker's model of one server version, which runs operations on the command engine.

    Attributes:
        is_engine: Whether the server under test is built on this engine.
    """

    recurs = True
    cost = 50
    is_engine = False

    def __init__(self, version: Version) -> None:
        # The linearizability search repeats the same steps.
        self.step = lru_cache(MAX_CACHED_STEPS)(self._step_alternatives)
        self.version = version

    @classmethod
    def of(cls, server: str) -> Self:
        """Return the model of a server, given its name and version, such as `Valkey 9.1.2`."""
        model = cls(parse_version(server))
        model.is_engine = bool(server) and not names_server_version(server)
        return model

    @property
    def is_too_new(self) -> bool:
        """Whether the server is newer than the last version whose replies this model knows."""
        return last_tested(self.version) < self.version

    def _step_alternatives(self, state: Any, f: str, value: Any, known: bool) -> Any:
        if isinstance(state, AnyOf):
            return any_of(self.step(each, f, value, known) for each in state.states)
        return self._step(state, f, value, known)

    def _step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        """Return the model state after an operation; INCONSISTENT if its reply is impossible.

        `state` is a single state, not a set of alternatives.
        """
        raise NotImplementedError
