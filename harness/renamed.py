"""Names of earlier releases, and what they are called today.

What a release has documented goes on working, so a name that moves gets a row in `TABLE`. Its key
is an old module, a name in a module (`module:name`), or a name on the command line (`group/name`,
with the group of its entry point). Modules that are gone are made by `Old`, which Python asks last
of all for a module; no files stand for them, so that the tree shows what there is. A module that
has lost some names takes them from here:

    __getattr__ = renamed.names(__name__)

They are found when they are first used, with a `DeprecationWarning`. Aliases in each old module
would do without a table, but then nothing could tell whether they are complete, or warn in the same
way.

Where today's class or function takes other arguments than the old one, an adapter in
`harness.earlier` has the old ones. This module imports none of them before they are used: it is
below everything else.
"""

from __future__ import annotations

import functools
import importlib
import sys
import warnings
from collections.abc import Callable, Mapping
from importlib.machinery import ModuleSpec as Spec
from types import ModuleType
from typing import Any, Final, NamedTuple

EARLIER: Final = "harness.earlier"


class Moved(NamedTuple):
    """`now`: what to write today, a module, `module:name`, or a name on the command line.
    `adapted`: the name is taken from `harness.earlier`, where it has its old arguments."""

    now: str
    adapted: bool = False


# The modules that moved into `harness.application`.
_APPLICATION: Final = {
    "harness.checkers.claims.application_ahead": "checking.lookahead",
    "harness.checkers.claims.application_connections": "checking.connections",
    "harness.checkers.claims.application_effects": "checking.effects",
    "harness.checkers.claims.application_execution": "checking.execution",
    "harness.checkers.claims.application_failovers": "checking.failovers",
    "harness.checkers.claims.application_losses": "checking.rollback",
    "harness.checkers.claims.application_model": "checking.model",
    "harness.checkers.claims.application_operations": "checking.operations",
    "harness.checkers.claims.application_pipelines": "checking.pipelines",
    "harness.checkers.claims.application_present": "checking.replay_state",
    "harness.checkers.claims.application_probes": "checking.preconditions",
    "harness.checkers.claims.application_reordered": "checking.reordering",
    "harness.checkers.claims.application_replay": "checking.replay",
    "harness.checkers.claims.application_replicas": "checking.replicas",
    "harness.checkers.claims.application_search": "checking.search",
    "harness.checkers.claims.application_strangers": "checking.unnamed_keys",
    "harness.checkers.claims.application_waits": "checking.blocking",
    "harness.checkers.claims.application_words": "checking.formatting",
    "harness.checkers.claims.application": "checking.checks",
    "harness.checkers.claims.lost_writes": "checking.loss_summary",
    "harness.checkers.claims.others": "checking.bypass",
    "harness.running.application": "running.phase",
    "harness.running.traffic": "running.traffic",
    "harness.running.last_reading": "running.final_read",
    "harness.running.beside": "running.existing_servers",
    "harness.running.program": "running.program",
    "harness.running.variables": "running.variables",
    "harness.running.meanwhile": "running.background",
    "harness.recording.room": "recording.memory_budget",
    "harness.recording.sharing": "recording.interning",
    "harness.recording.last_reading": "recording.final_read",
    "harness.recording": "recording",
    **{
        f"harness.recording.{name}": f"recording.{name}"
        for name in (
            "conversations", "frames", "grouping", "keys", "listings", "operations", "ordering",
            "performed", "replies", "resp", "roles", "scripts", "server", "sessions",
            "shapes", "shortening", "values",
        )
    },
}  # fmt: skip

