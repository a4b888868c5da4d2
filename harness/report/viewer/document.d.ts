// The document that a page shows, as harness/report/data.py computes it.
// Written by `python -m tests.support.viewer_types`.

declare namespace data {
  /**
   * Everything that the report of a run shows.
   *
   * Attributes:
   *     record: The content of test.json.
   *     summary: The outcome and its reason, with which the page begins.
   *     headline: The verdict in one sentence.
   *     extent: Sentences that quantify the violations.
   *     explained: The violations, grouped by type, the most severe first. Those of the check that
   *         the summary cites precede the others.
   *     has_counterexample: Whether the first of `explained` belongs to that check.
   *     steps: The transcript of the failure, unless the page draws it.
   *     postmortem: The damaged files and new errors of that failure.
   *     tested: The scope of the run: what it tested.
   *     tested_lines: The scope as lines of text.
   *     table: All client operations.
   *     logs: The logs of the processes.
   *     operations: The number of rows in `table`, including failed operations and `own_reads`.
   *     own_reads: The number of final reads that the harness added to a program's traffic.
   *     load: The run's count of operations, as in the headline, and who sent them.
   *     client_note: Why client numbers exceed the number of clients; empty if they do not.
   *     counts: The number of operations by function and outcome.
   *     series: Latency and throughput over time; see `performance.series`.
   *     terms: The lost writes of an external application whose traffic was recorded, grouped by the
   *         primary that acknowledged them.
   *     ladder: The consistency models that held, for each source of reads, such as one node or the
   *         primary.
   *     cause: How the target's design or settings explain the first counterexample, if they do.
   *     next: Suggested next steps, without `cause`.
   *     application_checks: The checks of the application, the worst result first. `claims` also
   *         lists them.
   *     guides: The sections of the manual that those checks cite, by reference.
   *     accounts: What became of an application's writes and queued items.
   *     principal, guarantees: See `Results`.
   *     required: The requirements, as a phrase.
   *     gate: The result of --gate; empty without that option.
   *     gate_is_unknown: Whether that result is unknown.
   */
  interface Document {
    record: RunRecord;
    summary: Summary;
    verdict: string;
    headline: string;
    timeline: Timeline;
    extent: Array<string>;
    why: string;
    expect: string;
    warnings: Array<string>;
    claims: Array<ClaimRow>;
    explained: Array<ViolationGroup>;
    tested: Scope | null;
    tested_lines: Array<string>;
    table: Operations;
    logs: Logs;
    operations: number;
    counts: Record<string, Record<string, number>>;
    series: Record<string, any>;
    axis: Axis;
    faults: Array<FaultRow>;
    events: Array<EventRow>;
    nodes: Array<string>;
    terms: Array<Term>;
    ladder: Array<SourceResult>;
    next: Array<Advice>;
    application: ApplicationResult | null;
    application_checks: Array<ClaimRow>;
    guides: Record<string, GuideSection>;
    accounts: Array<Account>;
    principal: Array<PrincipalResult>;
    guarantees: Array<string>;
    staleness: StalenessPlot | null;
    required: string;
    gate: string;
    gate_is_unknown: boolean;
    has_counterexample: boolean;
    own_reads: number;
    load: string;
    client_note: string;
    cause: string;
    steps: Array<string>;
    postmortem: Array<Aftermath>;
  }

  /**
   * The content of test.json: everything needed to check or replay a run.
   *
   * Attributes:
   *     command: The command line that repeats the run.
   *     faults: The kinds of fault in `plan`.
   *     no_room: Requested kinds of fault that did not fit into the time limit.
   *     operations: The planned client operations, if any.
   *     started: The start time, in ISO 8601.
   *     versions: The versions of Python, the libraries and the code.
   *     volatile: Why the target loses data when its processes exit, if faults kill them.
   *     compares: Whether the nodes' data is compared at the end.
   *     prefix: The prefix of every key.
   *     nodes: The node names; empty for the default n1, n2, and so on.
   *     remedies: Advice on target options that would prevent the damage from the faults.
   *     asked: The properties of the target, workload and faults that `spec` names.
   *     found: The servers' topology and settings; None until they have started.
   *     clients_began: Time zero of the history, in ISO 8601, in the machine's time zone and on the
   *         clock of the logs. A simulated clock starts in 1970.
   *     sooner: Advice on options that would speed up failover.
   *     extended_to_s: The end of the overtime, if the run needed any.
   *     overtime_faults: The faults that were added to `plan` in overtime.
   *     suggested_options: The `--option` values for each piece of advice and for `volatile`.
   *     follow_ups: The changes to `spec` that advice may suggest, by purpose; see
   *         `running.building.follow_ups`.
   *     deployment: Existing servers before and after a run with faults; otherwise None.
   *     requirements: What the run must satisfy; if None, `spec` implies it.
   *     minimized: Whether `harness shrink` wrote the run. The paths of its plan and configuration
   *         are then relative to its folder.
   *     password_variables: The environment variables that must supply the run's login to repeat it.
   *     written_victims: See `Plan`.
   *     applied: The options besides `spec` that decided the exit code.
   *     leading: The violation that the outputs lead with; None for the most severe one.
   */
  interface RunRecord {
    format: number;
    spec: Spec;
    command: string;
    faults: Array<string>;
    plan: Array<PlannedFault>;
    no_room: Array<string>;
    operations: Array<PlannedOperation> | null;
    started: string;
    target: TargetInfo;
    environment: EnvironmentInfo;
    versions: Record<string, string>;
    volatile: string | null;
    compares: boolean;
    prefix: string;
    nodes: Array<string>;
    remedies: Array<string>;
    asked: ResolvedSpec | null;
    found: DiscoveredServers | null;
    clients_began: string;
    sooner: string;
    suggested_options: Record<string, Record<string, string>> | null;
    extended_to_s: number | null;
    overtime_faults: Array<PlannedFault>;
    follow_ups: Record<string, Record<string, any>>;
    deployment: DeploymentComparison | null;
    requirements: Requirements | null;
    password_variables: Array<string>;
    written_victims: Array<string> | null;
    minimized: boolean;
    applied: AppliedRule;
    leading: LeadingViolation | null;
  }

