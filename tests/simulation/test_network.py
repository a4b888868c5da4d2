"""Simulated TCP: ordering, partitions, resets, timeouts and traffic shaping."""

import asyncio
import errno
import random
from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.native._core import SEGMENT_BYTES, SEND_BUFFER_BYTES
from harness.simulation.link import Delays
from harness.simulation.loop import Livelock
from harness.simulation.process import PROCESS
from tests.simulation.worlds import Echo, Sink, connect, elapsed_seconds, server, start, world
from tests.support.exploration import amount, seeds


def test_process_that_floods_another_is_terminated(monkeypatch: pytest.MonkeyPatch) -> None:
    """The same amount of traffic from a client terminates no process."""
    monkeypatch.setattr("harness.simulation.world.STORM_EVENTS_PER_S", 500)

    def flood_logs(by_client: bool) -> list[str]:
        w, logs = world(), []
        w.on_log = lambda process, text: logs.append(text)

        async def serve_back(host) -> None:
            transport, _ = await w.loop.create_connection(Echo, "a", 6379)
            transport.write(b"ball")
            await asyncio.Event().wait()

        async def main() -> None:
            start(w, "a", server(Echo, []))
            await asyncio.sleep(0.1)
            if by_client:
                (await connect(w, Echo)).transport.write(b"ball")
            else:
                start(w, "b", serve_back)
            await asyncio.sleep(6)

        w.run(main())
        return logs

    assert flood_logs(by_client=True) == []
    (log_line,) = flood_logs(by_client=False)
    assert log_line.endswith(" busy without end, and was ended")


def test_bytes_arrive_in_order_whatever_the_latency() -> None:
    w = world(delays=Delays(low_ns=1, high_ns=50_000_000, slow_per_1024=200))
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Echo, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w)
        for i in range(300):
            client.transport.write(b"%d," % i)
            if i % 10 == 0:
                await asyncio.sleep(0.001)
        await asyncio.sleep(10)
        assert client.data == accepted[0].data == b"".join(b"%d," % i for i in range(300))

    w.run(main())


def test_partition_holds_bytes_and_keeps_the_connection() -> None:
    w = world()
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Echo, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w)
        w.cut([("c1", "a")])
        client.transport.write(b"hello")
        await asyncio.sleep(30)
        assert accepted[0].data == b""
        assert w.network.link("c1", "a").held_now == 5
        w.cut([])
        await asyncio.sleep(1)
        assert client.data == b"hello"
        assert w.network.link("c1", "a").stats()["held_total"] == 5
        assert w.network.link("c1", "a").held_now == 0
        assert client.lost == accepted[0].lost == []

    w.run(main())


@pytest.mark.parametrize(
    ("partitions", "arrives_s"),
    [
        ([(0, 0.1)], 0.2),
        ([(0, 1.3)], 1.4),
        ([(0, 1.5)], 3.0),
        ([(0, 8)], 12.6),
        ([(0, 1.5), (2.9, 3.1)], 6.2),  # the second partition stops the retransmission
        ([(0, 1.5), (2.0, 2.9)], 3.0),
    ],
)
def test_retransmissions_back_off(partitions, arrives_s) -> None:
    w = world()
    w.network.backs_off = True
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Echo, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w)
        for began, healed in partitions:
            w.loop.call_later(began, w.cut, [("c1", "a")])
            w.loop.call_later(healed, w.cut, [])
        w.loop.call_later(0.001, client.transport.write, b"old,")
        w.loop.call_later(arrives_s - 0.05, client.transport.write, b"new")
        await asyncio.sleep(arrives_s - 0.01)
        assert accepted[0].data == b""
        await asyncio.sleep(0.03)
        assert accepted[0].data == b"old,new"

    w.run(main())


def test_a_one_way_partition_lets_a_first_segment_pass_in_the_other_direction() -> None:
    w = world()
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Echo, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w)
        w.cut([("a", "c1")])
        client.transport.write(b"hello")
        await asyncio.sleep(1)
        assert accepted[0].data == b"hello"
        assert client.data == b""
        w.cut([])
        await asyncio.sleep(1)
        assert client.data == b"hello"

    w.run(main())


def test_partitions_never_affect_the_control_path() -> None:
    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        w.cut([("operator", "a"), ("a", "operator"), ("c1", "a"), ("a", "c1")])
        assert await asyncio.wait_for(connect(w, source="operator"), 1)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(connect(w), 1)

    w.run(main())


