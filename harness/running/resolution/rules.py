"""The rules on which options suit which parts. Each raises `UsageError` and has no side effects.

`resolve` applies the rules that need only classes. `build` applies the others as it creates each
part, because existing servers determine their nodes and features. `Spec` validates whatever depends
on no part.
"""

from collections.abc import Collection, Sequence
from pathlib import Path

from harness.client import WriteConcern
from harness.db import Database, features_of
from harness.environments.protocol import CanStart, Environment, EnvironmentClass, runs_models
from harness.errors import UsageError
from harness.inputs.credentials import Credentials
from harness.inputs.files import require_small_file
from harness.inputs.unknown_names import UnknownName
from harness.nemesis.protocol import Fault
from harness.running.resolution.client_kind import client_kind
from harness.spec import FLAGS, Spec
from harness.violations.checks import CHECKS
from harness.wording.sentences import format_count
from harness.workloads.base import Workload, require_suitable_target
from harness.workloads.tunables import parse_tunables


def check_environment_class(spec: Spec, environment: EnvironmentClass) -> None:
    declared = getattr(environment, "options", {})
    for name in spec.env_options.keys() - declared.keys():
        available = ", ".join(declared) or "none"
        raise UsageError(
            f"--env-option {name}: unknown option for --env {spec.environment} "
            f"(available: {available})"
        )


def check_latency_limit(spec: Spec, environment: EnvironmentClass) -> None:
    if spec.max_p99_s is not None and environment.simulated and not runs_models(environment):
        raise UsageError(
            "--max-p99 cannot be checked, because the latencies of simulated servers are modelled; "
            "use --env local"
        )


def check_clients(spec: Spec, environment: EnvironmentClass) -> None:
    if spec.client_processes is not None and environment.simulated:
        raise UsageError(
            "--client-processes cannot be used in a simulation, which runs in a single process; "
            "use --env local"
        )
    if not spec.client_program:
        return
    if environment.simulated:
        raise UsageError("--driver cannot connect to simulated servers: use --env local")
    if spec.client_processes is not None:
        raise UsageError("--driver already has a process per client: remove --client-processes")


def check_bug(spec: Spec, bugs: Collection[str]) -> None:
    if spec.bug is not None and not bugs:
        raise UsageError(
            f"--bug: target {spec.target} has no deliberate bugs; `harness list` shows the "
            "available bugs"
        )
    if spec.bug is not None and spec.bug not in bugs:
        raise UnknownName("bug", spec.bug, bugs, spec.target)


def check_timeout(spec: Spec, concern: WriteConcern | None) -> None:
    if concern and spec.timeout_s is not None and spec.timeout_s < concern.least_timeout_s:
        raise UsageError(
            f"--write-concern requires a --timeout of at least {concern.least_timeout_s:g} s, "
            "because the server can take that long to confirm a write"
        )


def has_short_timeout(spec: Spec, concern: WriteConcern | None) -> bool:
    """Return whether --timeout may expire before a healthy server confirms a write."""
    return bool(concern and spec.timeout_s and spec.timeout_s < concern.sufficient_timeout_s)


def check_tls_files(spec: Spec) -> None:
    if spec.tls_key is not None and spec.tls_cert is None:
        raise UsageError("--tls-key requires the key's certificate: pass it with --tls-cert")
    for name in ("tls_ca", "tls_cert", "tls_key"):
        if (file := getattr(spec, name)) is None:
            continue
        if not Path(file).is_file():
            raise UsageError(f"--{FLAGS[name]} {file}: file not found")
        try:
            require_small_file(file)
        except OSError as e:
            raise UsageError(f"--{FLAGS[name]} {file}: {e.strerror}") from e
    if spec.tls_ca is not None and not _is_loadable(Credentials(tls_ca=spec.tls_ca)):
        raise UsageError(f"--tls-ca {spec.tls_ca}: the file must contain PEM certificates")
    cert, key = spec.tls_cert, spec.tls_key
    if cert is not None and not _is_loadable(Credentials(tls_cert=cert, tls_key=key)):
        problem = "expected a PEM certificate and its private key, without a passphrase"
        if key is None:
            raise UsageError(f"--tls-cert {cert}: {problem}; pass a separate key with --tls-key")
        raise UsageError(f"--tls-cert {cert} and --tls-key {key}: {problem}")


