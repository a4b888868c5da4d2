"""Redis, Sentinel and Cluster as a reader runs them without the harness; see `history.by_hand`."""

import re
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from harness.history.fault_timeline import FaultSpan
from harness.history.record import RunRecord
from harness.redis.bindings.literal_commands import literal_commands
from harness.redis.version import Version
from harness.wording.by_hand import FaultCommands
from targets.replicated.config.base import REPLACED_PASSWORD
from targets.replicated.config.sentinel import DEFAULT_SENTINELS, PRIMARY_NAME
from targets.replicated.config.server import FILE_OPTIONS
from targets.replicated.config.syntax import Directive

PORT: Final = 6379  # of every process, because each has its own address
FIRST_HOST: Final = 11  # 127.0.0.1 is the address of the clients
DEFAULT_PRIORITY: Final = 100  # the servers' default of replica-priority
_CHOICE: Final = "elect the same replica as the original run"
_STORING_COMMANDS: Final = ("SADD", "RPUSH", "XADD")  # their last argument is a value
_FUNCTIONS: Final = r"""
signal() {{ kill -"$1" -- -"$(cat "$2/pid")"; }}  # SIGNAL NAME: signal a process and its children
stop() {{  # SIGNAL NAME: end a process, and wait for its exit
  local pid=$(cat "$2/pid")
  if [ $1 = KILL ]; then signal KILL $2; else kill -"$1" $pid; fi
  while kill -0 $pid 2>&-; do sleep 0.01; done
}}
send() {{  # NODE COMMAND...: send the commands over one new connection, and print the replies
  local node=$1 IFS=';'; shift
  echo "$node  $* → $(printf '%s\n' "$@" | timeout 30 {cli} --no-raw -h ${{!node}} | paste -sd ';')" |
    tr -s _  # abbreviates the padding of values
}}
await() {{  # NODE PATTERN COMMAND: repeat the command until its reply matches
  for _ in $(seq 1200); do {cli} -h ${{!1}} $3 2>&1 | grep -q "$2" && return; sleep 0.1; done
  echo "$1: $3 never returned $2"; exit 1
}}
start() {{  # NAME: start a process in its own folder, where it keeps its files and its log
  mkdir -p $1/data; [ -f $1/conf ] || cp ../{file} $1/conf
  {server} "$PWD/$1/conf"{role} \
    --dir "$PWD/$1/data" --daemonize yes --pidfile "$PWD/$1/pid" --logfile "$PWD/$1/log" \
    --port {port} --bind ${{!1}}{source} || exit
  await $1 PONG PING
}}"""  # noqa: E501
_PROBE: Final = r"""
probe() {{  # KEY NODE...: write to whichever node is the primary, and print each outage
  local key=$1 last=$(date +%s%3N) failed=; shift
  until [ -e done ]; do
    if for node; do timeout 0.3 {cli} -h ${{!node}} SET $key 1 2>&1; done | grep -qx OK; then
      [ $failed ] && echo "$*  writes failed for $(($(date +%s%3N) - last)) ms"
      last=$(date +%s%3N) failed=
    else failed=1; fi
    sleep 0.05
  done
  [ -z $failed ] || echo "$*  writes still fail after $(($(date +%s%3N) - last)) ms"
}}"""


def can_describe(record: RunRecord) -> bool:
    """Return whether the harness started the run's servers, all from one binary.

    A script must not pass the file of an option to its servers unfiltered, and no run stores it.
    """
    if any(name.lower() in FILE_OPTIONS for name in record.spec.options):
        return False
    nodes = [node for shard in record.found.shards for node in shard.nodes] if record.found else []
    has_own_names = all(re.fullmatch(r"n\d+", node) for node in nodes)
    is_mixed = "=" in (record.spec.binary or "")
    return bool(nodes and record.target.binary) and has_own_names and not is_mixed