def test_connection_started_during_a_partition_completes_after_it() -> None:
    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        w.cut([("c1", "a")])
        pending = asyncio.create_task(connect(w))
        await asyncio.sleep(2.5)
        assert not pending.done()
        w.cut([])
        await asyncio.sleep(1)
        assert pending.done(), "the SYN is sent again after 1, 2, 4 seconds"

    w.run(main())


def test_connecting_fails_without_a_listener_a_host_or_power() -> None:
    w = world()

    async def idle(host) -> None:
        await asyncio.sleep(1000)

    async def main() -> None:
        start(w, "a", idle)
        with pytest.raises(ConnectionRefusedError):
            await connect(w)
        with pytest.raises(OSError, match="no simulated host is called 'nobody'"):
            await connect(w, name="nobody")
        w.power_off(w.machines["a"])
        began = elapsed_seconds(w)
        with pytest.raises(TimeoutError) as e:
            await connect(w)
        assert e.value.errno == errno.ETIMEDOUT
        assert elapsed_seconds(w) - began == 127

    w.run(main())


def test_a_killed_process_closes_its_connections_and_refuses_new_ones() -> None:
    w = world()

    async def main() -> None:
        a = start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client = await connect(w)
        w.kill(a)
        await asyncio.sleep(0.1)
        assert client.eof
        with pytest.raises(ConnectionRefusedError):
            await connect(w)

    w.run(main())


def test_after_a_power_cut_peers_receive_nothing_until_the_machine_is_back() -> None:
    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        quiet, talking = await connect(w), await connect(w)
        w.power_off(w.machines["a"])
        talking.transport.write(b"are you there?")
        await asyncio.sleep(60)
        assert quiet.lost == talking.lost == []
        start(w, "a", server(Echo, []))
        await asyncio.sleep(1)
        assert isinstance(talking.lost[0], ConnectionResetError), "the rebooted peer sends RST"
        assert quiet.lost == [], "half open: nothing has been sent on it"
        quiet.transport.write(b"hello?")
        await asyncio.sleep(1)
        assert isinstance(quiet.lost[0], ConnectionResetError)

    w.run(main())


def test_retransmission_ends_after_a_quarter_of_an_hour() -> None:
    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client = await connect(w)
        w.cut([("c1", "a")])
        client.transport.write(b"x")
        await asyncio.sleep(920)
        assert client.lost == []
        await asyncio.sleep(10)
        assert isinstance(client.lost[0], TimeoutError)

    w.run(main())


def test_keep_alive_notices_a_silent_peer() -> None:
    import socket

    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client = await connect(w)
        sock = client.transport.get_extra_info("socket")
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 30)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 5)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)
        await asyncio.sleep(100)
        assert client.lost == []
        w.power_off(w.machines["a"])
        began = elapsed_seconds(w)
        while not client.lost:
            await asyncio.sleep(0.5)
        assert isinstance(client.lost[0], TimeoutError)
        assert 10 < elapsed_seconds(w) - began <= 46

    w.run(main())


def test_close_flushes_written_bytes_and_abort_only_those_in_the_kernel() -> None:
    w = world()
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w)
        client.transport.write(b"x" * 100_000)
        client.transport.close()
        client.transport.write(b"never")
        await asyncio.sleep(1)
        assert accepted[0].data == b"x" * 100_000
        assert accepted[0].eof
        assert accepted[0].lost == client.lost == [None]
        client = await connect(w)
        w.cut([("c1", "a")])
        client.transport.write(b"x" * 100_000)
        client.transport.abort()
        w.cut([])
        await asyncio.sleep(1)
        assert (len(accepted[1].data), accepted[1].eof) == (SEND_BUFFER_BYTES, True)

    w.run(main())


def test_bytes_written_before_a_close_arrive_when_the_partition_heals() -> None:
    w = world()
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w)
        w.cut([("c1", "a")])
        client.transport.write(b"late")
        client.transport.close()
        await asyncio.sleep(5)
        w.cut([])
        await asyncio.sleep(1)
        assert accepted[0].data == b"late"
        assert accepted[0].eof

    w.run(main())