  /**
   * The configuration of a test. Most fields correspond to an option of `harness run`.
   *
   * The constructor also takes the options' names, such as `env="simulated"` or `time_limit="30s"`.
   *
   * Attributes:
   *     workload: Empty for the default workload.
   *     environment: If empty, it is derived from `addresses` and `place`.
   *     nodes: The number of nodes; None for three, or a random number in a randomized simulation.
   *         Addresses that are passed here move to `addresses`.
   *     addresses: The `host:port,…` of running servers; see `inputs.addresses`.
   *     concurrency: The number of workers.
   *     rate: Total invocations per second; 0 for no limit.
   *     time_limit_s: The length of the phase with faults.
   *     interval_s: The mean wait between the steps (starting or healing faults) of a fault cycle.
   *         None means 1.5, or less in short runs so that a whole cycle fits.
   *     rest_s: The mean fault-free time before each cycle; None for the interval.
   *     storm: Start and heal faults independently instead of in cycles.
   *     timeout_s: The timeout of an operation; None for a random timeout per client.
   *     clients: With `stubborn`, half the clients stay with a primary until it fails. With
   *         `following`, all switch to the newest primary. With `any`, each client stays on one node
   *         in any role. None chooses by the target's guarantees.
   *     program: The command template that starts a node (--command); None for the target's own.
   *     place: The deployment options, which environments declare through entry points.
   *     env_options: The options that the environment's class declares (--env-option).
   *     workload_options: The options that the workload declares (--workload-option).
   *     fault_commands: User-defined faults by name, as `begin=…;heal=…;probe=…`.
   *     beyond_tolerance: Allow faults that exceed the target's fault tolerance.
   *     plan: A file with the faults to inject instead of a random plan.
   *     world: The simulator's configuration, if it was generated from the seed.
   *     bug: The deliberate bug to enable in the target.
   *     write_concern: The acknowledgements required for each write; see `parse_concern`.
   *     max_loss_s: The threshold of the check `loss`.
   *     max_unavailable_s: The threshold of the check `availability`.
   *     max_recovery_s: The threshold of the check `recovers`.
   *     max_degraded_s: The threshold of the check `redundancy`.
   *     max_p99_s: The maximum 99th-percentile latency of each kind of operation.
   *     require_ok: The number of successful operations that a conclusive run needs.
   *     require_faults: The number of effective faults of each kind that a conclusive run needs.
   *     value_size: The bytes per stored value; 0 for plain numbers, None for mixed sizes.
   *     keys: The number of keys that are written once and read until the end; None for the
   *         workload's default.
   *     client_processes: The number of processes to run the workers in; None for the harness's own
   *         process.
   *     fault_parameters: The fixed parameters of each fault in `nemesis`, as text. Parameters that
   *         are passed in `nemesis`, as in `slow:delay_ms=50`, move here.
   *     application_services: The Compose services that are recorded as the application.
   *     application_must_pass: All of the application's checks decide the exit code.
   *     fail_on: The ids of the application's checks whose warnings count as failures. Implies
   *         `application_must_pass`.
   *     may_lose: Glob patterns of an application's keys whose writes may be lost.
   *     must_keep: Glob patterns of keys whose writes must not be lost, regardless of `may_lose`
   *         and `max_loss_s`.
   *     without: Commands that must not be sent, although the server replies to them.
   *     answers_as: The product and version that the server imitates, such as `redis-7.0`.
   *     consistency: The consistency model to check; None for the model that the target claims.
   *     database: The cluster that a test file describes. It determines `target`.
   *     client_program: The program that performs abstract operations. A `driver` moves here if the
   *         target has no wire protocol that the harness can record.
   *     overtime_s: How long the run may continue after `time_limit_s` if it has tested too little.
   *     dns_ttl_s: How long the application may cache the address of its endpoint, which is then a
   *         host name; None for an IP address.
   *     key_prefix: The text before the run's unique prefix in the names of keys and channels.
   *     gate: The ids of the only checks that decide the exit code; empty for all required checks.
   *     config: The path of the servers' configuration file.
   *     sentinel_config: The path of the Sentinels' configuration file.
   *     password_command: A shell command that prints the password of running servers.
   *     acl_file: The path of the file with the servers' ACL users.
   *     variant: A label that distinguishes tests with the same target, workload and faults.
   *     hold_s: The minimum time for which the faults of a cycle stay in effect; None for the
   *         target's failover time.
   *     disposable: The run may destroy the existing data of servers. This consent holds for one
   *         invocation, so neither the stored spec nor `command` includes it.
   *     is_time_limit_given: The user passed the default `time_limit_s` for running servers. Any
   *         other value is known to be the user's; see `has_chosen_length`.
   */
  interface Spec {
    target: string;
    workload: string;
    nemesis: string;
    environment: string;
    nodes: number | string | null;
    addresses: string | null;
    concurrency: number;
    rate: number;
    time_limit_s: number;
    interval_s: number | null;
    timeout_s: number | null;
    clients: "any" | "following" | "stubborn" | null;
    seed: number;
    binary: string | null;
    first_port: number | null;
    options: Record<string, string>;
    username: string | null;
    password_command: string | null;
    sentinel_user: string | null;
    tls: boolean;
    tls_ca: string | null;
    tls_cert: string | null;
    expect: "invalid" | "valid";
    beyond_tolerance: boolean;
    plan: string | null;
    world: SimulatorConfig | null;
    place: Place;
    fault_commands: Record<string, string>;
    bug: string | null;
    write_concern: string;
    max_loss_s: number | null;
    max_unavailable_s: number | null;
    max_recovery_s: number | null;
    max_degraded_s: number | null;
    require_ok: number;
    require_faults: Record<string, number>;
    max_p99_s: number | null;
    program: string | null;
    value_size: number | null;
    keys: number | null;
    env_options: Record<string, string>;
    application: string | null;
    repeat_s: number | null;
    application_variables: Record<string, string>;
    keep_values: boolean;
    driver: string | null;
    rest_s: number | null;
    storm: boolean;
    client_processes: number | null;
    fault_parameters: Record<string, Record<string, string>>;
    application_must_pass: boolean;
    may_lose: Array<string>;
    must_keep: Array<string>;
    without: Array<string>;
    answers_as: string | null;
    consistency: string | null;
    database: Description | null;
    client_program: string | null;
    overtime_s: number;
    dns_ttl_s: number | null;
    fail_on: Array<string>;
    application_services: Array<string>;
    workload_options: Record<string, string>;
    tls_key: string | null;
    key_prefix: string | null;
    gate: Array<string>;
    config: string | null;
    sentinel_config: string | null;
    acl_file: string | null;
    variant: string | null;
    hold_s: number | null;
    disposable: boolean;
    is_time_limit_given: boolean;
  }

