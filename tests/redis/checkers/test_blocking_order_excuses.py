"""When the order of blocked clients is too uncertain for `served` to find a violation."""

from tests.support.judged_runs import FINAL_MS, INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import RedisRun, assert_exit_code, table


class Waiters(RedisRun):
    """A run of `queue`, whose pops time out after 200 ms."""

    def __init__(self, **options):
        super().__init__("queue", **options)
        self._polls = []
        # Another queue gives the other checks the evidence that they need.
        self.operation(1000, "push", [1, 9], [1, [9, 1]], how="RPUSH")
        self.operation(1010, "pop", [1, None], [1, 9], how="LPOP")
        self.operation(FINAL_MS + 3, "read", [1, None], [1, []])

    def push(self, element, at, length=1, **fields):
        self.served(at, "push", [0, element], [0, [element, length]], how="RPUSH", **fields)

    def pop(self, element, at, until, **fields):
        self.served(at, "pop", [0, None], [0, element], until=until, how="BLPOP", **fields)

    def served(self, *args, **fields):
        """Add an operation that was routed to the primary, whichever node replied."""
        self.operation(*args, **fields)
        self._operations[-2].node = None

    def poll(self, at, *blocked, **fields):
        """Add a poll that lists the pops which began at the times `blocked`."""
        self.served(at, "waiting", [0, None], [0, list(blocked)], **fields)
        self._polls.append(self._operations[-1].value[1])

    def judge(self, left=()):
        self.operation(FINAL_MS + 1, "read", [0, None], [0, list(left)])
        for blocked in self._polls:
            blocked[:] = map(self.index_at, blocked)
        return super().judge()


def assert_served(results, expected):
    """`served` decides only if it is valid or invalid, or if a gate names it."""
    assert_exit_code(results, "served", VALID if expected == UNKNOWN else expected, gated=expected)


def overtaking(second_at=20, second_node="n1", **options):
    """Return a run in which a second pop gets the first element, and the first pop a later one."""
    run = Waiters(**options)
    run.pop(2, 5, 82)
    run.pop(1, second_at, 62, node=second_node)
    run.push(1, 60)
    run.push(2, 80)
    return run


@table(
    ("second", "polls", "expected"),
    {
        "the second pop began after the poll": ({"second_at": 11.5}, [(10, 5)], INVALID),
        "it began during the poll": ({"second_at": 10.5}, [(10, 5)], UNKNOWN),
        "only a later poll listed it": ({"second_at": 7}, [(10, 5), (30, 5, 7)], INVALID),
        "one poll listed both": ({"second_at": 7}, [(10, 5, 7)], UNKNOWN),
        "it went to another node": ({"second_node": "n2"}, [(10, 5)], UNKNOWN),
        "no poll listed a pop": ({}, [(10,)], UNKNOWN),
    },
)
def test_overtaking_needs_a_known_order(second, polls, expected):
    run = overtaking(**second)
    for poll in polls:
        run.poll(*poll)
    assert_served(run.judge(), expected)


@table(
    ("fault", "began", "healed", "promises", "expected"),
    {
        "a pause that begins with the reply": ("client-pause", 11, 50, [], UNKNOWN),
        "a later pause": ("client-pause", 12, 50, [], INVALID),
        "a pause that ends with the request": ("client-pause", 1, 10, [], UNKNOWN),
        "an earlier pause": ("client-pause", 1, 9, [], INVALID),
        "a slot migration": ("move-slots", 1, 50, [], UNKNOWN),
        "a slot migration of a fenced target": ("move-slots", 1, 50, ["fenced"], INVALID),
        "another fault": ("partition", 1, 50, [], INVALID),
    },
)
def test_a_poll_during_a_write_pause_is_ignored(fault, began, healed, promises, expected):
    run = overtaking(promises=promises)
    run.poll(10, 5)
    run.fault(fault, began, healed)
    assert_served(run.judge(), expected)


@table(
    ("first_push", "expected"),
    {"pushes in a known order": (58, INVALID), "concurrent pushes": (59.5, VALID)},
)
def test_the_older_element_belongs_to_the_first_client(first_push, expected):
    run = Waiters()
    run.pop(2, 5, 70)
    run.poll(10, 5)
    run.pop(1, 20, 70)
    run.push(1, first_push)
    run.push(2, 60)
    assert_served(run.judge(), expected)


@table(
    ("replied", "expected"),
    {"before the timeout": (204.999, INVALID), "at the timeout": (205, VALID)},
)
def test_a_client_that_may_have_timed_out_was_not_overtaken(replied, expected):
    run = Waiters()
    run.pop(None, 5, 300)
    run.poll(10, 5)
    run.pop(1, 20, replied)
    run.push(1, 100)
    assert_served(run.judge(), expected)


@table(
    ("pushed", "node", "taken", "expected"),
    {
        "acknowledged before the timeout": (203.999, "n1", None, INVALID),
        "acknowledged at the timeout": (204, "n1", None, UNKNOWN),
        "pushed at another node": (100, "n2", None, UNKNOWN),
        "taken after the empty reply": (100, "n1", 301, INVALID),
        "perhaps taken before the empty reply": (100, "n1", 299, VALID),
    },
)
def test_a_pop_must_wake_for_an_element_that_stayed_queued(pushed, node, taken, expected):
    run = Waiters()
    run.pop(None, 5, 300)
    run.poll(10, 5)
    run.push(1, pushed, node=node)
    if taken:
        run.pop(1, taken, 310)
    assert_served(run.judge(left=[] if taken else [1]), expected)