def test_held_bytes_of_a_dead_process_can_be_dropped() -> None:
    w = world()

    async def main() -> None:
        a = start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client = await connect(w)
        w.cut([("a", "c1")])
        client.transport.write(b"hello")
        await asyncio.sleep(1)
        w.kill(a)
        w.network.drop_held("a")
        w.cut([])
        await asyncio.sleep(1)
        assert (client.data, client.eof) == (b"", True)
        assert w.network.link("a", "c1").stats()["dropped"] == 5

    w.run(main())


def test_reset_affects_only_the_connections_between_two_hosts() -> None:
    w = world()
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Echo, accepted))
        await asyncio.sleep(0.1)
        one, other = await connect(w), await connect(w, source="operator")
        assert w.network.reset("c1", "a") == 1
        await asyncio.sleep(1)
        assert isinstance(one.lost[0], ConnectionResetError)
        assert isinstance(accepted[0].lost[0], ConnectionResetError)
        assert other.lost == accepted[1].lost == []

    w.run(main())


def test_partitions_and_paused_readers_cause_backpressure() -> None:
    w = world()
    accepted: list[Echo] = []
    events: list[str] = []

    class Writer(Sink):
        def pause_writing(self) -> None:
            events.append("pause")

        def resume_writing(self) -> None:
            events.append("resume")

    async def main() -> None:
        start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w, Writer)
        w.cut([("c1", "a")])
        client.transport.write(b"x" * 200_000)
        await asyncio.sleep(5)
        assert events == ["pause"]
        w.cut([])
        await asyncio.sleep(5)
        assert events == ["pause", "resume"]
        accepted[0].transport.pause_reading()
        client.transport.write(b"x" * 200_000)
        await asyncio.sleep(5)
        assert events == ["pause", "resume", "pause"]
        assert client.transport.get_write_buffer_size() == 200_000
        accepted[0].transport.resume_reading()
        await asyncio.sleep(5)
        assert events == ["pause", "resume"] * 2
        assert len(accepted[0].data) == 400_000
        w.cut([("a", "c1")])  # blocks only the TCP acknowledgements
        client.transport.write(b"x" * 200_000)
        await asyncio.sleep(5)
        assert events[4:] == ["pause"]
        assert len(accepted[0].data) == 400_000 + 10 * SEGMENT_BYTES
        w.cut([])
        await asyncio.sleep(5)
        assert events[4:] == ["pause", "resume"]
        assert len(accepted[0].data) == 600_000

    w.run(main())


def test_backlog_of_a_throttled_link_drains_in_order_once_the_link_is_healed() -> None:
    w, sent = world(), bytes(range(251)) * 400

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client, link = await connect(w), w.network.link("c1", "a")
        link.shape(0, 0, 10_000)
        client.transport.write(sent)
        await asyncio.sleep(1)
        assert 8000 < len(client.data) <= 10_000
        link.shape(0, 0, 0)
        client.transport.write(b"last")
        await asyncio.sleep(0.2)
        assert client.data == sent + b"last"

    w.run(main())


def test_shaped_links_delay_throttle_and_drop_segments() -> None:
    w = world()

    async def round_trip() -> float:
        client = await connect(w)
        began = elapsed_seconds(w)
        client.transport.write(b"x" * 1000)
        while len(client.data) < 1000:
            await asyncio.sleep(0.001)
        client.transport.close()
        return elapsed_seconds(w) - began

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        forward, reverse = w.network.link("c1", "a"), w.network.link("a", "c1")
        assert await round_trip() == pytest.approx(0.003, abs=0.001)
        forward.shape(0.2, 0, 0)
        assert await round_trip() == pytest.approx(0.203, abs=0.002)
        assert forward.delayed == 1000
        forward.shape(0, 0, 10_000)
        assert await round_trip() == pytest.approx(0.103, abs=0.002)
        forward.shape(0, 0, 0)
        reverse.loss_per_1024 = 512
        slow = sorted([await round_trip() for _ in range(40)])
        assert slow[0] < 0.01
        assert slow[-1] >= 0.4, "sent again after 200, 400, … ms"
        assert reverse.lost > 10

    w.run(main())


