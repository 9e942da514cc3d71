"""Assertions and polling that the other modules share."""

import time
from collections.abc import Callable
from typing import Any, TypeVar

from binaries import TIMEOUT_SECONDS
from polling import retry

T = TypeVar("T")
BLOCK = 4096


def require(condition: object, message: str) -> None:
    if not condition:
        raise AssertionError(message)


def eventually(attempt: Callable[[], T]) -> T:
    """Repeats `attempt` until it raises no AssertionError. After the timeout, the last error is raised."""
    return retry(attempt, TIMEOUT_SECONDS, lambda: time.sleep(0.05))


def require_same_bytes(what: str, actual: bytes, expected: bytes, offset: int = 0) -> None:
    """Reports the first block that differs, because a diff of several MiB is unreadable."""
    require(len(actual) == len(expected), f"{what} has {len(actual)} bytes instead of {len(expected)}")
    if actual != expected:
        starts = range(0, len(actual), BLOCK)
        first = next(at for at in starts if actual[at : at + BLOCK] != expected[at : at + BLOCK])
        raise AssertionError(f"{what} has wrong data in the {BLOCK} bytes at offset {offset + first}")


def require_preserved(what: str, actual: Any, expected: Any) -> None:
    """Compares two JSON values. Objects in `actual` may have more keys, because later releases add some."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key, value in expected.items():
            require(key in actual, f"{what}.{key} is missing")
            require_preserved(f"{what}.{key}", actual[key], value)
    elif isinstance(expected, list) and isinstance(actual, list) and len(actual) == len(expected):
        for index, value in enumerate(expected):
            require_preserved(f"{what}[{index}]", actual[index], value)
    else:
        require(actual == expected, f"{what} is {actual!r} instead of {expected!r}")