class PlainReplication:
    """A primary with replicas, which an operator promotes.

    Args:
        settings: The harness's own settings in the run.
        own_options: The target's options that are no directives.
    """

    routes_by_key = False
    log_patterns: Mapping[str, Sequence[str]] = {
        "promotion": (
            r"\+elected-leader|as failing|FAIL message received",
            r"(MASTER|PRIMARY) MODE enabled|Failover election won|Taking over",
            r"\+switch-master",
        ),
        "demotion": (
            r"REPLICAOF \S+ enabled|Configuration change detected",
            "Partial resynchronization not accepted|Full resync from",
        ),
        "healing": ("DB loaded from|keys loaded",),
    }
    _file = "redis.conf"
    _role = f' $([ $1 = $primary ] || echo "--replicaof ${{!primary}} {PORT}")'

    def __init__(
        self, record: RunRecord, settings: Mapping[str, list[str]], own_options: Collection[str]
    ) -> None:
        assert record.found is not None, "see can_describe"
        self._record, self._shards = record, record.found.shards
        self._version = Version.parse(record.target.version)
        product = "valkey" if self._version.kind == "valkey" else "redis"
        self.programs: Sequence[str] = (f"{product}-server", f"{product}-cli")
        self._nodes = sorted(
            (node for shard in self._shards for node in shard.nodes), key=lambda n: int(n[1:])
        )
        self.processes: Sequence[str] = self._nodes
        given = {
            name: text for name, text in record.spec.options.items() if name not in own_options
        }
        arguments = {name: value for name, value in settings.items() if name != "daemonize"}
        arguments |= {name: shlex.split(text) or [""] for name, text in given.items()}
        lines = [Directive("", name, tuple(each)).readable for name, each in arguments.items()]
        self.files: Mapping[str, Sequence[str]] = {"redis.conf": [*self._own("config"), *lines]}
        self.options: Sequence[str] = list(given)

    def _own(self, field: str) -> list[str]:
        """Return the lines of a user's file. The script's servers need no password."""
        lines = self._record.target.config_files.get(field, "").splitlines()
        return [each for each in lines if REPLACED_PASSWORD not in each]

    def setup(self) -> list[str]:
        server, cli = self.programs
        # Earlier versions connect from their first `bind` address.
        has_source = self._version.since((7, 0), (0, 0))
        functions = _FUNCTIONS.format(
            server=server,
            cli=cli,
            file=self._file,
            role=self._role,
            port=PORT,
            source=" --bind-source-addr ${!1}" if has_source else "",
        )
        hosts = enumerate(self.processes, FIRST_HOST)
        return [
            f"# Each process has its own address, with the port {PORT}",
            " ".join(f"{name}=127.0.0.{number}" for number, name in hosts),
            *functions.strip().splitlines(),
            "",
            "# The topology",
            *self._form_topology(),
            "sleep 2  # a new replica receives writes only after its first acknowledgement",
        ]

    def _form_topology(self) -> list[str]:
        return [
            f"primary={self._shards[0].primary}",
            _for_each(self._nodes, "start $name"),
            *self._await_replicas(),
        ]

    def _await_replicas(self) -> list[str]:
        replicas = [node for shard in self._shards for node in shard.replicas]
        command = "await $name link_status:up 'INFO replication'"
        return [_for_each(replicas, command)] if replicas else []

    def send(
        self,
        node: str,
        labels: Sequence[str],
        how: str | None,
        *,
        to_replica: bool,
        padding: Callable[[int], int],
    ) -> str | None:
        commands = literal_commands(labels, how)
        if commands is None or node not in self._nodes:
            return None
        mode = ["READONLY"] if to_replica and self.routes_by_key else []
        words = (self._quote_and_pad(each, padding) for each in commands)
        return " ".join(["send", node, *mode, *words])

    def _quote_and_pad(self, command: str, padding: Callable[[int], int]) -> str:
        """Return a command as a word of Bash, with its value as long as it was in the run."""
        spec = self._record.spec
        name, last = command.partition(" ")[0], command.rpartition(" ")[2]
        # Other workloads also use SET for bare numbers, such as balances.
        is_stored = name in _STORING_COMMANDS or (name, spec.workload) == ("SET", "register")
        length = padding(int(last)) if is_stored else 0
        suffix = f"$(printf %{length}s | tr ' ' _)" if length else ""
        return shlex.quote(command) + suffix

    def reload(self, node: str) -> FaultCommands:
        """A restart would let a replica resynchronize, which hides what its file holds."""
        settings = f"{{ cat ../redis.conf; echo enable-debug-command yes; }} >{node}/conf"
        return FaultCommands(
            [f"send {node} 'DEBUG DIGEST' 'DEBUG LOADAOF' 'DEBUG DIGEST'", f"tail -n 5 {node}/log"],
            prepare=[f"mkdir -p {node}; {settings}"] if self._version.since((7, 0), (0, 0)) else [],
        )

    def probe_writes(self) -> FaultCommands:
        function = _PROBE.format(cli=self.programs[1]).strip().splitlines()
        probes = [
            f"probe {each.key_with_prefix('probe')} {' '.join(each.nodes)} &"
            for each in self._shards
            if each.slots
        ]
        return FaultCommands([*function, *probes], ["touch done"])

    def prefer(self, node: str) -> list[str]:
        return []

    def request_promotion(self, fault: FaultSpan, node: str) -> FaultCommands | None:
        old = fault.details.get("old")
        if node not in self._nodes or old not in self._nodes:
            return None
        if fault.facts.built_in == "server-failover":
            request = [
                f'send {old} "FAILOVER TO ${node} {PORT} TIMEOUT 5000"',
                *self.await_role(node, primary=True),
            ]
            at_once, later = [each for each in self._nodes if each not in (old, node)], []
        elif fault.facts.built_in == "failover":
            request = [f"send {node} 'REPLICAOF NO ONE'"]
            at_once = fault.details.get("repointed", [])
            later = [each for each in fault.effect.get("repointed", []) if each not in at_once]
        else:
            return None
        follow = f'send {{}} "REPLICAOF ${{{{!primary}}}} {PORT}"'.format
        return FaultCommands(
            [*request, f"primary={node}", *map(follow, at_once)], [*map(follow, later)]
        )

    def await_role(self, node: str, *, primary: bool) -> list[str]:
        return [f"await {node} role:{'master' if primary else 'slave'} 'INFO replication'"]