@pytest.mark.slow
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("write"), st.integers(1, 2000)),
            st.tuples(st.just("wait"), st.integers(0, 400)),
            st.tuples(st.sampled_from(["cut there", "cut back", "heal", "pause", "resume"])),
        ),
        max_size=40,
    ),
    st.integers(0, 1000),
)
@settings(max_examples=amount(80))
def test_no_byte_is_lost_duplicated_or_reordered(steps, seed: int) -> None:
    """Whatever the cuts and pauses, in the end the echo equals what was sent."""
    w = world(seed=seed, delays=Delays(slow_per_1024=100))
    made: list[Echo] = []

    async def main() -> None:
        a = start(w, "a", server(Echo, made))
        await asyncio.sleep(0.1)
        client = await connect(w)
        sent = b""
        for step, *size in steps:
            if step == "write":
                data = bytes((len(sent) + i) % 251 for i in range(size[0]))
                client.transport.write(data)
                sent += data
            elif step == "wait":
                await asyncio.sleep(size[0] / 1000)
            elif step == "pause":
                w.pause(a)
            elif step == "resume":
                w.resume(a)
            else:
                flows = {"cut there": [("c1", "a")], "cut back": [("a", "c1")], "heal": []}
                w.cut(flows[step])
        w.cut([])
        w.resume(a)
        await asyncio.sleep(10)
        assert client.data == made[0].data == sent
        assert client.lost == made[0].lost == []

    w.run(main())


@pytest.mark.parametrize("backs_off", [False, True])
@pytest.mark.parametrize("seed", seeds(40))
def test_a_writer_gets_a_prefix_from_a_killed_peer_and_notices_its_end(seed, backs_off) -> None:
    """Whichever packets the faults block, no connection stays open with unacknowledged data."""
    w, rng, accepted = world(seed=seed), random.Random(seed), []
    w.network.backs_off = backs_off
    directions = [("a", "c1"), ("c1", "a")]

    async def change_faults() -> None:
        w.cut(rng.sample(directions, rng.randint(0, 2)))
        w.network.silence("c1", "a", silent=rng.random() < 0.2)
        await asyncio.sleep(rng.choice([0, 0.01, 0.5]))

    async def main() -> None:
        a = start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        client, sent = await connect(w, Sink), b""
        await asyncio.sleep(0.1)
        for _ in range(rng.randint(1, 5)):
            await change_faults()
            sent += (data := rng.randbytes(rng.choice([10, 5000, 60_000])))
            accepted[0].transport.write(data)
        steps = [partial(w.kill, a), partial(client.transport.write, b"request")]
        if rng.random() < 0.5:
            steps = [partial(w.pause, a), *reversed(steps)]
        for step in steps:
            step()
            await change_faults()
        w.cut([])
        w.network.silence("c1", "a", silent=False)
        await asyncio.sleep(30)
        assert sent.startswith(client.data)
        assert client.lost
        assert [link.held_now for link in w.network.links()] == [0, 0]

    w.run(main())


@pytest.mark.parametrize(("can_win", "outcomes"), [(True, {b"", b"reply"}), (False, {b""})])
def test_the_held_bytes_of_a_killed_process_race_with_those_of_its_peer(can_win, outcomes) -> None:
    def received(seed: int) -> bytes:
        w, accepted = world(seed=seed), []
        w.network.closed_end_can_win = can_win

        async def main() -> bytes:
            a = start(w, "a", server(Sink, accepted))
            await asyncio.sleep(0.1)
            client = await connect(w, Sink)
            await asyncio.sleep(0.1)
            w.cut([("a", "c1"), ("c1", "a")])
            accepted[0].transport.write(b"reply")
            client.transport.write(b"request")
            w.kill(a)
            w.cut([])
            await asyncio.sleep(1)
            return client.data

        return w.run(main())

    assert set(map(received, range(20))) == outcomes


def test_a_fin_does_not_discard_the_held_bytes_of_a_closed_peer() -> None:
    w, accepted = world(), []

    async def main() -> None:
        start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w, Sink)
        await asyncio.sleep(0.1)
        w.cut([("a", "c1")])
        accepted[0].transport.write(b"reply")
        accepted[0].transport.close()
        client.transport.write_eof()
        await asyncio.sleep(1)
        w.cut([])
        await asyncio.sleep(1)
        assert (client.data, client.eof) == (b"reply", True)

    w.run(main())


