"""Threads, waiting and the progress log. The first failure of any thread ends the waits of all others."""

import threading
import time
from collections.abc import Callable
from typing import Self, TypeVar

from binaries import TIMEOUT_SECONDS
from polling import retry

T = TypeVar("T")
POLL_SECONDS = 0.3

_begin = time.monotonic()
_aborted = threading.Event()
_failures: list[BaseException] = []


class FatalError(Exception):
    """A failure that must not be retried, such as wrong data. Unlike an AssertionError, it ends `until` at once."""


def stamped(text: str) -> str:
    minutes, seconds = divmod(time.monotonic() - _begin, 60)
    return f"{minutes:02.0f}:{seconds:04.1f} {text}\n"


def say(text: str) -> None:
    print(stamped(text), end="", flush=True)


def abort(failure: BaseException) -> None:
    _failures.append(failure)
    _aborted.set()


def pause(seconds: float) -> None:
    if _aborted.wait(seconds):
        raise FatalError(str(_failures[0])) from _failures[0]


def until(attempt: Callable[[], T], poll: float = POLL_SECONDS) -> T:
    """Repeats `attempt` until it raises no AssertionError. After the timeout, the last error is fatal."""
    try:
        return retry(attempt, TIMEOUT_SECONDS, lambda: pause(poll))
    except AssertionError as error:
        raise FatalError(f"after {TIMEOUT_SECONDS} s: {error}") from error


class Repeating:
    """Repeats `step` in a thread for the duration of a `with` block, whose end waits for the step in flight."""

    def __init__(self, step: Callable[[], None]) -> None:
        self._step = step
        self._is_stopping = False
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self._is_stopping = True
        if error:
            # The cluster may hang, so the thread is left to end when the daemons are killed.
            abort(error)
        else:
            self._thread.join()
            pause(0)

    def _run(self) -> None:
        try:
            while not self._is_stopping:
                self._step()
        except Exception as error:
            abort(error)
