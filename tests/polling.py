"""The wait loop of all suites."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class NotYetError(TimeoutError):
    """For an attempt whose other errors, including failed assertions, must end the wait."""


def retry(
    attempt: Callable[[], T],
    timeout: float,
    pause: Callable[[], None],
    errors: tuple[type[Exception], ...] = (AssertionError,),
) -> T:
    """Repeats `attempt` while it raises one of `errors`. After `timeout` seconds, the last error is raised."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            return attempt()
        except errors:
            if time.monotonic() > deadline:
                raise
        pause()