def test_idle_connections_with_keep_alive_do_not_hide_a_deadlock() -> None:
    import socket

    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client = await connect(w)
        sock = client.transport.get_extra_info("socket")
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        await asyncio.Event().wait()

    with pytest.raises(Livelock, match="the harness received no event"):
        w.run(main())


def test_a_writer_resumes_when_blocked_acknowledgements_get_through() -> None:
    w = world()
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        _, writer = await asyncio.open_connection("a@c1", 6379)
        writer.write(b"x" * 30_000)
        w.cut([("a", "c1")])
        writer.write(b"x" * 30_000)
        await asyncio.sleep(1)
        w.cut([])
        writer.write(b"x" * 30_000)
        await asyncio.wait_for(writer.drain(), 5)
        await asyncio.sleep(1)
        assert len(accepted[0].data) == 90_000
        writer.close()

    w.run(main())


def test_closing_with_bytes_unread_is_a_reset() -> None:
    w = world()
    accepted: list[Echo] = []

    async def main() -> None:
        start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w)
        accepted[0].transport.pause_reading()
        client.transport.write(b"x" * 100)
        await asyncio.sleep(1)
        accepted[0].transport.close()
        await asyncio.sleep(1)
        assert isinstance(client.lost[0], ConnectionResetError)

    w.run(main())


@pytest.mark.parametrize("what", ["power", "pause", "cut"])
def test_a_busy_process_sends_nothing_after_it_was_stopped(what: str) -> None:
    w = world(service_ns=1_000_000)

    class Command(Echo):
        def data_received(self, data: bytes) -> None:
            for _ in data:
                self.host.charge(1)
                self.transport.write(b"x")

    async def process(host) -> None:
        Command.host = host
        await (await host.serve(Command)).serve_forever()

    async def main() -> None:
        a = start(w, "a", process)
        await asyncio.sleep(0.1)
        client = await connect(w)
        client.transport.write(b"c" * 1000)
        await asyncio.sleep(0.1)
        if what == "power":
            w.power_off(w.machines["a"])
        elif what == "pause":
            w.pause(a)
        else:
            w.cut([("a", "c1")])
        await asyncio.sleep(0.01)
        before = len(client.data)
        assert 50 < before < 150
        await asyncio.sleep(5)
        assert len(client.data) == before
        if what == "power":
            return
        w.resume(a)
        w.cut([])
        await asyncio.sleep(5)
        assert len(client.data) == 1000

    w.run(main())


def test_a_reboot_behind_a_partition_resets_no_connection_until_it_heals() -> None:
    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client = await connect(w)
        w.power_off(w.machines["a"])
        client.transport.write(b"x")
        w.cut([("a", "c1"), ("c1", "a")])
        start(w, "a", server(Echo, []))
        await asyncio.sleep(5)
        assert client.lost == []
        w.cut([])
        client.transport.write(b"x")
        await asyncio.sleep(5)
        assert isinstance(client.lost[0], ConnectionResetError)

    w.run(main())


def test_a_heal_does_not_delay_other_connections() -> None:
    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        old = [await connect(w) for _ in range(20)]
        w.cut([("c1", "a")])
        for client in old:
            client.transport.write(b"x")
        await asyncio.sleep(1)
        w.cut([])
        began = elapsed_seconds(w)
        fresh = await connect(w)
        fresh.transport.write(b"y")
        while not fresh.data:
            await asyncio.sleep(0.0005)
        assert elapsed_seconds(w) - began < 0.01

    w.run(main())


def test_two_processes_on_one_machine_accept_connections_independently() -> None:
    w = world("a")
    accepted: dict[str, list[Echo]] = {"node": [], "log": []}

    async def main() -> None:
        for name, protocols in accepted.items():
            w.start(name, w.machines["a"], server(Echo, protocols))
        await asyncio.sleep(0.1)
        client = await connect(w, name="log")
        client.transport.write(b"x")
        await asyncio.sleep(1)
        assert (len(accepted["node"]), len(accepted["log"])) == (0, 1)
        w.power_off(w.machines["a"])
        assert not w.machines["a"].alive()

    w.run(main())


