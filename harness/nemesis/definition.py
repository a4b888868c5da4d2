"""Declarative definitions of faults.

The type of a fault's arguments, its random arguments, its availability, its sentence in reports
and `harness list faults NAME` are all derived from the fields of a `Definition`.

A fault goes through four steps, and `process.Pause` is a short example of all of them:

1. `requires` decides whether the target and the environment support the fault.
2. `parameters` generate its arguments when the run is planned.
3. `inject` applies the fault, and returns an `Injection` with a function that heals it.
4. That function returns the measured `Effect`, which shows whether the fault did anything.

`running/building/plan.py` generates the arguments, and `nemesis.Nemesis` injects and heals. A fault
that is over when `inject` returns, such as `process.Restart`, returns a `CompletedFault` in step 3.
"""

import contextlib
import random
import string
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Any, ClassVar, NotRequired, TypedDict, cast, get_args

from msgspec import Meta
from msgspec.structs import replace

from harness.db import Database
from harness.environments.file_copies import DamagedFile
from harness.environments.protocol import Environment
from harness.history.fault_table import BUILT_IN, assumed_facts
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import END_KEYS, FaultFacts, Tag
from harness.nemesis import victims
from harness.nemesis.availability import Requirement
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Fault, Injected, Traits
from harness.nemesis.system import System
from harness.registry import did_you_mean
from harness.wording.by_hand import FaultCommands
from harness.wording.sentences import (
    FaultSentence,
    format_duration_ms,
    join_with_and,
    names_with_verb,
)

Draw = Callable[[DrawContext, System[Any, Any]], Any]
Heal = Callable[[], Coroutine[Any, Any, Effect]]
_SENTENCE_FIELDS = ("describe", "sentence", "group_sentence", "detail")


@dataclass(frozen=True)
class Parameter:
    """A parameter of a fault.

    Attributes:
        type: The type that a user's argument is validated against, with msgspec.
        doc: The meaning of the parameter, and the range of its random values.
        draw: Generates a random value. None if the fault's `draw` method chooses or omits it.
        optional: Whether the fault can be injected without this argument.
        groups: Whether a victim may be one of `victims.GROUPS`.
    """

    type: Any
    doc: str
    draw: Draw | None = None
    optional: bool = False
    groups: bool = False


def integer(minimum: int, maximum: int | None = None) -> Any:
    """Return the type of an integer parameter. Both bounds are inclusive."""
    return Annotated[int, Meta(ge=minimum, le=maximum)]


def uniform(minimum: int, maximum: int) -> Draw:
    """Return a function that chooses a random integer argument. Both bounds are inclusive."""
    return lambda chance, system: chance.rng.randint(minimum, maximum)


def one_of(*values: Any) -> Draw:
    """Return a function that chooses one of the values at random, as a fault's argument."""
    return lambda chance, system: chance.rng.choice(values)


# Parameters for a victim. Their random values are roles, such as `replica 2`, which `inject` turns
# into a process with `victims.resolve`.
ANY_PROCESS = Parameter(
    victims.Name,
    "the affected node or auxiliary process",
    victims.choose_process_role,
)
ANY_PROCESSES = Parameter(
    victims.Name,
    "the affected node or auxiliary process, or the `majority` or `all` of the nodes",
    victims.or_group(victims.choose_process_role),
    groups=True,
)
ANY_NODE = Parameter(
    victims.Name,
    "the affected node",
    victims.draw_node,
)
PRIMARY = Parameter(
    victims.Name,
    "the affected primary",
    victims.choose_primary_role,
)


