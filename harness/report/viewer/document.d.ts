// The document that a page shows, as harness/report/data.py computes it.
// Written by `python -m tests.support.viewer_types`.

declare namespace data {
  /**
   * Everything that the report of a run shows.
   *
   * Attributes:
   *     record: The content of test.json.
   *     headline: The result in one sentence.
   *     extent: Sentences that quantify the violations.
   *     explained: The violations, grouped by type, the most severe first.
   *     tested_lines: `tested` as text.
   *     table: All client operations.
   *     logs: The logs of the processes.
   *     operations: The number of operations.
   *     counts: The number of operations by function and outcome.
   *     series: Latency and throughput over time; see `performance.series`.
   *     terms: An application's lost writes, by the primary that acknowledged them.
   *     ladder: The consistency models that held, for each group of reads.
   *     next: Suggested next steps.
   */
  interface Document {
    record: RunRecord;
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
  }

  /**
   * The content of test.json: what a reader, `harness check` and `harness replay` need to know
   * about a run. What was asked: `spec`; `command`, which repeats it; `plan`, with the kinds of its
   * `faults`, those that had `no_room`, and its `operations`, if it has any; and what the names in
   * it meant, `asked`. What was found:
   * `target`, `environment`, the `nodes` (empty for n1, n2, … as many as the spec has), `versions`
   * of everything that affects the run (Python, libraries, the code), and what the servers told,
   * `found`, which is None until they have started. `started`: ISO 8601. So is `clients_began`, when
   * the time of the history begins, in the zone of the machine and on the clock of the logs: that of
   * a simulation begins in 1970. `volatile`: why the target
   * loses its data when its processes end, if faults end them. `compares`: whether the run compares
   * what its nodes hold, at the end. `prefix`: of every key. `remedies`: options of the target that
   * would prevent what the faults may do to it, in sentences. `sooner`: those with which it would
   * replace a primary sooner. `suggested_options`: for each of these sentences and for `volatile`,
   * the values of `--option` that it suggests; None in runs of earlier releases.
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
    asked: Asked | null;
    found: Found | null;
    clients_began: string;
    sooner: string;
    suggested_options: Record<string, Record<string, string>> | null;
  }

  /**
   * A test. `concurrency`: workers. `rate`: invocations a second over all of them, 0 for no
   * limit. `time_limit_s`: length of the phase with faults. `interval_s`: mean wait between the
   * steps of a fault cycle; None: 1.5, less in short runs, which need room for a whole cycle.
   * `rest_s`: mean time without a fault before each cycle; None: the interval. `storm`: there are no
   * cycles, each fault begins and ends by itself.
   * `nodes`: None for three, or as many as the seed draws; addresses that are given here become
   * `addresses`: host:port,… of servers that already run, see `inputs.addresses`. `environment`:
   * if it is empty, the one that the addresses or the place ask for. `program`: the command that
   * starts a node, with `{host}`, `{port}` and others, see `--command`; None for the target's own.
   * `workload`: if it is empty, the usual one, see `usual_workload`.
   * `timeout_s`: of an operation; None: drawn for each client. `clients`: `stubborn`, half of them
   * stay with a primary until it fails, or `following`, all go to the newest one; None: what the
   * target promises. `place`: the options that environments declare. `fault_commands`: the user's
   * own faults, by name, each as in `begin=…;heal=…;probe=…`. `beyond_tolerance`: allow faults
   * beyond the tolerance that the target declares. `plan`: a file with the faults to inject instead
   * of a drawn plan. `world`: the parameters of a simulated world, if the seed has drawn them.
   * `bug`: a deliberate one of the target's. `write_concern`: see `parse_concern`. `max_loss_s`,
   * `max_unavailable_s`, `max_recovery_s`: bounds on what a failure may cost, see the claims `loss`,
   * `availability` and `recovers`. `require_ok`: how many operations must succeed, and
   * `require_faults`: how many faults of a kind must have an effect, for the run to be conclusive.
   * `max_p99_s`: the longest time that 99 % of each kind of operation may take. `value_size`: bytes
   * of each value that is stored, 0 for numbers alone; None for a mixture. `keys`: how many keys are
   * written once and read until the end; None for the workload's own number. `env_options`:
   * those that the class of the environment declares. `client_processes`: how many the workers are
   * dealt to; None: they are in that of the harness.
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
    clients: "following" | "stubborn" | null;
    seed: number;
    binary: string | null;
    first_port: number | null;
    options: Record<string, string>;
    username: string | null;
    tls: boolean;
    tls_ca: string | null;
    tls_cert: string | null;
    expect: "invalid" | "valid";
    beyond_tolerance: boolean;
    plan: string | null;
    world: World | null;
    place: Place;
    fault_commands: Record<string, string>;
    bug: string | null;
    write_concern: string;
    max_loss_s: number | null;
    max_unavailable_s: number | null;
    max_recovery_s: number | null;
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
  }

  /**
   * The parameters of a simulated world, drawn from the seed before the target exists.
   *
   * `client_hosts`: number of hosts that clients connect from. `service_ns`: time a server needs for
   * a command. A segment takes `low_ns` to `high_ns`, and 2 to 17 times that for `slow_per_1024` of
   * 1024 segments; a link carries `bytes_per_s`. `reads_percent`: share of the operations; None: the
   * workload's own. `drawn`: fields of the spec that the seed filled in, too.
   */
  interface World {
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
   * The options of environments, by name; those that are not given are None, False or empty.
   */
  interface Place {
    image: string | null;
    compose_project: string | null;
    labels: Array<string>;
    hosts: string | null;
    identity: string | null;
    known_hosts: string | null;
    upload: boolean;
    service: string | null;
  }