  /**
   * The simulator's configuration, generated from the seed before the target is created.
   *
   * Attributes:
   *     client_hosts: The number of hosts that clients connect from.
   *     service_ns: The time that a server needs for one command.
   *     low_ns: The minimum latency of a TCP segment.
   *     high_ns: The maximum normal latency of a TCP segment.
   *     slow_per_1024: How many of 1024 segments take 2 to 17 times as long.
   *     bytes_per_s: The bandwidth of each link.
   *     reads_percent: The share of reads; None for the workload's default.
   *     drawn: The fields of the spec that were also chosen at random.
   */
  interface SimulatorConfig {
    client_hosts: number;
    service_ns: number;
    low_ns: number;
    high_ns: number;
    slow_per_1024: number;
    bytes_per_s: number;
    reads_percent: number | null;
    drawn: Array<string>;
  }

  /**
   * The values of the environments' command-line options. Unset options are None, False or
   * empty.
   */
  interface Place {
    image: string | null;
    compose_project: string | null;
    labels: Array<string>;
    kube_context: string | null;
    namespace: string | null;
    password_secret: string | null;
    sentinel_password_secret: string | null;
    hosts: string | null;
    identity: string | null;
    known_hosts: string | null;
    upload: boolean;
    service: string | null;
  }

  /**
   * How to operate a cluster. The fields are the keys in docs/reference/database-reference.md.
   *
   * Attributes:
   *     file: The test file, as the user named it.
   *     driver: The top-level key `driver` of that file, unless the database has a `protocol`.
   *     actions: The steps of each key in `ACTIONS` that the file sets.
   */
  interface Description {
    file: string;
    name: string;
    driver: string | null;
    protocol: "" | "redis";
    consistency: string;
    promises: Array<string>;
    clients: "any" | "leader";
    workloads: Array<string>;
    ports: Array<string>;
    start: Array<string>;
    embedded_processes: number;
    bootstrap_arguments: Array<string>;
    rejoin_arguments: Array<string>;
    peer: string;
    peer_separator: string;
    files: Record<string, string>;
    data_dirs: Array<string>;
    ignore_files: Array<string>;
    variables: Record<string, string>;
    choices: Record<string, Array<string>>;
    processes: Record<string, Array<string>>;
    actions: Record<string, Array<Step>>;
    not_executed: Array<string>;
    crash_patterns: Array<string>;
    start_timeout_s: number;
    query_timeout_s: number;
    failover_time_s: number;
    min_lease_s: number;
  }

  /**
   * One administrative request about a node. Exactly one of the first four fields is set.
   *
   * Attributes:
   *     run: A program and its arguments.
   *     send: A Redis command and its arguments.
   *     driver: The name and arguments of a request to the driver program.
   *     get: The path of an HTTP GET request.
   *     port: The named port that receives a request.
   *     on: Whether the node itself or the leader executes the step; None for the action's default.
   *     match: A regular expression that the output must contain. Its named groups become
   *         placeholders for the following steps.
   */
  interface Step {
    run: Array<string>;
    send: Array<string>;
    driver: Array<string>;
    get: string;
    port: string;
    on: "leader" | "node" | null;
    match: string;
  }

  /**
   * One scheduled fault.
   *
   * Attributes:
   *     at_s: When it is injected, in seconds after the clients start.
   *     arguments: Its parameters, randomly generated or set by the user.
   *     until_s: When it is healed, in seconds after the clients start.
   */
  interface PlannedFault {
    at_s: number;
    fault: string;
    arguments: Record<string, any>;
    until_s: number;
  }

  /**
   * One scheduled client operation. The fields not listed here are the same as in `Op`.
   *
   * Attributes:
   *     at_s: When the operation is invoked, in seconds after the clients start. A busy client
   *         invokes it as soon as it is free.
   *     client: The number of the client, starting at 0.
   */
  interface PlannedOperation {
    at_s: number;
    client: number;
    f: string;
    value: any;
    node: string | null;
    how: string | null;
  }

  /**
   * The system under test, as described in the results.
   *
   * Attributes:
   *     clock_error_ms: The largest error of a node's clock when no fault changes it.
   *     consistency: The consistency model that the database claims; see `Features.consistency`.
   *     min_lease_ms: The shortest TTL that the database grants for a lock.
   *     missing: The commands that the server lacks or that --without excludes, each with what was
   *         not checked as a result. Only the commands that the run could use are probed.
   *     denied: The ACL rule that the user lacks, for each missing command that was only denied.
   *     answers_as: The product and version whose replies are expected; empty for `version`.
   *     stand_in: A notice that another product ran because the requested one is not installed.
   *     settings: The settings that affect safety. A name repeats if the nodes' values differ.
   *     config_sha256: A hash of the directives that the servers received from the user's files,
   *         which contain no secret; empty without such files.
   *     replaced: The directives of the user's configuration files that did not apply.
   *     config_files: The directives that applied, without secrets, as the text of a file for each
   *         of the options `config` and `sentinel_config`.
   *     findings: What the harness noticed, supplied or repaired in the configuration.
   *     warnings: The sentences of `findings`, and warnings about the servers' replies.
   *     auxiliary_processes: What each process does that is not a node, by name. Reports show this,
   *         because faults name these processes.
   */
  interface TargetInfo {
    target: string;
    version: string;
    binary: string | null;
    options: Record<string, string>;
    clock_error_ms: number;
    consistency: string;
    min_lease_ms: number;
    missing: Record<string, Array<string>>;
    answers_as: string;
    denied: Record<string, string>;
    stand_in: string;
    settings: Array<Setting>;
    config_sha256: string;
    replaced: Array<Replacement>;
    config_files: Record<string, string>;
    findings: Array<ConfigFinding>;
    warnings: Array<string>;
    auxiliary_processes: Record<string, string>;
  }

