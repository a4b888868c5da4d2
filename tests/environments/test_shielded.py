"""Tests that Ctrl-C does not abort cleanup."""

import asyncio
import signal

import pytest

from harness.environments.shielded import cancelled_by_interrupt, deferred_interrupts


@pytest.fixture(autouse=True)
def custom_handler():
    previous = signal.signal(signal.SIGINT, lambda *args: signal.default_int_handler(*args))
    yield
    signal.signal(signal.SIGINT, previous)


def test_a_deferred_interrupt_arrives_after_the_block():
    done = []

    @deferred_interrupts()
    def clean_up():
        signal.raise_signal(signal.SIGINT)
        done.append(True)

    with pytest.raises(KeyboardInterrupt):
        clean_up()
    assert done


def test_repeated_interrupts_cancel_a_step_once():
    done = []

    async def step():
        try:
            signal.raise_signal(signal.SIGINT)
            await asyncio.Event().wait()
        finally:
            signal.raise_signal(signal.SIGINT)
            await asyncio.sleep(0.01)
            done.append(True)

    with pytest.raises(KeyboardInterrupt):
        asyncio.run(cancelled_by_interrupt(step()))
    assert done