class Definition:
    """The base class of faults, both built-in ones and your own.

    A subclass sets these fields and implements `inject`. The first paragraph of its docstring is
    its description in `harness list` and the manual.

    Attributes:
        name: The name in --nemesis, plans and histories.
        traits: How the planner combines the fault with others.
        tags: How checkers and reports interpret the fault in a history. A run stores them; see
            `declared_facts`.
        requires: The fault's requirements. The first unmet requirement is reported.
        parameters: The parameters, in the order in which random values are generated. Reordering
            them changes the plan of every seed.
        takes: The TypedDict of the arguments, derived from `parameters`.
        waits: The parameters that hold times, in ms, for which `inject` sleeps. A plan starts no
            other fault meanwhile.
        records: The fields of `did`, the details of an injection that the history stores.
        measures: The fields of the measured effect. Only a fault that lists `ended_after_ms` here
            can report when it ended.
        effective_if: The condition under which an injection counts as effective.
        sentence: A template that describes an injection; see `fill_template`.
        group_sentence: The template for an injection whose victim is one of `victims.GROUPS`.
        detail: A template for a further clause, which is omitted if `did` lacks one of its fields.
        example: The arguments that `harness list faults NAME` shows; None derives them.
        by_hand: A sentence that tells a reader without the harness how to cause the fault.
        shell: The commands that do so for each victim, `{}`; see `commands_by_hand`.
    """

    name: str
    traits: Traits
    tags: ClassVar[frozenset[Tag]] = frozenset()
    requires: ClassVar[Sequence[Requirement]] = ()
    parameters: ClassVar[Mapping[str, Parameter]] = {}
    takes: type[Any] = dict
    waits: ClassVar[Sequence[str]] = ()
    records: ClassVar[Sequence[str]] = ()
    measures: ClassVar[Sequence[str]] = ()
    effective_if: ClassVar[str]
    sentence: ClassVar[str]
    group_sentence: ClassVar[str] = ""
    detail: ClassVar[str] = ""
    example: ClassVar[Mapping[str, Any] | None] = None
    by_hand: ClassVar[str] = ""
    shell: ClassVar[FaultCommands | None] = None

    def __init_subclass__(cls) -> None:
        if "parameters" in vars(cls):
            fields = {
                name: NotRequired[parameter.type] if parameter.optional else parameter.type
                for name, parameter in cls.parameters.items()
            }
            cls.takes = cast(Any, TypedDict)(f"{cls.__name__}Arguments", fields)

    def available(self, target: Database, env: Environment) -> str | None:
        """Return the reason for the first unmet requirement, or None if the fault is available."""
        reasons = (requirement.check(target, env) for requirement in self.requires)
        return next(filter(None, reasons), None)

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        """Return a random value for each parameter that has a random generator."""
        sampled = {
            name: parameter.draw(chance, system)
            for name, parameter in self.parameters.items()
            if parameter.draw is not None
        }
        # Plans and histories list the victim first, even if it is chosen last.
        return {"victim": sampled.pop("victim"), **sampled} if "victim" in sampled else sampled

    def variant(self, target: Database) -> Definition:
        """Return the fault whose traits and parameters apply to a target."""
        return self

    def narrowed(self, given: Arguments) -> Definition:
        """Return the fault whose random arguments are consistent with the `given` ones."""
        return self

    def validate_arguments(self, given: Arguments) -> None:
        """Raise `UsageError` if the arguments that the user omitted cannot be chosen at random."""

    def with_choices_made(
        self, arguments: Arguments, rng: random.Random, system: System[Any, Any]
    ) -> Arguments:
        """Replace each value that stands for several by one of them, which the plan stores."""
        return arguments

    def injection_ms(self, arguments: Arguments, target: Database) -> int:
        """Return the time that a fault plan reserves for `inject`, in ms.

        It is the sum of the arguments named in `waits`, for which `inject` sleeps.
        """
        return sum(int(arguments[name]) for name in self.waits)

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Injected:
        """Apply the fault, and return an object with its details (`did`) and a `heal` method.

        If this raises, the nemesis never calls `heal`. Undo a partial injection here, for example
        with `rolled_back_on_failure`. If `heal` raises `EnvironmentFailed`, it may be called again.

        Raises:
            NoPrimary: No primary is known. The nemesis retries for a limited time, then skips.
            Skipped: The system's state does not allow the fault. The history records the reason.
        """
        raise NotImplementedError

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        """Describe an injection, given its details from the history, `did`.

        Raises `KeyError` if `did` lacks a field.
        """
        detail = ""
        with contextlib.suppress(KeyError):
            detail = fill_template(cls.detail, did)
        is_group = "nodes" in did and "node" not in did
        sentence = cls.group_sentence if is_group and cls.group_sentence else cls.sentence
        return FaultSentence(fill_template(sentence, did), detail)

    @classmethod
    def hint_by_hand(cls, fault: FaultSpan) -> str:
        """Return the sentence `by_hand` that fits an injection."""
        return cls.by_hand

    @classmethod
    def commands_by_hand(cls, fault: FaultSpan) -> FaultCommands | None:
        """Return the lines that repeat an injection in a script (see `history.by_hand`), if any."""
        if cls.shell is None:
            return None
        names = sorted(fault.victims)
        return FaultCommands(*([e.format(n) for e in lines for n in names] for lines in cls.shell))