  /**
   * A server setting at the start of a run.
   *
   * Attributes:
   *     name: The setting. A name repeats if the nodes' values differ.
   *     value: Its value.
   *     origin: Who set it: `FILE:LINE`, `--option`, `harness` or `server default`. Empty if the
   *         harness did not configure the servers.
   *     nodes: The processes that reported this value; empty if it applies to all.
   *     observed: Whether the servers reported the value. Otherwise it is the configured value.
   *     warning: How a value that the harness chose affects the results.
   */
  interface Setting {
    name: string;
    value: string;
    origin: string;
    nodes: Array<string>;
    observed: boolean;
    warning: string;
  }

  /**
   * A directive in the user's configuration file that the harness replaced or left out.
   *
   * Its value is not stored, because it may be a secret.
   *
   * Attributes:
   *     origin: The directive's position, as `FILE:LINE`; `harness` if the file omits it.
   *     reason: What the harness did instead, or why.
   */
  interface Replacement {
    name: string;
    origin: string;
    reason: string;
  }

  /**
   * One finding. It never contains a password or a command's secret name.
   *
   * Attributes:
   *     origin: The cause, as in `Setting.origin`, or a file if the cause is an omitted line.
   */
  interface ConfigFinding {
    kind: "renamed-command" | "replication-login" | "sentinel-login" | "restricted-user" | "bound-address" | "protected-mode" | "never-promoted" | "evicts-any-key" | "evicts-expiring-keys" | "unsupported-setting" | "missing-file" | "memory-disk" | "shared-directory" | "needs-replicas" | "assumption" | "unfiltered-include" | "known-bug" | "unread-part" | "unread-sentinel" | "topology" | "role-settings" | "cannot-start" | "cut-command";
    origin: string;
    text: string;
    effect: "remark" | "repair" | "no-failover" | "undecided";
  }

  /**
   * The environment in which a run's nodes ran.
   *
   * Attributes:
   *     addresses: The address of each node that is on a real network, by node name.
   *     caveats: What this environment leaves untested.
   *     binaries: Set if the run simulated real servers, rather than Python models.
   *     zones: Set if the run simulated availability zones.
   */
  interface EnvironmentInfo {
    environment: string;
    simulated: boolean;
    addresses: Record<string, string>;
    caveats: Array<string>;
    binaries: SimulatedBinaries | null;
    zones: Zones | null;
  }

  /**
   * The real servers that a simulation ran, and the network that it modelled for them.
   *
   * Attributes:
   *     versions_by_sha256: The product and version of each binary. A run replays only with the
   *         same binaries.
   *     latency_ns: The minimum one-way delay of every link.
   *     jitter_ns: The largest random delay that is usually added to it.
   *     spread_ns: The most by which the latency of a link exceeds `latency_ns`.
   */
  interface SimulatedBinaries {
    versions_by_sha256: Record<string, string>;
    latency_ns: number;
    jitter_ns: number;
    spread_ns: number;
    timings: UnevenTimings;
  }

  /**
   * The timings with which a hunt leaves replicas at different offsets, and splits messages.
   *
   * Attributes:
   *     replication_delay_ns: The largest further delay of a link between two nodes.
   *     stagger_ns: The time over which a fault reaches the links that it affects.
   *     backoff: Whether TCP doubles its wait between retransmissions.
   *     short_reads: Whether a server's read may return only a part of the received bytes.
   */
  interface UnevenTimings {
    replication_delay_ns: number;
    stagger_ns: number;
    backoff: boolean;
    short_reads: boolean;
  }

  /**
   * The availability zones of a simulation, which are numbered from 1.
   *
   * Attributes:
   *     round_trip_ns: What a round trip between two zones takes longer than one inside a zone.
   *     hosts: The zone of each host. A node's host has the node's name. Regional hosts are omitted.
   *     client_hosts: The zone of each client host.
   *     clients: The client host of each client.
   */
  interface Zones {
    round_trip_ns: number;
    hosts: Record<string, number>;
    client_hosts: Record<string, number>;
    clients: Array<string>;
  }

  /**
   * The properties of a run's target, workload and faults at the time of the run.
   *
   * They are stored so that later code changes cannot alter the run's verdict. None, or a missing
   * entry in `harms`, means the current definition.
   *
   * Attributes:
   *     classes: The target, environment and workload, as `module:Class`.
   *     promises: The target's guarantees; see `Features`.
   *     minimum: The required number of successful operations, by kind.
   *     harms: What each kind of fault may damage: `disks`, `memory` or `slots`.
   *     facts: What checks know about each kind of fault. Query it with `fault_table.facts_of`.
   *     claims: The workload's checks.
   *     invariants: Whether processes checked internal invariants.
   *     under: The target's declared guarantee under each kind of fault.
   *     protocol: The protocol plug-in, such as `redis`, that turned the workload's operations into
   *         commands; empty if the target's own `Client` did.
   *     fails_over: Whether the run watches for the automatic failovers that the target promises.
   *     manual_failover: How the fault `failover` replaces the primary; see `Features`.
   *     failover_timeout_ms: When an automatic failover begins; see `Features`.
   *     reloads: Whether the run ends by reloading the files of its simulated real servers.
   *     survives_node_loss: False if, by design, writes wait for a stopped primary to return.
   *     configured_hold_s: How long a fault must last to outlast the configuration's timeouts.
   */
  interface ResolvedSpec {
    classes: Record<string, string>;
    promises: Array<string> | null;
    minimum: Record<string, number> | null;
    harms: Record<string, Array<string>>;
    facts: Record<string, FaultFacts>;
    claims: Array<string>;
    invariants: boolean;
    under: Record<string, Promise>;
    protocol: string;
    unchecked: Array<string>;
    fails_over: boolean;
    manual_failover: string;
    failover_timeout_ms: number;
    reloads: boolean;
    survives_node_loss: boolean;
    configured_hold_s: number;
  }

  /**
   * What checks know about a kind of fault. The defaults describe an unknown fault.
   *
   * Attributes:
   *     tags: The definition's tags, sorted. A later release may store further tags.
   *     keeps_memory: No process can lose the contents of its memory; see `Traits.ends_processes`.
   *     moves_primary: The fault requests a failover; see `Traits.moves_primary`.
   *     built_in: The built-in fault that this fault is or extends; empty if there is none.
   *     has_own_sentence: The sentence of `built_in` does not describe this fault.
   *     end_key: The one of `END_KEYS` that the definition lists in `measures`; empty if none.
   *     tag_error: Why the definition's tags were ignored; empty if they are valid.
   */
  interface FaultFacts {
    tags: Array<string>;
    keeps_memory: boolean;
    moves_primary: boolean;
    built_in: string;
    has_own_sentence: boolean;
    end_key: string;
    tag_error: string;
  }