  /**
   * One fault of a plan: it begins `at_s` seconds after the clients start and is healed
   * `until_s` after that start. `arguments`: drawn by the fault, or written by the user.
   */
  interface PlannedFault {
    at_s: number;
    fault: string;
    arguments: Record<string, any>;
    until_s: number;
  }

  /**
   * One operation of a plan: the client of that number, from 0 on, invokes it `at_s` seconds
   * after the clients start, or as soon as it is free. The others: as in the history, see `Op`.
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
   * The system under test, as described in the results. `clock_error_ms`: see `Features`.
   */
  interface TargetInfo {
    target: string;
    version: string;
    binary: string | null;
    options: Record<string, string>;
    clock_error_ms: number;
  }

  /**
   * The environment of a run. `addresses`: of nodes that have one on a real network, by name.
   */
  interface EnvironmentInfo {
    environment: string;
    simulated: boolean;
    addresses: Record<string, string>;
  }

  /**
   * What the names in a spec meant when the run began, so that its verdict does not depend on
   * what classes say later. `classes`: those of the target, the environment and the workload, as
   * `module:Class`. `promises`: what the target promised, see `Features`. `minimum`: how many
   * operations of each kind had to succeed. `harms`: what each kind of fault may harm: `disks`,
   * `memory` (of processes) or `slots`. `claims`: those of the workload.
   * `invariants`: whether processes checked rules about themselves. `under`: what the target
   * promised under each kind of fault, as far as it says. `protocol`: the plug-in that supplied the
   * workload's binding; empty if the target's own `Client` performed the operations. In runs of
   * earlier releases None, or a fault without harms, is what the classes say now.
   */
  interface Asked {
    classes: Record<string, string>;
    promises: Array<string> | null;
    minimum: Record<string, number> | null;
    harms: Record<string, Array<string>>;
    claims: Array<string>;
    invariants: boolean;
    under: Record<string, Promise>;
    protocol: string;
    unchecked: Array<string>;
  }

  /**
   * What a target promises under a kind of fault. `binds`: False if that is nothing, so that what
   * the fault does is measured, not judged; `says` has the reason then.
   */
  interface Promise {
    says: string;
    binds: boolean;
  }

  /**
   * What the servers told when they had started. `settings`: by node, those on which it depends
   * what a killed server keeps; of servers that run already, and that tell them.
   */
  interface Found {
    shards: Array<any>;
    settings: Record<string, Record<string, string>>;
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
   *     evidence: The fields of the evidence, as (label, text).
   *     tables: The fields of the evidence that are shown as tables, by label.
   */
  interface ClaimRow {
    name: string;
    verdict: string;
    judged: boolean;
    why: string;
    evidence: Array<[string, string]>;
    tables: Record<string, Table>;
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
   *     others: One operation for each remaining violation, as delta-encoded history indices. Empty
   *         for runs of earlier releases.
   */
  interface ViolationGroup {
    claim: string;
    id: string;
    kind: string;
    count: number;
    explained: Array<Explanation>;
    others: Array<number>;
  }

  /**
   * The explanation of one violation, or of a valid order of operations.
   *
   * Attributes:
   *     before: Earlier steps, which are collapsed because the resulting state summarizes them.
   *     notes: Caveats about the counterexample.
   *     others: Descriptions of other orders that also reach a dead end.
   */
  interface Explanation {
    sentence: string;
    operations: Array<Operation>;
    steps: Array<Step>;
    before: Array<Step>;
    marks: Array<Mark>;
    edges: Array<Edge>;
    notes: Array<string>;
    others: Array<string>;
    timed: boolean;
  }

  /**
   * An operation as it is drawn.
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
   *     place: Its position in an order, if it has one.
   *     parts: The lines of each part, if it occurs twice in an order, as when a lock is acquired
   *         and its lease later expires.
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
    values: any;
    place: string;
    parts: Array<Array<string>>;
  }

  /**
   * One step of an explanation.
   *
   * Attributes:
   *     kind: `did` (an operation), `stuck` (an operation that no order explains), `edge` (of a
   *         cycle) or `mark` (a fault or promotion).
   *     what: The action.
   *     time: In nanoseconds.
   *     who: The client and the node.
   *     when: The time as text.
   *     then: The state after the step, or the reason why the step is impossible.
   *     operations: The history indices of the invocations that the step refers to.
   *     fault: The number of the fault that the step refers to.
   */
  interface Step {
    kind: string;
    what: string;
    time: number;
    who: string;
    when: string;
    then: string;
    operations: Array<number>;
    fault: number | null;
  }