class PlainSentinel(PlainReplication):
    """A primary with replicas and Sentinels. All of them rewrite their configuration files."""

    _file = "$([[ $1 = sentinel* ]] && echo sentinel || echo redis).conf"
    _role = " $([[ $1 = sentinel* ]] && echo --sentinel)"

    def __init__(
        self, record: RunRecord, settings: Mapping[str, list[str]], own_options: Collection[str]
    ) -> None:
        super().__init__(record, settings, own_options)
        found = {each.name: each.value for each in record.target.settings}
        self._sentinels = [f"sentinel{i + 1}" for i in range(self._count_sentinels(found))]
        self.processes = [*self._nodes, *self._sentinels]
        self._priority = DEFAULT_PRIORITY
        timeouts = "down-after-milliseconds", "failover-timeout"
        written = tuple(f"sentinel {name} " for name in ("monitor", *timeouts))
        primary = f"127.0.0.{FIRST_HOST + self._nodes.index(str(self._shards[0].primary))}"
        lines = [
            "protected-mode no",
            f"sentinel monitor {PRIMARY_NAME} {primary} {PORT} {found['quorum']}",
            *(f"sentinel {name} {PRIMARY_NAME} {found[name]}" for name in timeouts),
            *(each for each in self._own("sentinel_config") if not each.startswith(written)),
        ]
        self.files = {**self.files, "sentinel.conf": lines}
        self.options = [*self.options, *timeouts, "quorum", "sentinels", "failover"]

    def _count_sentinels(self, found: Mapping[str, str]) -> int:
        """See `SentinelConfig`, which derives the number from the quorum of a file."""
        given = self._record.spec.options
        is_implied = "sentinel_config" in self._record.target.config_files and "quorum" not in given
        implied = 2 * int(found["quorum"]) - 1 if is_implied else 0
        return int(given.get("sentinels", max(DEFAULT_SENTINELS, implied)))

    def _form_topology(self) -> list[str]:
        shard = self._shards[0]
        follow = f"send $name \"REPLICAOF ${shard.primary} {PORT}\" 'CONFIG REWRITE'"
        known = f"slaves={len(shard.replicas)},sentinels={len(self._sentinels)}"
        return [
            _for_each(self._nodes, "start $name"),
            *([_for_each(shard.replicas, follow)] if shard.replicas else []),
            *self._await_replicas(),
            _for_each(self._sentinels, "start $name"),
            _for_each(self._sentinels, f"await $name {known} 'INFO sentinel'"),
        ]

    def prefer(self, node: str) -> list[str]:
        """Sentinels choose among equal replicas by their random run ids."""
        if len(self._nodes) < 3:
            return []
        self._priority -= 1
        return [f"send {node} 'CONFIG SET replica-priority {self._priority}'  # {_CHOICE}"]

    def request_promotion(self, fault: FaultSpan, node: str) -> FaultCommands | None:
        if fault.facts.built_in not in ("failover", "server-failover"):
            return None
        mode = " COORDINATED" if self._record.spec.options.get("failover") == "coordinated" else ""
        return FaultCommands([f"send sentinel1 'SENTINEL FAILOVER {PRIMARY_NAME}{mode}'"])