  /**
   * A target's guarantee under one kind of fault.
   *
   * Attributes:
   *     says: The guarantee, or the reason why there is none.
   *     binds: False if nothing is guaranteed, so that the fault's effects are only measured.
   */
  interface Promise {
    says: string;
    binds: boolean;
  }

  /**
   * The topology and settings that the servers reported at the start.
   *
   * Attributes:
   *     settings: The settings that affect safety, by node, for servers that expose them.
   */
  interface DiscoveredServers {
    shards: Array<any>;
    settings: Record<string, Record<string, string>>;
  }

  /**
   * How a run with faults changed servers that the harness did not start.
   *
   * Attributes:
   *     changes: A description of each difference.
   *     at_risk: The warning that faults could erase existing data, if any.
   *     repair: What the user must do to restore the original roles, if anything.
   *     refused_faults: The faults of the run that the servers do not seem to permit.
   */
  interface DeploymentComparison {
    before: DeploymentState;
    after: DeploymentState;
    changes: Array<string>;
    at_risk: string | null;
    repair: Repair | null;
    refused_faults: Array<string>;
  }

  /**
   * The state of all processes at one time.
   *
   * Attributes:
   *     keys: How many of the keys that existed before the run are present; None if unknown.
   */
  interface DeploymentState {
    processes: Record<string, ProcessState>;
    keys: number | null;
  }

  /**
   * The state of a node or a failover monitor. None means unknown or not applicable.
   *
   * Attributes:
   *     address: The address at which its peers reach it.
   *     replicas: The number of replicas that a node serves, or that a monitor knows.
   *     peers: The number of other monitors that a monitor knows, including former ones.
   */
  interface ProcessState {
    address: string | null;
    role: string | null;
    replicas: number | null;
    peers: number | null;
  }

  /**
   * A change that the run could not undo safely, and the shell commands that undo it.
   */
  interface Repair {
    text: string;
    commands: Array<string>;
  }

  /**
   * What a run must satisfy, besides the checks that are common to all runs.
   *
   * Attributes:
   *     guaranteed: The workload's checks that are required without a request.
   *     requested: The option that explicitly requires a check, by the check's id. Neither another
   *         option nor a gap in the target's guarantees waives such a check.
   *     tolerated: The options that allow the loss of some writes.
   *     application: The options that require the application to pass.
   *     gate: The checks that decide the exit code in place of the default checks; may be empty.
   */
  interface Requirements {
    guaranteed: Array<string>;
    requested: Record<string, string>;
    tolerated: Array<string>;
    application: Array<string>;
    gate: Array<string>;
  }

  /**
   * The options that a command applied to a run's results to obtain its exit code.
   *
   * They are stored so that the run's page and tables agree with that exit code. A later command
   * applies only its own options.
   *
   * Attributes:
   *     gate: A gate that replaced the run's own, as in `harness down --gate`.
   *     known: The failed checks that a baseline accepted.
   *     allow_unknown: Whether --allow-unknown accepted an unknown result.
   */
  interface AppliedRule {
    gate: Array<string>;
    known: Array<string>;
    allow_unknown: boolean;
  }

  /**
   * Identifies the violation for which a hunt, `shrink` or a self-test stored a run.
   *
   * See `ViolationRecord` for the fields.
   */
  interface LeadingViolation {
    check: string;
    id: string;
    cause: string;
    start_ns: number | null;
  }

  /**
   * What a user reads first about a run. `Conclusion` has the outcome and its reason.
   *
   * Attributes:
   *     principal: The results that the workload exists for.
   *     failovers: Whether failovers occurred, such as `no failover occurred`; empty if the database
   *         has no primary, or the history does not show it.
   *     untested: What the run did not test, the most important first.
   *     untested_checks: The checks whose occasion never arose.
   *     next: The step that would test more, or that an unknown result needs.
   */
  interface Summary {
    code: number;
    verdict: string;
    label: string;
    tone: string;
    qualifier: string;
    outcome: string;
    check: string;
    headline: string;
    reason: string;
    has_failed_gate: boolean;
    principal: Array<PrincipalResult>;
    failovers: string;
    untested: Array<string>;
    untested_checks: Array<string>;
    next: Advice | null;
  }

  /**
   * A result in a few words, such as `Primary reads: linearizable`.
   *
   * Attributes:
   *     valid: The worst result of `checks`, including those that only measure, and violations
   *         that only a missing guarantee excuses.
   *     checks: The ids of the checks that `text` summarizes.
   *     brief: The figures of `text` alone, for a table whose heading explains them; may be empty.
   */
  interface PrincipalResult {
    label: string;
    text: string;
    valid: boolean | "unknown";
    checks: Array<string>;
    brief: string;
  }

  /**
   * A suggestion, with an optional command. FOLDER in a command is the run's folder.
   *
   * Attributes:
   *     states_cause: The text explains how the target's design or settings cause the failure.
   */
  interface Advice {
    text: string;
    command: string;
    states_cause: boolean;
  }

  /**
   * The summary timeline of a run.
   *
   * Attributes:
   *     seconds: The length of the run.
   *     when: The time of the violation, as text.
   *     told: The events at that time, as (seconds, text).
   */
  interface Timeline {
    seconds: number;
    when: string;
    lines: Array<Line>;
    told: Array<[number, string]>;
  }

  /**
   * A row of the timeline. `kind` is `primary`, `fault` or `violation`.
   */
  interface Line {
    name: string;
    kind: string;
    pieces: Array<Segment>;
  }

  /**
   * A segment of a timeline row.
   *
   * Attributes:
   *     left, width: In percent of the run's length.
   *     said: What happened in the segment, with times.
   */
  interface Segment {
    left: number;
    width: number;
    said: string;
    label: string;
  }