TABLE: Final[Mapping[str, Moved]] = {
    # Modules
    **{old: Moved(f"harness.application.{now}") for old, now in _APPLICATION.items()},
    "harness.checkers.linearizable": Moved("harness.checkers.linearizability"),
    "harness.checkers.accounting": Moved("harness.checkers.claims"),
    "harness.checkers.linearizability.fast_paths": Moved(
        "harness.checkers.linearizability.deciders"
    ),
    "harness.checkers.linearizability.entries": Moved("harness.checkers.linearizability.entry"),
    "harness.checkers.claims.waited": Moved("harness.checkers.claims.wait"),
    "harness.checkers.lock": Moved("harness.checkers.claims.lock"),
    "harness.checkers.queue": Moved("harness.checkers.claims.queue"),
    "harness.checkers.ttl": Moved("harness.checkers.claims.ttl"),
    "harness.environments.base": Moved("harness.environments.protocol"),
    "harness.models.multi_register": Moved("harness.models.transactions"),
    "harness.nemesis.asked": Moved("harness.nemesis.operator_commands"),
    "targets.command_model": Moved("targets.engine.model"),
    "targets.operated": Moved("targets.replicated.operator"),
    "targets.memorydb_py.audited_log": Moved("targets.memorydb_py.audit.auditor"),
    "targets.memorydb_py.bugs_of_moves": Moved("targets.memorydb_py.bugs.moves"),
    "targets.memorydb_py.hunting": Moved("targets.memorydb_py.bugs.hunting"),
    "targets.memorydb_py.log.registry": Moved("targets.memorydb_py.log.serving.registry"),
    "targets.memorydb_py.node.jobs": Moved("targets.memorydb_py.node.moving.jobs"),
    "targets.memorydb_py.node.mover": Moved("targets.memorydb_py.node.moving.mover"),
    "targets.memorydb_py.options": Moved("targets.memorydb_py.configuration"),
    "targets.memorydb_py.questions": Moved("targets.memorydb_py.operator"),
    "targets.memorydb_py.roles": Moved("targets.memorydb_py.topology"),
    "targets.redis_model": Moved("targets.replicated.redis_model.target"),
    "targets.redis_model.server": Moved("targets.replicated.redis_model.node"),
    "targets.redis_model.target": Moved("targets.replicated.redis_model.target"),
    "targets.vanilla": Moved("targets.replicated.vanilla"),
    "harness.cli.exits": Moved("harness.verdicts"),
    "harness.interpreter": Moved("harness.running.interpreter"),
    "harness.progress": Moved("harness.running.progress"),
    "harness.recorder": Moved("harness.history.recorder"),
    "harness.runner": Moved("harness.running.runner"),
    "harness.copied_streams": Moved("harness.probes.streams"),
    "harness.copies": Moved("harness.probes.copies"),
    "harness.credentials": Moved("harness.inputs.credentials"),
    "harness.database": Moved("harness.testing.database"),
    "harness.entries": Moved("harness.results.listing"),
    "harness.gate": Moved("harness.judging.gate"),
    "harness.judge": Moved("harness.judging.judge"),
    "harness.owners": Moved("harness.probes.slot_owners"),
    "harness.parts": Moved("harness.running.assembly"),
    "harness.plan": Moved("harness.running.plan"),
    "harness.recovery": Moved("harness.probes.recovery"),
    "harness.replay": Moved("harness.hunt.replay"),
    "harness.shielded": Moved("harness.environments.shielded"),
    "harness.user_files": Moved("harness.inputs.files"),
    "harness.versions": Moved("harness.running.versions"),
    "harness.world": Moved("harness.running.world"),
    # Names
    "harness.checkers:UNKNOWN": Moved("harness.checkers.verdict:UNKNOWN"),
    "harness.checkers:Valid": Moved("harness.checkers.verdict:Valid"),
    "harness.checkers:Verdict": Moved("harness.checkers.verdict:Verdict"),
    "harness.checkers:worst": Moved("harness.checkers.verdict:worst"),
    "harness.checkers.linearizable:Budget": Moved("harness.checkers.linearizability:Budget", True),
    "harness.checkers.linearizable:check": Moved("harness.checkers.linearizability:check", True),
    "harness.checkers.accounting:SetAccounting": Moved("harness.checkers.claims.set:SetAccounting"),
    "harness.checkers.accounting:CounterAccounting": Moved(
        "harness.checkers.claims.counter:CounterAccounting"
    ),
    "harness.checkers.ttl:AbsentForEver": Moved("harness.checkers.claims.ttl:TimesToLive"),
    "harness.checkers.claims.acknowledged:Measured": Moved(
        "harness.checkers.claims.acknowledged:Measurement"
    ),
    "harness.checkers.claims.acknowledged:OfAcknowledged": Moved(
        "harness.checkers.claims.acknowledged:AcknowledgedOnly"
    ),
    "harness.checkers.claims.acknowledged:Telling": Moved(
        "harness.checkers.claims.acknowledged:TellsDependencies"
    ),
    "harness.checkers.linearizability.entries:Budget": Moved(
        "harness.checkers.linearizability.outcome:Budget"
    ),
    "harness.checkers.linearizability.entries:Outcome": Moved(
        "harness.checkers.linearizability.outcome:Outcome"
    ),
    "harness.checkers.linearizability.entries:budget_of": Moved(
        "harness.checkers.linearizability.outcome:budget_of"
    ),
    "harness.checkers.linearizability.entries:with_indices_mapped": Moved(
        "harness.checkers.linearizability.outcome:with_indices_mapped"
    ),
    "harness.cli.exits:Interrupted": Moved("harness.errors:Interrupted"),
    "harness.cli.exits:OF_VERDICT": Moved("harness.verdicts:CODES"),
    "harness.cli.text:TERMS": Moved("harness.cli.run_output:MAX_TERMS"),
    "harness.cli.text:print_line": Moved("harness.cli.run_output:print_line"),
    "harness.cli.text:print_verdict": Moved("harness.cli.run_output:print_verdict"),
    "harness.judge:judge": Moved("harness.judging.judge:judge", True),
    "harness.nemesis.catalogue:chosen": Moved("harness.nemesis.selection:possible", True),
    "harness.nemesis.catalogue:in_order": Moved("harness.nemesis.selection:in_order"),
    "harness.parts:resolved": Moved("harness.running.resolving:resolved"),
    "harness.plan:complete": Moved("harness.running.plan:complete", True),
    "harness.plan:draw_plan": Moved("harness.running.plan:draw_plan", True),
    "harness.environments.ssh.connection:parse_hosts": Moved(
        "harness.environments.ssh.configured:parse_hosts"
    ),
    "harness.formats.jepsen:read_text": Moved("harness.formats.text:decoded", True),
    "harness.formats.jepsen:write_edn": Moved("harness.formats.exports:write_edn", True),
    "harness.formats.jepsen:write_json": Moved("harness.formats.exports:write_json", True),
    "harness.generators:Reserve": Moved("harness.generators:On", True),
    "harness.models.multi_register:MultiRegister": Moved(
        "harness.models.transactions:Transactions", True
    ),
    "harness.targets:Advised": Moved("harness.targets:SuggestsOptions"),
    "harness.targets:Asked": Moved("harness.targets:TakesCommands"),
    "harness.targets:Audited": Moved("harness.targets:HasAudit"),
    "harness.targets:Doubting": Moved("harness.targets:ReportsDoubts"),
    "harness.targets:Relinks": Moved("harness.targets:ReconnectsSlowly"),
    "harness.targets:Repaired": Moved("harness.targets:HasRepairs"),
    "harness.targets:Seeded": Moved("harness.targets:HasBugs"),
    "harness.workloads.base:Demoted": Moved(
        "harness.checkers.claims.replies:AnsweredByReplica", True
    ),
    "harness.workloads.base:Linearizable": Moved(
        "harness.checkers.linearizability:Linearizable", True
    ),
    "harness.workloads.register:number": Moved("harness.clients.replies:number", True),
    "harness.workloads.transactions:TransactionsWorkload": Moved(
        "harness.workloads.rw_register:RwRegister"
    ),
    "targets.memorydb_py:MemoryDB": Moved("targets.memorydb_py.target:MemoryDB"),
    "targets.memorydb_py.options:Chosen": Moved("targets.memorydb_py.configuration:Configuration"),
    "targets.memorydb_py.options:chosen": Moved("targets.memorydb_py.configuration:configured"),
    "targets.memorydb_py.audit:Collector": Moved("targets.memorydb_py.audit.collector:Collector"),
    "targets.memorydb_py.audit:Copies": Moved("targets.memorydb_py.audit.collector:Copies"),
    "targets.memorydb_py.audit:Replayed": Moved(
        "targets.memorydb_py.audit.reconstruction:Replayed"
    ),
    "targets.memorydb_py.audit:changed_by_moves": Moved(
        "targets.memorydb_py.audit.reconstruction:changed_by_moves"
    ),
    "targets.memorydb_py.audit:replay": Moved("targets.memorydb_py.audit.reconstruction:replay"),
    # Names on the command line
    "harness.workloads/transactions": Moved("rw-register"),
}