def _is_loadable(credentials: Credentials) -> bool:
    try:
        credentials.context()
    except OSError:
        return False
    return True


def check_workload(spec: Spec, workload: Workload, target: Database) -> None:
    parse_tunables(spec.workload, workload.tunables, spec.workload_options)
    for name in spec.gate:
        # With --allow-unknown, a misspelt id would pass every run.
        if name not in (known := {**CHECKS, **workload.claims()}):
            raise UnknownName("check", name, known)
    if needed := target.features.unsupported_workloads.get(spec.workload):
        raise UsageError(
            f"--workload {spec.workload} needs {needed}, which target {spec.target} does not "
            "support; choose another workload or target"
        )
    require_suitable_target(workload, spec.workload, target)
    if spec.client_processes is not None and not workload.independent_keys:
        raise UsageError(
            f"--client-processes cannot be used with workload {spec.workload}, whose clients "
            "share state; use --workload register, set, counter, bank, lock, list-append or "
            "rw-register"
        )


def check_config_files(spec: Spec, target: type[Database], environment: EnvironmentClass) -> None:
    """Raise `UsageError` for a configuration file that the run would ignore."""
    for flag, path, targets in (
        ("--config", spec.config, "redis, valkey, sentinel or cluster"),
        ("--sentinel-config", spec.sentinel_config, "sentinel"),
        ("--acl-file", spec.acl_file, "memorydb"),
    ):
        if path is None:
            continue
        if spec.program is not None or not hasattr(environment, "start"):
            raise UsageError(
                f"{flag} cannot be used with running servers or with --command, because the "
                f"harness does not configure those servers; remove {flag}"
            )
        if flag not in features_of(target).config_flags:
            raise UsageError(
                f"{flag} cannot be used with target {spec.target}; pass --target {targets}"
            )


def check_target(spec: Spec, target: Database) -> None:
    if spec.clients is not None and target.features.client_discovery:
        raise UsageError(
            f"--clients cannot be used with target {spec.target}, whose clients discover the "
            "primary by querying the servers"
        )
    if spec.key_prefix and not target.protocol:
        raise UsageError(
            "--key-prefix applies only to servers that speak the Redis protocol, not to target "
            f"{spec.target}; remove it"
        )


def check_environment(spec: Spec, env: Environment, target: type[Database]) -> None:
    if spec.nodes is not None and len(env.nodes) != spec.nodes:
        raise UsageError(
            f"--nodes {spec.nodes} does not match the "
            f"{format_count(len(env.nodes), 'node')} of --env "
            f"{env.name}; remove --nodes"
        )
    if isinstance(env, CanStart):
        _reject_login_options(spec, creates_user=features_of(target).creates_user)


def _reject_login_options(spec: Spec, *, creates_user: bool) -> None:
    """Raise `UsageError` for login options, which apply only to servers that already run."""
    user = None if creates_user else spec.username
    login_flags = {
        "--user": user,
        "--password-command": spec.password_command,
        "--sentinel-user": spec.sentinel_user,
        "--tls-ca": spec.tls_ca,
        "--tls-cert": spec.tls_cert,
        "--key-prefix": spec.key_prefix,
    }
    for flag, value in login_flags.items():
        if value:
            raise UsageError(
                f"{flag} applies only to servers that are already running; pass their addresses "
                f"with --nodes host:port,…, or remove {flag}"
            )
    if spec.tls:
        client_kind(spec).check_tls()


def check_replicas(spec: Spec, concern: WriteConcern, target: Database) -> None:
    """Raise `UsageError` if the write concern requires more replicas than a shard has."""
    replicas = min((len(shard.nodes) - 1 for shard in target.topology().shards), default=None)
    if replicas is not None and concern.replicas > replicas:
        raise UsageError(
            f"--write-concern {spec.write_concern} requires more replicas than are available: a "
            f"primary has only {replicas}"
        )


def check_faults(spec: Spec, faults: Sequence[Fault]) -> None:
    """Raise `UsageError` if a fault changes an address that forked client processes have copied."""
    for fault in faults:
        if spec.client_processes is not None and fault.traits.moves_addresses:
            raise UsageError(
                f"--client-processes cannot be used with the fault {fault.name}, because the "
                "client processes would keep the old addresses; omit the option"
            )