def test_a_process_connects_by_address_and_gets_the_usual_socket_errors() -> None:
    w = world()
    errors: list[str] = []

    async def process(host) -> None:
        for name in ("c1", "nobody"):
            try:
                await asyncio.open_connection(name, 6379)
            except OSError as e:
                errors.append(type(e).__name__)
        _, writer = await asyncio.open_connection("10.0.0.2", 6379)
        errors.append(writer.get_extra_info("peername")[0])
        with pytest.raises(TypeError):
            writer.write(5)
        writer.write_eof()
        with pytest.raises(RuntimeError):
            writer.write(b"x")
        writer.close()

    def failing_factory():
        raise ZeroDivisionError

    async def main() -> None:
        start(w, "b", server(Echo, []))
        start(w, "a", process)
        await asyncio.sleep(5)
        with pytest.raises(ZeroDivisionError):
            await w.loop.create_connection(failing_factory, "b@c1", 6379)

    w.run(main())
    assert errors == ["ConnectionRefusedError", "gaierror", "10.0.0.2"]


def sample_latencies(seed: int, count: int = 300, **delay_options: int) -> list[int]:
    """Return the latencies of `count` segments on a link, in nanoseconds."""
    w = world(seed=seed, delays=Delays(low_ns=1000, high_ns=2000, **delay_options))
    link = w.network.link("a", "b")
    return [link.latency() for _ in range(count)]


def test_latency_depends_on_the_seed_and_has_a_long_tail() -> None:
    assert sample_latencies(1) == sample_latencies(1) != sample_latencies(2)
    plain = sample_latencies(1, slow_per_1024=0)
    assert all(1000 <= took < 2000 for took in plain)
    assert len(set(plain)) > 100
    slow = [took for took in sample_latencies(1, 2000, slow_per_1024=100) if took >= 2000]
    assert 100 < len(slow) < 300
    assert max(slow) > 15_000


def test_jitter_spreads_around_the_delay() -> None:
    w = world(delays=Delays(low_ns=0, high_ns=0, slow_per_1024=0))
    link = w.network.link("a", "b")
    link.shape(0.1, 0.05, 0)
    latencies = [link.latency() for _ in range(500)]
    assert 50_000_000 <= min(latencies) < 60_000_000
    assert 140_000_000 < max(latencies) <= 150_000_000


def test_a_handshake_needs_both_directions() -> None:
    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        w.cut([("a", "c1")])
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(connect(w), 10)

    w.run(main())


def test_held_bytes_of_a_machine_that_loses_power_are_lost() -> None:
    w = world()

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client = await connect(w)
        w.cut([("a", "c1")])
        client.transport.write(b"hello")
        await asyncio.sleep(1)
        assert w.network.link("a", "c1").held_now == 5
        w.power_off(w.machines["a"])
        assert w.network.link("a", "c1").held_now == 0
        w.cut([])
        await asyncio.sleep(5)
        assert client.data == b""

    w.run(main())


def test_slow_network_delivers_large_writes_gradually() -> None:
    w = world(delays=Delays(low_ns=0, high_ns=0, slow_per_1024=0, bytes_per_s=1_000_000))

    async def main() -> None:
        start(w, "a", server(Echo, []))
        await asyncio.sleep(0.1)
        client = await connect(w)
        client.transport.write(b"x" * 500_000)
        for _ in range(4):  # the transfer takes half a second
            before = len(client.data)
            await asyncio.sleep(0.15)
            assert len(client.data) > before

    w.run(main())


@pytest.mark.parametrize("seed", seeds(20))
def test_pauses_of_a_busy_sender_keep_its_bytes_in_order(seed: int) -> None:
    """A failpoint pauses a process within a callback, which still runs to its end."""
    w, rng = world(), random.Random(seed)
    parts = [b"%d," % i for i in range(40)]

    async def send(host) -> None:
        process = PROCESS.get()
        transport, _ = await w.loop.create_connection(Sink, "a", 6379)
        for part in parts:
            if rng.random() < 0.2:
                await asyncio.sleep(rng.random() / 1000)
            if rng.random() < 0.5:
                w.loop.events.charge(process, 1_000_000, 1)
            if rng.random() < 0.2:
                w.pause(process)
                w.loop.events.at(w.loop.now_ns + rng.randrange(5_000_000), "b", w.resume, process)
            transport.write(part)
        transport.close()
        await asyncio.Event().wait()

    async def main() -> None:
        accepted: list[Echo] = []
        start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        start(w, "b", send)
        await asyncio.sleep(2)
        assert (accepted[0].data, accepted[0].eof) == (b"".join(parts), True)

    w.run(main())
