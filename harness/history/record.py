"""The schemas of a run's files other than the history: test.json and hashes.json.

Only `harness.results.Run` writes and reads these files. The schema of results.json is defined in
`results`, so that checking a history file need not import `Spec`.
"""

from typing import Any, Final

import msgspec

from harness.history.faults import FaultFacts
from harness.history.schema.config_findings import ConfigFinding
from harness.history.schema.deployment import DeploymentComparison
from harness.history.schema.requirements import AppliedRule, Requirements
from harness.inputs.known_secrets import with_fields
from harness.inputs.stored_secrets import SecretHider
from harness.spec import Spec
from harness.topology import Shard

# The format of a run's folder. Increment it when stored data changes its meaning, and add a step to
# `harness.history.migrations.records`.
FORMAT: Final = 2
RELEASE: Final = "0.11.0.dev0"  # as in pyproject.toml; reading package metadata is slow
SET_BY_HARNESS: Final = "harness"
SET_BY_OPTION: Final = "--option"


class PlannedFault(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One scheduled fault.

    Attributes:
        at_s: When it is injected, in seconds after the clients start.
        arguments: Its parameters, randomly generated or set by the user.
        until_s: When it is healed, in seconds after the clients start.
    """

    at_s: float
    fault: str
    arguments: dict[str, Any] = {}
    until_s: float


class PlannedOperation(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """One scheduled client operation. The fields not listed here are the same as in `Op`.

    Attributes:
        at_s: When the operation is invoked, in seconds after the clients start. A busy client
            invokes it as soon as it is free.
        client: The number of the client, starting at 0.
    """

    at_s: float
    client: int
    f: str
    value: Any = None
    node: str | None = None
    how: str | None = None


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The schedule of a run.

    Attributes:
        faults: The faults, in order of time.
        no_room: Requested kinds of fault that did not fit into the time limit.
        operations: The client operations until the time limit; None if the workload generates them.
        written_victims: For a plan that a user wrote, the victim that each fault names, or "" if it
            names none. None for a plan that the harness generated.
        is_final: The plan repeats a run, and gets no extra faults that --overtime does not allow.
        overtime_faults: The extra faults of the run that the plan repeats.
    """

    faults: tuple[PlannedFault, ...] = ()
    no_room: tuple[str, ...] = ()
    operations: tuple[PlannedOperation, ...] | None = None
    written_victims: tuple[str, ...] | None = None
    is_final: bool = False
    overtime_faults: tuple[PlannedFault, ...] = ()

    @property
    def kinds(self) -> list[str]:
        """The kinds of fault in the plan, each once, in the order in which they first occur."""
        return list(dict.fromkeys(fault.fault for fault in self.faults))


class Setting(msgspec.Struct, frozen=True):
    """A server setting at the start of a run.

    Attributes:
        name: The setting. A name repeats if the nodes' values differ.
        value: Its value.
        origin: Who set it: `FILE:LINE`, `--option`, `harness` or `server default`. Empty if the
            harness did not configure the servers.
        nodes: The processes that reported this value; empty if it applies to all.
        observed: Whether the servers reported the value. Otherwise it is the configured value.
        warning: How a value that the harness chose affects the results.
    """

    name: str
    value: str
    origin: str = ""
    nodes: list[str] = []
    observed: bool = False
    warning: str = ""


class Replacement(msgspec.Struct, frozen=True):
    """A directive in the user's configuration file that the harness replaced or left out.

    Its value is not stored, because it may be a secret.

    Attributes:
        origin: The directive's position, as `FILE:LINE`; `harness` if the file omits it.
        reason: What the harness did instead, or why.
    """

    name: str
    origin: str
    reason: str


class TargetInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The system under test, as described in the results.

    Attributes:
        clock_error_ms: The largest error of a node's clock when no fault changes it.
        consistency: The consistency model that the database claims; see `Features.consistency`.
        min_lease_ms: The shortest TTL that the database grants for a lock.
        missing: The commands that the server lacks or that --without excludes, each with what was
            not checked as a result. Only the commands that the run could use are probed.
        denied: The ACL rule that the user lacks, for each missing command that was only denied.
        answers_as: The product and version whose replies are expected; empty for `version`.
        stand_in: A notice that another product ran because the requested one is not installed.
        settings: The settings that affect safety. A name repeats if the nodes' values differ.
        config_sha256: A hash of the directives that the servers received from the user's files,
            which contain no secret; empty without such files.
        replaced: The directives of the user's configuration files that did not apply.
        config_files: The directives that applied, without secrets, as the text of a file for each
            of the options `config` and `sentinel_config`.
        findings: What the harness noticed, supplied or repaired in the configuration.
        warnings: The sentences of `findings`, and warnings about the servers' replies.
        auxiliary_processes: What each process does that is not a node, by name. Reports show this,
            because faults name these processes.
    """

    target: str
    version: str
    binary: str | None = None
    options: dict[str, str] = {}
    clock_error_ms: int = 10
    consistency: str = ""
    min_lease_ms: int = 0
    missing: dict[str, list[str]] = {}
    answers_as: str = ""
    denied: dict[str, str] = {}
    stand_in: str = ""
    settings: list[Setting] = []
    config_sha256: str = ""
    replaced: list[Replacement] = []
    config_files: dict[str, str] = {}
    findings: list[ConfigFinding] = []
    warnings: list[str] = []
    auxiliary_processes: dict[str, str] = {}

    @property
    def common_settings(self) -> dict[str, str]:
        """The values that are in force on all nodes, by name."""
        return {each.name: each.value for each in self.settings if not each.nodes}

    @property
    def saves_nothing(self) -> bool:
        """Whether the settings show that no primary writes its data to disk by itself."""
        found = {(each.name, each.value) for each in self.settings}
        saves = [value for name, value in found if name == "save"]
        has_log = any(name == "appendonly" and value != "no" for name, value in found)
        saves_for_replicas = ("repl-diskless-sync", "no") in found
        return bool(saves) and not (any(saves) or has_log or saves_for_replicas)


class UnevenTimings(msgspec.Struct, frozen=True, kw_only=True):
    """The timings with which a hunt leaves replicas at different offsets, and splits messages.

    Attributes:
        replication_delay_ns: The largest further delay of a link between two nodes.
        stagger_ns: The time over which a fault reaches the links that it affects.
        backoff: Whether TCP doubles its wait between retransmissions.
        short_reads: Whether a server's read may return only a part of the received bytes.
    """

    replication_delay_ns: int = 0
    stagger_ns: int = 0
    backoff: bool = False
    short_reads: bool = False


class SimulatedBinaries(msgspec.Struct, frozen=True, kw_only=True):
    """The real servers that a simulation ran, and the network that it modelled for them.

    Attributes:
        versions_by_sha256: The product and version of each binary. A run replays only with the
            same binaries.
        latency_ns: The minimum one-way delay of every link.
        jitter_ns: The largest random delay that is usually added to it.
        spread_ns: The most by which the latency of a link exceeds `latency_ns`.
    """

    versions_by_sha256: dict[str, str]
    latency_ns: int
    jitter_ns: int
    spread_ns: int = 0
    timings: UnevenTimings = UnevenTimings()


class Zones(msgspec.Struct, frozen=True, kw_only=True):
    """The availability zones of a simulation, which are numbered from 1.

    Attributes:
        round_trip_ns: What a round trip between two zones takes longer than one inside a zone.
        hosts: The zone of each host. A node's host has the node's name. Regional hosts are omitted.
        client_hosts: The zone of each client host.
        clients: The client host of each client.
    """

    round_trip_ns: int
    hosts: dict[str, int]
    client_hosts: dict[str, int]
    clients: list[str] = []

    def of_process(self, process: int | str) -> int | None:
        """Return the zone of the client that has this process number in the history, if known."""
        if isinstance(process, str) or not self.clients:
            return None
        return self.client_hosts.get(self.clients[process % len(self.clients)])


class EnvironmentInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The environment in which a run's nodes ran.

    Attributes:
        addresses: The address of each node that is on a real network, by node name.
        caveats: What this environment leaves untested.
        binaries: Set if the run simulated real servers, rather than Python models.
        zones: Set if the run simulated availability zones.
    """

    environment: str
    simulated: bool = False
    addresses: dict[str, str] = {}
    caveats: list[str] = []
    binaries: SimulatedBinaries | None = None
    zones: Zones | None = None

    @property
    def runs_models(self) -> bool:
        """Whether the servers were Python models in the simulator."""
        return self.simulated and self.binaries is None


class Promise(msgspec.Struct, frozen=True):
    """A target's guarantee under one kind of fault.

    Attributes:
        says: The guarantee, or the reason why there is none.
        binds: False if nothing is guaranteed, so that the fault's effects are only measured.
    """

    says: str
    binds: bool = True


class ResolvedSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The properties of a run's target, workload and faults at the time of the run.

    They are stored so that later code changes cannot alter the run's verdict. None, or a missing
    entry in `harms`, means the current definition.

    Attributes:
        classes: The target, environment and workload, as `module:Class`.
        promises: The target's guarantees; see `Features`.
        minimum: The required number of successful operations, by kind.
        harms: What each kind of fault may damage: `disks`, `memory` or `slots`.
        facts: What checks know about each kind of fault. Query it with `fault_table.facts_of`.
        claims: The workload's checks.
        invariants: Whether processes checked internal invariants.
        under: The target's declared guarantee under each kind of fault.
        protocol: The protocol plug-in, such as `redis`, that turned the workload's operations into
            commands; empty if the target's own `Client` did.
        fails_over: Whether the run watches for the automatic failovers that the target promises.
        manual_failover: How the fault `failover` replaces the primary; see `Features`.
        failover_timeout_ms: When an automatic failover begins; see `Features`.
        reloads: Whether the run ends by reloading the files of its simulated real servers.
        survives_node_loss: False if, by design, writes wait for a stopped primary to return.
        configured_hold_s: How long a fault must last to outlast the configuration's timeouts.
    """

    classes: dict[str, str] = {}
    promises: list[str] | None = None
    minimum: dict[str, int] | None = None
    harms: dict[str, list[str]] = {}
    facts: dict[str, FaultFacts] = {}
    claims: list[str] = []
    invariants: bool = False
    under: dict[str, Promise] = {}
    protocol: str = "redis"
    # The optional inspections, such as comparing replicas, that the database's class does not
    # implement; see `Probes.unchecked`.
    unchecked: list[str] = []
    fails_over: bool = False
    manual_failover: str = ""
    failover_timeout_ms: int = 0
    reloads: bool = False
    survives_node_loss: bool = True
    configured_hold_s: float = 0


class DiscoveredServers(msgspec.Struct, frozen=True, kw_only=True):
    """The topology and settings that the servers reported at the start.

    Attributes:
        settings: The settings that affect safety, by node, for servers that expose them.
    """

    shards: list[Shard] = []
    settings: dict[str, dict[str, str]] = {}


class LeadingViolation(msgspec.Struct, frozen=True, kw_only=True):
    """Identifies the violation for which a hunt, `shrink` or a self-test stored a run.

    See `ViolationRecord` for the fields.
    """

    check: str
    id: str
    cause: str = ""
    start_ns: int | None = None


class RunRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The content of test.json: everything needed to check or replay a run.

    Attributes:
        command: The command line that repeats the run.
        faults: The kinds of fault in `plan`.
        no_room: Requested kinds of fault that did not fit into the time limit.
        operations: The planned client operations, if any.
        started: The start time, in ISO 8601.
        versions: The versions of Python, the libraries and the code.
        volatile: Why the target loses data when its processes exit, if faults kill them.
        compares: Whether the nodes' data is compared at the end.
        prefix: The prefix of every key.
        nodes: The node names; empty for the default n1, n2, and so on.
        remedies: Advice on target options that would prevent the damage from the faults.
        asked: The properties of the target, workload and faults that `spec` names.
        found: The servers' topology and settings; None until they have started.
        clients_began: Time zero of the history, in ISO 8601, in the machine's time zone and on the
            clock of the logs. A simulated clock starts in 1970.
        sooner: Advice on options that would speed up failover.
        extended_to_s: The end of the overtime, if the run needed any.
        overtime_faults: The faults that were added to `plan` in overtime.
        suggested_options: The `--option` values for each piece of advice and for `volatile`.
        follow_ups: The changes to `spec` that advice may suggest, by purpose; see
            `running.building.follow_ups`.
        deployment: Existing servers before and after a run with faults; otherwise None.
        requirements: What the run must satisfy; if None, `spec` implies it.
        minimized: Whether `harness shrink` wrote the run. The paths of its plan and configuration
            are then relative to its folder.
        password_variables: The environment variables that must supply the run's login to repeat it.
        written_victims: See `Plan`.
        applied: The options besides `spec` that decided the exit code.
        leading: The violation that the outputs lead with; None for the most severe one.
    """

    format: int = FORMAT
    spec: Spec
    command: str
    faults: list[str] = []
    plan: list[PlannedFault] = []
    no_room: list[str] = []
    operations: list[PlannedOperation] | None = None
    started: str = ""
    target: TargetInfo
    environment: EnvironmentInfo
    versions: dict[str, str] = {}
    volatile: str | None = None
    compares: bool = False
    prefix: str = "h:"
    nodes: list[str] = []
    remedies: list[str] = []
    asked: ResolvedSpec | None = None
    found: DiscoveredServers | None = None
    clients_began: str = ""
    sooner: str = ""
    suggested_options: dict[str, dict[str, str]] | None = None
    extended_to_s: float | None = None
    overtime_faults: list[PlannedFault] = []
    follow_ups: dict[str, dict[str, Any]] = {}
    deployment: DeploymentComparison | None = None
    requirements: Requirements | None = None
    password_variables: list[str] = []
    written_victims: list[str] | None = None
    minimized: bool = False
    applied: AppliedRule = AppliedRule()
    leading: LeadingViolation | None = None

    def without_secrets(self, hider: SecretHider | None = None) -> RunRecord:
        """Return the record to store or show, in which placeholders replace the secrets."""
        hider = hider or SecretHider()
        spec = self.spec.without_secrets(hider)
        record: RunRecord = _with_hidden_settings(self, hider)
        command = self.command if spec is self.spec else spec.command()
        return msgspec.structs.replace(record, spec=spec, command=command)

    def for_publication(self) -> RunRecord:
        """Return the record for the job's summary, JUnit and the report, which others read.

        No rule recognizes every secret, so these omit the values of an application's variables.
        """
        variables = SecretHider().variables(self.spec.application_variables)
        if variables == self.spec.application_variables:
            return self
        spec = msgspec.structs.replace(self.spec, application_variables=variables)
        return msgspec.structs.replace(self, spec=spec, command=spec.command())

    @property
    def survives_node_loss(self) -> bool:
        """False if, by design, writes wait for a stopped primary to return."""
        return len(self.nodes) != 1 and (self.asked is None or self.asked.survives_node_loss)

    @property
    def whole_plan(self) -> Plan:
        """The run's faults and operations as a `Plan` that another run can execute."""
        operations = None if self.operations is None else tuple(self.operations)
        return Plan(
            faults=tuple(self.plan),
            no_room=tuple(self.no_room),
            operations=operations,
            is_final=not self.overtime_faults,
            overtime_faults=tuple(self.overtime_faults),
        )

    @property
    def omissions(self) -> list[str]:
        """The warnings about commands that were left out, and about what was not checked."""
        missing, warnings = self.target.missing, []
        denied, excluded = self.target.denied, self.spec.without
        rules = " ".join(dict.fromkeys(denied.values()))
        names_by_reason = {
            "the server does not support": [n for n in missing if n not in (*denied, *excluded)],
            f"the ACL user lacks {rules} and may not send": [n for n in missing if n in denied],
            "--without excludes": [n for n in missing if n in excluded],
        }
        for why, names in names_by_reason.items():
            if names:
                unchecked = "; ".join(dict.fromkeys(w for name in names for w in missing[name]))
                result = f". Not checked as a result: {unchecked}" if unchecked else ""
                warnings.append(f"{why} {', '.join(names)}{result}")
        return warnings


def _with_hidden_settings(value: Any, hider: SecretHider) -> Any:
    """Hide the secrets in all named values of a record, such as the parameters of its faults.

    Its other texts are the harness's own, and lose any secret that they quote when they are stored.
    """
    if isinstance(value, Spec | PlannedOperation | ResolvedSpec):  # hidden already, or generated
        return value
    if isinstance(value, Setting):
        return with_fields(value, {"value": hider.setting(value.name, value.value)})
    if isinstance(value, msgspec.Struct):
        fields = msgspec.structs.asdict(value)
        fields.pop("config_files", None)  # their passwords are stand-ins, which a replay needs
        return with_fields(value, {k: _with_hidden_settings(v, hider) for k, v in fields.items()})
    if isinstance(value, dict):
        return {
            k: hider.setting(k, v) if isinstance(v, str) else _with_hidden_settings(v, hider)
            for k, v in value.items()
        }
    if isinstance(value, list):
        return [_with_hidden_settings(each, hider) for each in value]
    return value


class Hashes(msgspec.Struct, frozen=True, kw_only=True):
    """The content of hashes.json, which is identical for two simulated runs with the same seed.

    Attributes:
        history: The hash of the history.
        trace: The hash of the simulator's trace.
        events: The number of lines in the trace.
    """

    history: str
    trace: str
    events: int
