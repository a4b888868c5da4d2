"""A fault aimed at an application's commands, selected by name or by key.

The fault proxy carries it out; `harness/native/resp/interceptor.hpp` explains how.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal, get_args

from msgspec import Meta

from harness.db import Database
from harness.errors import UsageError
from harness.nemesis import victims
from harness.nemesis.definition import Definition, Injection, Parameter, integer
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Layer, Traits
from harness.nemesis.system import System
from harness.plugins.applications.faults.proxy_commands import send_command_table
from harness.plugins.applications.faults.requirement import APPLICATIONS, EXAMPLE_OPTIONS
from harness.plugins.applications.proxy.faults import (
    CommandRule,
    ProxiesApplications,
    add_rule,
    remove_rule,
)
from harness.plugins.applications.proxy.gateway import admitted_gateway
from harness.registry import did_you_mean
from harness.wording.sentences import FaultSentence, format_duration_ms

Action = Literal["delay", "drop-request", "drop-reply", "error"]
# The errors with which a server refuses to execute a command, in the words that client libraries
# recognize. Others, such as WRONGTYPE, are results, which would make a correct database look wrong.
ERRORS: Final = {
    "LOADING": "Redis is loading the dataset in memory",
    "BUSY": "Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
    "READONLY": "You can't write against a read only replica.",
    "OOM": "command not allowed when used memory > 'maxmemory'.",
    "NOSCRIPT": "No matching script. Please use EVAL.",
    "NOREPLICAS": "Not enough good replicas to write.",
    "MASTERDOWN": "Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
    "MISCONF": "Errors writing to the AOF file: No space left on device",
    "TRYAGAIN": "Multiple keys request during rehashing of slot",
    "CLUSTERDOWN": "The cluster is down",
}
CATEGORIES: Final = ("@write", "@read")
DEFAULT_ERROR: Final = "LOADING"
DEFAULT_DELAY_MS: Final = 1000
MAX_TEXT: Final = 500  # the arguments must fit into a history line


class CommandFault(Definition):
    """Delay an application's commands, drop their requests or replies, or return an error. The
    commands are selected by name or key pattern. A drop also breaks the connection, because TCP
    cannot lose only one message."""

    name = "command"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False)
    tags = frozenset({"lasting", "forges-replies"})
    requires = (APPLICATIONS,)
    example_options = EXAMPLE_OPTIONS
    parameters = {
        "action": Parameter(
            Action, "`delay`, `drop-request`, `drop-reply` (after execution) or `error`"
        ),
        "command": Parameter(
            Annotated[str, Meta(max_length=MAX_TEXT)],
            "command names, `@write` or `@read`, separated by `|` (default: all but connection and "
            "transaction control)",
            optional=True,
        ),
        "key": Parameter(
            Annotated[str, Meta(min_length=1, max_length=MAX_TEXT)],
            "a shell pattern (fnmatch) that a key or channel of the command must match",
            optional=True,
        ),
        "error": Parameter(
            str, f"the error code: {', '.join(ERRORS)} (default: {DEFAULT_ERROR})", optional=True
        ),
        "delay_ms": Parameter(
            integer(0, 3_600_000),
            "the delay (default: 1 s), or the silence between a drop and the reset (default: 0)",
            optional=True,
        ),
        "count": Parameter(
            integer(1, 10**12), "the maximum number of affected commands", optional=True
        ),
        "percent": Parameter(
            integer(1, 100), "the percentage of matching commands to affect", optional=True
        ),
        "victim": Parameter(
            victims.Name, "the node whose commands are affected (default: all)", optional=True
        ),
    }
    records = ("action", "command", "key", "error", "delay_ms", "count", "percent", "node")
    measures = ("matched", "affected")
    effective_if = "at least one command was affected"
    sentence = "commands were disturbed"
    example = {"action": "error", "command": "SET", "error": "LOADING"}

    def __init__(self, actions: tuple[str, ...] = get_args(Action)) -> None:
        self._actions = actions

    def destroys_data(self, arguments: Arguments) -> str | None:
        return None

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        return {"action": chance.rng.choice(self._actions)}

    def narrowed(self, given: Arguments) -> Definition:
        if "error" in given:
            return CommandFault(("error",))
        return CommandFault(("delay",)) if "delay_ms" in given else self

    def validate_arguments(self, given: Arguments) -> None:
        action = given.get("action", self._actions[0])
        if "error" in given and action != "error":
            raise UsageError(f"the argument error needs action=error, not action={action}")
        if "delay_ms" in given and action == "error":
            raise UsageError("delay_ms has no effect with action=error; omit it")
        if str(given.get("error", DEFAULT_ERROR)) not in ERRORS:
            raise UsageError(
                f"error must be one of {', '.join(ERRORS)}, not {given['error']!r}"
                + did_you_mean(str(given["error"]).upper(), ERRORS)
            )
        names = str(given.get("command", "GET")).split("|")
        if any(name.split() != [name] or {*name} & {*",*?"} for name in names):
            raise UsageError(
                "command must be names without arguments, separated by |, such as SET|DEL, not "
                f"{given['command']!r}"
            )
        for name in names:
            if name.startswith("@") and name.lower() not in CATEGORIES:
                raise UsageError(
                    f"unknown command category {name!r}; use {' or '.join(CATEGORIES)}"
                )

    async def inject(
        self, system: System[ProxiesApplications, Database], arguments: Arguments
    ) -> Injection:
        defaults: Mapping[str, Arguments] = {
            "error": {"error": DEFAULT_ERROR},
            "delay": {"delay_ms": DEFAULT_DELAY_MS},
        }
        did = {**arguments, **defaults.get(arguments["action"], {}), **arguments}
        if "victim" in did:
            did["node"] = victims.resolve(did.pop("victim"), system)
        if not admitted_gateway(system.env).has_server_commands:
            running = [n for n in system.env.nodes if n not in system.down | system.paused]
            await send_command_table(system.target, running)
        rule = await add_rule(system.env.proxy, _rule_of(did))

        async def heal() -> Effect:
            counts = await remove_rule(system.env.proxy, rule)
            return Effect(counts.affected > 0, counts._asdict())

        return Injection(did, heal)

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        commands = f"{did['command']} commands" if did.get("command") else "commands"
        commands += f" on the keys {did['key']}" if did.get("key") else ""
        commands += f" to {did['node']}" if did.get("node") else ""
        if did["action"] == "error":
            outcome = f"were rejected with {did['error']}"
        elif did["action"] == "delay":
            outcome = f"were delayed by {format_duration_ms(did['delay_ms'])}"
        else:
            outcome = "were dropped" if did["action"] == "drop-request" else "lost their replies"
        limits = [f"{did['percent']} % of them"] if did.get("percent") else []
        limits += [f"at most {did['count']}"] if did.get("count") else []
        return FaultSentence(f"{commands} {outcome}", ", ".join(limits))


def _rule_of(did: Mapping[str, Any]) -> CommandRule:
    return CommandRule(
        action=did["action"],
        node=did.get("node", ""),
        commands=did["command"].split("|") if "command" in did else (),
        key=did.get("key", ""),
        error=f"{did['error']} {ERRORS[did['error']]}" if "error" in did else "",
        delay_ms=did.get("delay_ms", 0),
        count=did.get("count", 0),
        probability=did.get("percent", 100) / 100,
    )