def variant_of(fault: Fault, target: Database) -> Fault:
    """Return `Definition.variant`, or the fault itself if it is not a `Definition`."""
    return fault.variant(target) if isinstance(fault, Definition) else fault


def declared_facts(fault: Fault) -> FaultFacts:
    """Return the facts that a run stores about a fault, from its tags, traits and base classes."""
    traits, declared = fault.traits, getattr(fault, "tags", None) or ()
    # Release 0.6 ignored the tags of a user's fault, so invalid tags must not stop a run.
    tag_error = _tag_error(declared)
    tags = () if tag_error else tuple(sorted(declared))
    end_key = next((key for key in END_KEYS if key in (getattr(fault, "measures", ()) or ())), "")
    built_in, has_own_sentence = "", False
    for cls in type(fault).__mro__:
        if _is_built_in(cls):
            built_in = vars(cls)["name"]
            break
        has_own_sentence |= not vars(cls).keys().isdisjoint(_SENTENCE_FIELDS)
    if not tags and not built_in:  # traits alone were written for the planner, and prove nothing
        assumed = assumed_facts(fault.name)
        return replace(
            assumed, moves_primary=traits.moves_primary, end_key=end_key, tag_error=tag_error
        )
    return FaultFacts(
        tags=tags,
        keeps_memory=not (traits.ends_processes or "kills" in tags or tag_error),
        moves_primary=traits.moves_primary,
        built_in=built_in,
        has_own_sentence=bool(built_in) and has_own_sentence,
        end_key=end_key,
        tag_error=tag_error,
    )


def _tag_error(tags: object) -> str:
    """Return what is wrong with a definition's tags, or "" if they are valid."""
    known = get_args(Tag)
    if isinstance(tags, str):
        hint = "" if tags in known else did_you_mean(tags, known)
        return f'`tags` is a string{hint}; write a set, such as frozenset({{"{tags}"}})'
    if not isinstance(tags, Collection):
        return '`tags` is not a set; write one such as frozenset({"kills"})'
    unknown = sorted(str(tag) for tag in tags if tag not in known)
    return ", ".join(f"{tag!r} is not a tag{did_you_mean(tag, known)}" for tag in unknown)


def _is_built_in(cls: type) -> bool:
    return cls.__module__.startswith("harness.") and vars(cls).get("name") in BUILT_IN


class _SentenceFormatter(string.Formatter):
    """Formats the sentences that describe faults; see `fill_template`."""

    SPECS: ClassVar[Mapping[str, Callable[[Any], str]]] = {
        "duration": format_duration_ms,
        "list": join_with_and,
        "were": names_with_verb,
    }

    def format_field(self, value: Any, format_spec: str) -> str:
        special = self.SPECS.get(format_spec)
        return format(value, format_spec) if special is None else special(value)


def fill_template(template: str, did: Mapping[str, Any]) -> str:
    """Format the sentence that describes a fault, with the injection's details `did`.

    Raises `KeyError` for a missing or null field.

    In addition to `str.format`, it has `{victim}` ("n1, the primary,"), `{links}` ("the links to
    n1"), `{ms:duration}` ("7.9 s"), `{nodes:list}` ("n1 and n2") and `{nodes:were}` ("n1 was").
    """
    fields = {name: value for name, value in did.items() if value is not None}
    if node := fields.get("node"):
        direction = {"in": "to", "out": "from"}.get(fields.get("way", "both"), "of")
        fields["victim"] = f"{node}, the primary," if fields.get("was_primary") else node
        fields["links"] = f"the links {direction} {node}"
    return _SentenceFormatter().vformat(template, (), fields)


@dataclass
class Injection:
    """An active fault.

    Attributes:
        did: The details of the injection, which the history stores.
        heal: Heals the fault and returns its measured effect.
        damaged: The files that a power failure damaged; None for other faults.
    """

    did: dict[str, Any]
    heal: Heal
    damaged: Sequence[DamagedFile] | None = None


@dataclass
class CompletedFault:
    """A fault that is over and needs no healing."""

    did: dict[str, Any]
    effect: Effect

    async def heal(self) -> Effect:
        return self.effect


def victim_fields(system: System[Any, Any], node: str) -> dict[str, Any]:
    """Return the victim's name and role for the history. Call this before the victim is stopped."""
    return {"node": node, "was_primary": system.target.topology().is_primary(node)}