  /**
   * A fault or promotion, marked in a drawing.
   *
   * Attributes:
   *     time: In nanoseconds.
   *     fault: The fault's number; None if the target changed its primary by itself.
   */
  interface Mark {
    label: string;
    time: number;
    fault: number | null;
  }

  /**
   * A dependency that orders one operation before another.
   *
   * Runs of earlier releases have only `before`, `after` and `why`.
   *
   * Attributes:
   *     before: A description of the earlier operation.
   *     after: A description of the later operation.
   *     why: A clause that explains the order.
   *     kind: ww, wr, rw, process or realtime.
   *     operations: The invocation indices of both operations.
   *     key: The key on which the dependency was observed.
   *     value: A value of `key` that shows the dependency; see `isolation.facts`.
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
   * What a run really tested. None: its history does not tell.
   *
   * `operations`: those that succeeded, by kind; `effects`: how often each command, or kind of
   * action, that the workload promises had an effect. `links`: how many held back what was sent on
   * them, by kind: `nodes`, `clients`, `bus`.
   */
  interface Scope {
    operations: Record<string, number>;
    effects: Record<string, number> | null;
    nodes: Looked;
    links: Record<string, number> | null;
    faults: Record<string, Acted>;
    failovers: Array<Change> | null;
  }

  /**
   * The nodes of a run, each in the first list that fits. `answered`: operations; `compared`:
   * what they hold was compared with what their primary holds; `asked`: only for their role or
   * slots; `unseen`: none of this is in the history.
   */
  interface Looked {
    answered: Array<string>;
    compared: Array<string>;
    asked: Array<string>;
    unseen: Array<string>;
  }

  /**
   * The faults of a kind. `injected`, `effective`: how many. `effect`: what was measured of them,
   * summed up. `only_clients`: they acted on links of clients, and on no link between nodes.
   */
  interface Acted {
    injected: number;
    effective: number;
    effect: Record<string, number>;
    only_clients: boolean;
  }

  /**
   * A failover: another node became the primary of a shard, `at_s` seconds after the clients
   * began. `at_risk`: writes that were acknowledged while the new primary was behind, shortly
   * before the failover, or by the old primary after it, and whose keys were read later; a loss of
   * them would have been seen.
   */
  interface Change {
    shard: string;
    old: string;
    new: string;
    at_s: number;
    at_risk: number;
  }

  /**
   * The client operations in invocation order, as columns.
   *
   * Attributes:
   *     timed: Whether times are µs since the clients started; otherwise they are history indices.
   *     names: For each dictionary-encoded column, the strings that its numbers stand for. In `key`,
   *         several keys are separated by newlines.
   *     columns: The packed columns, by name.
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
   *     lanes: Lost writes, outages, faults by kind, and node roles, in this order.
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
   * An interval on a lane.
   *
   * Attributes:
   *     kind: `lost`, `outage` or `fault`. On a node's lane: `primary` (clients were routed to the
   *         node), `claims` (it reported the primary role, but clients were not routed to it) or
   *         `restart` (an instant).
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
   * A row in the table of faults. `did` describes the action, `effect` its measured effect.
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
   *     said: Its description, without a final period.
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
   *     from_s: When the first of them was acknowledged.
   *     until_s: When the last of them was acknowledged.
   *     next: The next primary and when it was promoted; the same node if it restarted.
   *     faults: The faults that were active meanwhile, each with its number and start time.
   *     alike: The groups of affected keys, long-lived keys first.
   *     others: The number of keys in further groups.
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
  }

  /**
   * Keys with similar names on which lost writes had the same effect.
   *
   * Attributes:
   *     name: The pattern of their names, with * for the parts that differ.
   *     count: The number of keys.
   *     keys: Their names, cut off if there are many.
   *     writes: The number of lost writes to them.
   *     first: The first of these writes.
   *     effect: What the loss did to the keys; None if that is not known.
   *     ttl_s: The longest TTL among them after a lost write; None if one has no TTL.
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
   * The result of checking the reads of one source against each consistency model.
   *
   * Attributes:
   *     where: The source: a node, or one of `NOT_NODES`.
   *     held: The models that held, without those that they imply.
   *     broke: The models that were violated, each with the reason.
   *     unknown: The models that could not be decided; all of them if no read returned a value.
   */
  interface SourceResult {
    where: string;
    held: Array<string>;
    broke: Record<string, string>;
    unknown: Array<string>;
  }

  /**
   * A suggestion, with an optional command. FOLDER in a command is the run's folder.
   */
  interface Advice {
    text: string;
    command: string;
  }
}