  /**
   * A row in the table of checks.
   *
   * Attributes:
   *     judged: Whether the check counts towards the run's verdict.
   *     evidence: The details that the check reported, as (label, text).
   *     tables: The details that are shown as tables, by label.
   *     result: For a check of the application: see `check_result`.
   *     possible: The findings without proof, other than the one in `why`.
   *     guide: The section of the manual on the findings.
   *     basis: What the findings rest on.
   *     is_untested: The check's occasion never arose.
   */
  interface ClaimRow {
    name: string;
    verdict: string;
    judged: boolean;
    why: string;
    evidence: Array<[string, string]>;
    tables: Record<string, Table>;
    result: string;
    possible: Array<string>;
    guide: string;
    basis: string;
    is_untested: boolean;
  }

  /**
   * Structured evidence as a table.
   *
   * Attributes:
   *     columns: The headings; empty if the first cell of each row is its name.
   *     omitted: The number of rows beyond `MAX_ROWS`.
   */
  interface Table {
    columns: Array<string>;
    rows: Array<Array<string>>;
    omitted: number;
  }

  /**
   * The violations of one type.
   *
   * Attributes:
   *     id: The violation type.
   *     count: The number of violations; only some of them are `explained`.
   *     others: One operation for each remaining violation, as delta-encoded history indices.
   */
  interface ViolationGroup {
    claim: string;
    id: string;
    kind: string;
    count: number;
    explained: Array<Explanation>;
    others: Array<number>;
    basis: string;
  }

  /**
   * The explanation of one violation, or of a valid order of operations.
   *
   * Attributes:
   *     sentence: The caption.
   *     summary: A short caption of a violation, for a page whose header already has the sentence.
   *     steps: For a run, the steps of the violation's story; otherwise the checker's argument.
   *     before: Earlier operations, which the page collapses and the terminal omits.
   *     argument: The checker's argument, if it does not follow the story's order.
   *     arrows: All dependencies that the steps cite, if a ring of `edges` cannot show them.
   *     notes: Caveats about the counterexample.
   *     others: Descriptions of other attempted orders of the operations that no operation can
   *         extend.
   *     reproduction: The lines for a command-line client that reproduce the violation.
   */
  interface Explanation {
    sentence: string;
    operations: Array<Operation>;
    steps: Array<Step>;
    summary: string;
    before: Array<Step>;
    argument: Array<Step>;
    marks: Array<Mark>;
    edges: Array<Edge>;
    arrows: Array<Arrow>;
    notes: Array<string>;
    others: Array<string>;
    timed: boolean;
    reproduction: Array<string>;
    difference: FailedComparison | null;
  }

  /**
   * An operation of a history, with the labels and times needed to draw it as a bar.
   *
   * Attributes:
   *     index, end: The history indices of its invocation and completion. `end` is None if the
   *         operation may take effect at any later time.
   *     call, ret: The times of its invocation and completion, in ns.
   *     kind: `read`, `write`, `open` (indeterminate), or `stuck` if no order explains it.
   *     lines: The label, which says what the operation did.
   *     at: The node that replied.
   *     ending: A note on the outcome, such as "failed".
   *     whole: The full description, for the tooltip.
   *     values: The values that it read and wrote, as text.
   *     place: Its position in an order of operations, if it has one.
   *     parts: The label lines of each occurrence, if the operation occurs twice in an order, as
   *         when a lock is acquired and its lease later expires.
   *     client: The display name of its client, if that is not derived from `process` alone.
   *     meaning: The label in the model's terms, if `lines` are commands and replies.
   *     remark: What the reply shows, such as "41 is missing".
   *     is_numbered: Whether the label has `index`, because the text cites operations as events.
   *     key: The name of its key, if the label does not have it.
   */
  interface Operation {
    index: number;
    end: number | null;
    call: number;
    ret: number | null;
    process: string;
    kind: string;
    lines: Array<string>;
    at: string;
    ending: string;
    whole: string;
    values: Array<string>;
    place: string;
    parts: Array<Array<string>>;
    client: string;
    meaning: Array<string>;
    remark: string;
    is_numbered: boolean;
    key: string;
  }

  /**
   * A fault or promotion, marked in a drawing.
   *
   * Attributes:
   *     time: When the injection began, in ns.
   *     end: When the injection was complete; None for an instantaneous event.
   *     fault: The fault's number; None for an election, and in an imported history.
   *     until: When the fault ended, if it outlasted its injection.
   *     is_unhealed: Whether the fault lasted beyond the history.
   *     is_election: Whether a node became the primary, as opposed to a fault.
   */
  interface Mark {
    label: string;
    time: number;
    end: number | null;
    fault: number | null;
    until: number | null;
    is_unhealed: boolean;
    is_election: boolean;
  }

  /**
   * A dependency that orders one operation before another.
   *
   * Attributes:
   *     before: A description of the earlier operation.
   *     after: A description of the later operation.
   *     why: A clause that explains the order.
   *     kind: ww, wr, rw, process or realtime.
   *     operations: The invocation indices of both operations.
   *     key: The key on which the dependency was observed.
   *     value: A value of `key` that shows the dependency; see `isolation.dependency_facts`.
   *     later: A later value of `key` that shows it.
   *     because: The edges from which this edge was inferred.
   */
  interface Edge {
    before: string;
    after: string;
    why: string;
    kind: string;
    operations: Array<number>;
    key: any;
    value: any;
    later: any;
    because: Array<Edge>;
  }

  /**
   * A dependency between two transactions, which are given by their invocation indices.
   *
   * Attributes:
   *     role: `cycle`, `premise` if an edge of the cycle was inferred from it, or `supposed` if it
   *         exists only in a case that the explanation refutes.
   *     steps: The numbers of the steps that cite it; see `Step.edge`.
   */
  interface Arrow {
    before: number;
    after: number;
    label: string;
    role: "cycle" | "premise" | "supposed";
    steps: Array<number>;
  }

  /**
   * The summary of a failed comparison.
   *
   * Attributes:
   *     harm: A key of `HARMS`.
   *     title: What happened, as a short sentence without values.
   *     expected: The reference and its value; empty if the title implies it, as for a crash.
   *     actual: The server or copy, and its value.
   *     notes: Further facts, such as how often the failure reproduced.
   */
  interface FailedComparison {
    harm: string;
    title: string;
    expected: string;
    actual: string;
    notes: Array<string>;
  }

