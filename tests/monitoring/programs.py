"""Runs commands and servers, and waits for conditions."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from polling import retry

T = TypeVar("T")
TIMEOUT_SECONDS = 240


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def until(attempt: Callable[[], T]) -> T:
    """Repeats `attempt` while an assertion or a connection fails. After the timeout, the last error is raised."""
    return retry(attempt, TIMEOUT_SECONDS, lambda: time.sleep(1), (AssertionError, OSError))


class Servers:
    """Background processes by name, each with a log in `directory`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, *command: str | Path) -> None:
        with (self.directory / f"{name}.log").open("a") as log:
            self.running[name] = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)

    def kill(self, prefix: str = "") -> None:
        for name in [name for name in self.running if name.startswith(prefix)]:
            process = self.running.pop(name)
            process.kill()
            process.wait()

    def print_logs(self) -> None:
        for log in sorted(self.directory.glob("*.log")):
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-8:], sep="\n")
