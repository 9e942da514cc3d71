"""Runs commands, and finds the files that packaging/build wrote."""

import os
import subprocess
from pathlib import Path

from binaries import TIMEOUT_SECONDS
from checks import require


def run(*command: str | Path, succeeds: bool = True) -> str:
    """Returns both output streams. The exit status must agree with `succeeds`."""
    result = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=2 * TIMEOUT_SECONDS,
    )
    line = " ".join(map(str, command))
    require((result.returncode == 0) == succeeds, f"`{line}` exited with {result.returncode}:\n{result.stdout}")
    return result.stdout


def packages() -> Path:
    return Path(os.environ["ASHLAR_PACKAGES"])


def artifact(pattern: str) -> Path:
    (path,) = packages().glob(pattern)
    return path