  /**
   * The coverage that a run achieved. A field is None if the history lacks the information.
   *
   * Attributes:
   *     operations: The number of successful operations, by kind.
   *     effects: How often each command or action that the workload declares had an effect.
   *     links: The number of links that blocked traffic, by kind: `nodes`, `clients` or `bus`.
   *     leaderless: No node was seen as a primary, so an empty `failovers` is not a finding.
   *     unverified_failovers: The number of requested failovers that only a probe confirmed.
   *     writes_at_risk: The number of writes that any failover put at risk. One write may be at
   *         risk in several failovers.
   *     unsuccessful: The number of operations that failed or whose outcome is unknown.
   *     missed_shards: The shards whose primaries faults hit, if no client was writing to any of
   *         them at the time. Empty if a fault hit a primary that was in use.
   *     two_primaries_s: The total time in which replies prove that two primaries of one shard
   *         served clients; None if that never happened.
   *     restores: The recoveries from a snapshot and the transaction log.
   *     migrations: None if no slots were migrated.
   */
  interface Scope {
    operations: Record<string, number>;
    effects: Record<string, number> | null;
    nodes: NodeCoverage;
    links: Record<string, number> | null;
    faults: Record<string, FaultCoverage>;
    failovers: Array<FailoverRecord> | null;
    leaderless: boolean;
    unverified_failovers: number;
    writes_at_risk: number;
    unsuccessful: number;
    missed_shards: Array<string>;
    two_primaries_s: number | null;
    restores: Array<RestoreRecord>;
    migrations: MigrationSummary | null;
  }

  /**
   * How far a run exercised each node. A node appears in the first list that applies.
   *
   * Attributes:
   *     answered: Nodes that replied to operations.
   *     compared: Nodes whose data was compared with their primary's.
   *     asked: Nodes that were only queried for their role or slots.
   *     unseen: All other nodes.
   */
  interface NodeCoverage {
    answered: Array<string>;
    compared: Array<string>;
    asked: Array<string>;
    unseen: Array<string>;
  }

  /**
   * Statistics for one kind of fault.
   *
   * Attributes:
   *     injected: The number of faults injected.
   *     effective: The number of faults with a measured effect.
   *     effect: The sums of the measurements.
   *     only_clients: The faults affected client links, but no link between nodes.
   */
  interface FaultCoverage {
    injected: number;
    effective: number;
    effect: Record<string, number>;
    only_clients: boolean;
  }

  /**
   * A failover: another node became the primary of a shard.
   *
   * Attributes:
   *     old: The previous primary.
   *     new: The new primary.
   *     at_s: The time of the failover, in seconds after the clients started.
   *     at_risk: The number of writes that the failover could have lost and whose keys were read
   *         later, so that a loss would have been detected. They were acknowledged shortly before
   *         the failover while the new primary lagged, or by the old primary afterwards.
   */
  interface FailoverRecord {
    shard: string;
    old: string;
    new: string;
    at_s: number;
    at_risk: number;
  }

  /**
   * A node's recovery from a snapshot and the transaction log.
   *
   * Attributes:
   *     snapshot: The position in the log of the snapshot's last entry.
   *     replayed: The number of later entries that the node applied to catch up.
   */
  interface RestoreRecord {
    node: string;
    snapshot: number;
    replayed: number;
  }

  /**
   * The slot migrations of a run, and the writes to their slots while those faults were active.
   *
   * Attributes:
   *     moves: The number of completed migrations.
   *     slots: The number of slots in the largest migration.
   *     min_slots: The number of slots in the smallest migration.
   *     writes: The number of those writes that were acknowledged.
   *     lost: How many of those were lost; None if the workload cannot list its lost writes.
   *     unsuccessful: The number of writes that failed or whose outcome is unknown.
   *     slowest_write_ms: The highest latency of an acknowledged write; None without one.
   */
  interface MigrationSummary {
    moves: number;
    slots: number;
    min_slots: number;
    writes: number;
    lost: number | null;
    unsuccessful: number;
    slowest_write_ms: number | null;
  }

  /**
   * The client operations in invocation order, as columns.
   *
   * Attributes:
   *     timed: Whether times are µs since the clients started; otherwise they are history indices.
   *     names: For each dictionary-encoded column, the strings that its numbers stand for. In `key`,
   *         several keys are separated by newlines.
   *     columns: The packed columns, by name.
   *     commands: The words of the commands that each form of operation sent; see `command_words`.
   *
   * Columns:
   *     call: The invocation time, delta-encoded.
   *     took: The latency plus one, or 0 without a completion.
   *     index: The history index of the invocation, delta-encoded.
   *     outcome: 0 for ok, 1 for fail, 2 for info.
   *     process, f, key, error: Dictionary-encoded.
   *     stored: The key's name on the server, if `key` has another name; dictionary-encoded.
   *     node: The node that replied; dictionary-encoded.
   *     value: One JSON line per operation. A truncated value is `…` and a JSON object with `words`
   *         (a summary), `begins` (a prefix) and `bytes` (the full size).
   */
  interface Operations {
    count: number;
    timed: boolean;
    names: Record<string, Array<string>>;
    columns: Record<string, string>;
    commands: Record<string, Array<string>>;
  }

  /**
   * The process logs of a run.
   *
   * Attributes:
   *     packed: The lines in time order, deflated and base64-encoded. Each has three tab-separated
   *         fields: µs since the clients started, the index in `files`, and the text.
   */
  interface Logs {
    files: Array<LogFile>;
    packed: string;
  }

  /**
   * A file under logs/.
   *
   * Attributes:
   *     lines: The number of lines in the file.
   *     told: The number of lines included in the page; 0 if they cannot be aligned with the
   *         history.
   */
  interface LogFile {
    name: string;
    lines: number;
    told: number;
  }

  /**
   * The content of the time axis, apart from the operations.
   *
   * Attributes:
   *     end: When the last operation or fault ended.
   *     lanes: The rows: lost writes, outages, faults by kind, and node roles, in this order.
   *     lost: The history indices of the lost writes' invocations, delta-encoded.
   */
  interface Axis {
    end: number;
    lanes: Array<Lane>;
    lost: Array<number>;
  }

  /**
   * A row of the time axis, for one kind of fault or one node.
   *
   * Attributes:
   *     nothing: The text to show if there are no periods.
   *     lag: The node's replication lag, if it was measured.
   */
  interface Lane {
    name: string;
    periods: Array<Period>;
    nothing: string;
    lag: Lag | null;
  }