class PlainCluster(PlainReplication):
    """A cluster. Each node stores its role in its nodes.conf."""

    routes_by_key = True
    _role = ""

    def __init__(
        self, record: RunRecord, settings: Mapping[str, list[str]], own_options: Collection[str]
    ) -> None:
        super().__init__(record, settings, own_options)
        self.options = [*self.options, "shards"]

    def _form_topology(self) -> list[str]:
        lines = [f"bus_port={PORT + 10_000}", _for_each(self._nodes, "start $name")]
        for epoch, shard in enumerate(self._shards, 1):
            slots = " ".join(str(slot) for bounds in shard.slots for slot in bounds)
            commands = f"'CLUSTER SET-CONFIG-EPOCH {epoch}' 'CLUSTER ADDSLOTSRANGE {slots}'"
            lines.append(f"send {shard.primary} {commands}")
        first, *others = self._nodes
        if others:
            lines.append(_for_each(others, f'send $name "CLUSTER MEET ${first} {PORT}"'))
        for shard in self._shards:
            primary_id = f"$({self.programs[1]} -h ${shard.primary} CLUSTER MYID)"
            lines += [f'await {n} ^OK "CLUSTER REPLICATE {primary_id}"' for n in shard.replicas]
        checks = ["await $name cluster_state:ok 'CLUSTER INFO'"]
        if replicas := [node for shard in self._shards for node in shard.replicas]:
            known = "await $name \"${!replica}:.*slave\" 'CLUSTER NODES'"
            checks.append(_for_each(replicas, known, "replica"))
        return [*lines, *(_for_each(self._nodes, each) for each in checks), *self._await_replicas()]

    def prefer(self, node: str) -> list[str]:
        """Replicas with equal offsets request votes after random delays."""
        nodes = next((each.nodes for each in self._shards if node in each.nodes), ())
        setting = "CONFIG SET cluster-replica-no-failover"
        lines = [f"send {each} '{setting} {'no' if each == node else 'yes'}'" for each in nodes]
        return [f"# {_CHOICE}", *lines] if len(nodes) > 2 else []

    def request_promotion(self, fault: FaultSpan, node: str) -> FaultCommands | None:
        command = str(fault.details.get("how"))
        if fault.facts.built_in == "server-failover":  # a background request records no command
            command, node = "CLUSTER FAILOVER", node or str(fault.details.get("asked_for"))
        if node not in self._nodes or not command.startswith("CLUSTER FAILOVER"):
            return None
        return FaultCommands([shlex.join(["send", node, command])])


def _for_each(names: Sequence[str], command: str, variable: str = "name") -> str:
    return f"for {variable} in {' '.join(names)}; do {command}; done"