class Old:
    """Finds the modules of `TABLE` that no file stands for, as `sys.meta_path` wants it."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> Spec | None:
        return Spec(name, self) if name in TABLE else None  # type: ignore[arg-type]

    def create_module(self, spec: Spec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        module.__path__ = []  # it may have been a package
        module.__getattr__ = names(module.__name__)  # type: ignore[method-assign]


def names(module: str) -> Callable[[str], Any]:
    """Return the `__getattr__` of a module that has lost names, or of one that is itself gone;
    warn that it is, to whoever imports it."""
    whole = TABLE.get(module)
    if whole is not None:
        _warn(module, whole.now, 4)

    def find(name: str) -> Any:
        moved = TABLE.get(f"{module}:{name}")
        if moved is not None and whole is None:
            _warn(f"{module}.{name}", moved.now, 3)
        if moved is None:
            if whole is None or name.startswith("__"):
                raise AttributeError(f"module {module!r} has no attribute {name!r}")
            moved = Moved(f"{whole.now}:{name}")
        place, _, called = moved.now.partition(":")
        if moved.adapted:
            place, called = EARLIER, name
        found = getattr(importlib.import_module(place), called)
        setattr(sys.modules[module], name, found)  # so that this is said once
        return found

    return find


def _warn(old: str, now: str, level: int) -> None:
    warnings.warn(f"{old} has been renamed to {now.replace(':', '.')}", DeprecationWarning, level)


@functools.cache
def current(group: str, name: str) -> str:
    """Return today's name of a class that is registered in an entry point group, or named as
    `module:Class`. Say so on standard error, once, if it is another one than was given."""
    module, _, called = name.partition(":")
    moved = TABLE.get(name if called else f"{group}/{name}")
    if moved is None and called and module in TABLE:
        moved = Moved(f"{TABLE[module].now}:{called}")
    if moved is None or moved.adapted:
        return name
    kind = group.rpartition(".")[2].removesuffix("s")
    from harness.printing import echo  # which programs that only import do not need

    echo(f"note: the {kind} {name} has been renamed to {moved.now}", err=True)
    return moved.now


def adapted(kind: str, made: type) -> type:
    """Return a user's class with the members that it lacks because it was written for an earlier
    release: workloads have named the keys of an operation only since the second."""
    if kind == "workload" and hasattr(made, "apply") and not hasattr(made, "keys_of"):
        older: type = importlib.import_module(EARLIER).workload(made)
        return older
    return made