  /**
   * A time interval that is drawn as a bar in a row of the time axis.
   *
   * Attributes:
   *     kind: `lost`, `outage` or `fault`. In a node's row: `primary` (clients were routed to the
   *         node), `claims` (it reported the primary role, but clients were not routed to it) or
   *         `restart` (an instant).
   *     sentence: The full description of the interval.
   *     labels: Alternative labels for the bar, the longest first.
   */
  interface Period {
    begin: number;
    end: number;
    kind: string;
    sentence: string;
    labels: Array<string>;
  }

  /**
   * The replication lag of a replica, as a step function.
   *
   * Attributes:
   *     unit: The unit of `behind`, such as bytes.
   *     behind: The lag from each of the `times` on; None where it is unknown.
   */
  interface Lag {
    unit: string;
    times: Array<number>;
    behind: Array<number | null>;
  }

  /**
   * A row in the table of faults.
   *
   * Attributes:
   *     did: A description of the fault's action.
   *     effect: A description of the fault's measured effect.
   */
  interface FaultRow {
    fault: string;
    number: number;
    start_s: number;
    end_s: number;
    did: string;
    effect: string;
    effective: boolean;
    skipped: boolean;
  }

  /**
   * A row in the table of events, such as a heal or a crash.
   *
   * Attributes:
   *     what: The event's name.
   *     said: The event's description, without a final period.
   */
  interface EventRow {
    time_s: number;
    what: string;
    said: string;
  }

  /**
   * The lost writes that a node acknowledged during one term as the primary.
   *
   * Attributes:
   *     from_s: When the first lost write was acknowledged.
   *     until_s: When the last lost write was acknowledged.
   *     next: The first primary that lacked the writes, and when it was promoted or restarted.
   *     faults: The faults that were active meanwhile, each with its number and start time.
   *     alike: The groups of affected keys, long-lived keys first.
   *     others: The number of affected keys that are in none of these groups.
   *     has_moved: Whether the next primary is another server behind the same name.
   *     has_restarted: Whether the next primary began with a restart.
   */
  interface Term {
    node: string;
    from_s: number;
    until_s: number;
    writes: number;
    next: [string, number] | null;
    faults: Array<[string, number, number]>;
    alike: Array<KeyGroup>;
    others: number;
    has_moved: boolean;
    has_restarted: boolean;
  }

  /**
   * Keys with similar names on which lost writes had the same effect.
   *
   * Attributes:
   *     name: The pattern of the key names, with * for the parts that differ.
   *     count: The number of keys.
   *     keys: The key names, truncated if there are many.
   *     writes: The number of lost writes to these keys.
   *     first: The first of the lost writes.
   *     effect: What the loss did to the keys; None if that is not known.
   *     ttl_s: The longest TTL of any key after a lost write; None if a key has no TTL.
   */
  interface KeyGroup {
    name: string;
    count: number;
    keys: Array<string>;
    writes: number;
    first: string;
    effect: "came-back" | "missing" | "group-reverted" | "pending-again" | "reverted" | "ttl-reverted" | null;
    ttl_s: number | null;
  }

  /**
   * The result of checking the reads from one source against each consistency model.
   *
   * Attributes:
   *     where: The source of the reads: a node's name, or one of `AGGREGATE_SOURCES`.
   *     held: The strongest models that held. The models that these imply are omitted.
   *     broke: The models that were violated, each with the reason.
   *     unknown: The models that could not be decided. Lists all models if no read returned a value.
   */
  interface SourceResult {
    where: string;
    held: Array<string>;
    broke: Record<string, string>;
    unknown: Array<string>;
  }

  /**
   * The result of an application or a client library, as opposed to the database's verdict.
   *
   * Attributes:
   *     valid: The worst result of its checks.
   *     result: `passed`, `failed` or `unknown`; or `stopped` if no check failed, but the program
   *         was still running when --for ended, and has no exit code to show for that time.
   *     subject: `application` or `client library`.
   *     headline: The result in a short sentence.
   *     required: All of its checks decide the exit code (--application-must-pass), and not only the
   *         program's own exit code and the proven failures.
   *     checks: The checks that failed or, if none did, the checks that are unknown.
   *     possible: The findings without proof. They do not affect the result.
   */
  interface ApplicationResult {
    valid: boolean | "unknown";
    result: string;
    subject: string;
    headline: string;
    why: string;
    required: boolean;
    checks: Array<string>;
    possible: Array<string>;
  }

  /**
   * A section of the manual. `reference` has the form `docs/guides/ci.md#setup`.
   */
  interface GuideSection {
    reference: string;
    title: string;
    blocks: Array<Block>;
  }

  /**
   * A paragraph, preformatted text, or a table. Code in paragraphs and cells is in backticks.
   *
   * Attributes:
   *     rows: The cells of a table, with the header first. A table has no `text`.
   */
  interface Block {
    text: string;
    preformatted: boolean;
    rows: Array<Array<string>>;
  }

  /**
   * A total, the counts by outcome that add up to it, and the first excused writes.
   */
  interface Account {
    heading: string;
    total: number;
    outcomes: Record<string, number>;
    excused: Array<Record<string, any>>;
  }

  /**
   * The staleness of replica reads, on the time axis of the summary timeline.
   *
   * Attributes:
   *     top: The greatest lag behind retained writes, which is the top of every replica's scale.
   *     buckets: The number of equal intervals into which the run is divided.
   *     replicas: By node, each interval with a read and its greatest lag in percent of `top`. The
   *         percentage is 0 only if every read was current.
   */
  interface StalenessPlot {
    top: string;
    buckets: number;
    replicas: Record<string, Array<[number, number]>>;
  }

  /**
   * The files that one fault damaged, and the errors that first appeared after it.
   *
   * Attributes:
   *     heading: Names the fault, and says whether it damaged any file.
   *     copies: The folders, relative to the run's folder, that keep the damaged files.
   */
  interface Aftermath {
    heading: string;
    findings: Array<NodeFinding>;
    copies: Array<string>;
  }

  /**
   * A damaged file, or an error in a log.
   *
   * Attributes:
   *     subject: The name of the file, or `logged`.
   */
  interface NodeFinding {
    node: string;
    subject: string;
    text: string;
  }
}
