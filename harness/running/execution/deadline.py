"""A timeout for code that runs once per operation, where `asyncio.timeout` is too slow."""

import asyncio


class Deadline:
    """Acts like `asyncio.timeout`, but is entered with a plain `with` and cannot be rescheduled.

    After `delay_s` it cancels the current task, and the block raises `TimeoutError`. A cancellation
    from elsewhere still propagates.
    """

    __slots__ = ("_cancelling", "_expired", "_task", "_timer")

    def __init__(self, delay_s: float) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task = task
        self._cancelling = task.cancelling()
        self._expired = False
        self._timer = task.get_loop().call_later(delay_s, self._expire)

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._timer.cancel()
        if not self._expired:
            return
        if self._task.uncancel() <= self._cancelling and kind is asyncio.CancelledError:
            raise TimeoutError from error

    def _expire(self) -> None:
        self._expired = True
        self._task.cancel()
