"""Starts and stops the processes of a test cloud, and keeps their configuration and logs."""

import configparser
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from polling import NotYetError, retry

Sections = Mapping[str, Mapping[str, object]]

TIMEOUT_SECONDS = 600
# The address of the services. A test with guests sets one that they can reach.
HOST = os.environ.get("CLOUD_HOST", "127.0.0.1")


def wait_until(goal: str, is_reached: Callable[[], object], pause_max: float = 2) -> None:
    def attempt() -> None:
        if not is_reached():
            raise NotYetError(f"timed out waiting for {goal}")

    pauses = iter((0.2, 0.4, 0.8, 1.6))
    retry(attempt, TIMEOUT_SECONDS, lambda: time.sleep(min(next(pauses, pause_max), pause_max)), (NotYetError,))


class Site:
    def __init__(self, directory: Path, logs: Path) -> None:
        self.directory = directory
        self.logs = logs
        self._daemons: dict[str, subprocess.Popen[bytes]] = {}

    def configure(self, name: str, *layers: Sections) -> Path:
        """Writes an INI file. Options of later layers replace those of earlier ones."""
        config = configparser.ConfigParser(interpolation=None)
        for layer in layers:
            config.read_dict(layer)
        path = self.directory / name
        with path.open("w") as file:
            config.write(file)
        return path

    def log(self, name: str) -> str:
        return (self.logs / f"{name}.log").read_text(errors="replace")

    def keep_logs(self, name: str, directory: Path) -> None:
        """Replaces a program's own log directory with a link, so that its logs outlive the test."""
        shutil.copytree(directory, self.logs / name, dirs_exist_ok=True)
        shutil.rmtree(directory)
        directory.symlink_to(self.logs / name)

    def start(self, name: str, *command: str | Path, **environment: str) -> None:
        print(f"starting {name}", flush=True)
        with (self.logs / f"{name}.log").open("a") as log:
            self._daemons[name] = subprocess.Popen(
                command,
                env=os.environ | environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
            )

    def run(self, name: str, *command: str | Path, **environment: str) -> None:
        self.start(name, *command, **environment)
        if self._daemons.pop(name).wait(TIMEOUT_SECONDS):
            raise RuntimeError(f"{name} failed:\n{self.log(name)[-4000:]}")

    def serve(self, name: str, port: int, module: str, *arguments: str, **environment: str) -> None:
        """Starts a WSGI application. OpenStack's parse the command line, so a wrapper replaces gunicorn's."""
        wrapper = self.directory / f"serve_{port}.py"
        wrapper.write_text(f"import sys\nsys.argv = {[name, *arguments]!r}\nfrom {module} import application\n")
        options = (f"--bind={HOST}:{port}", "--threads=8", "--timeout=0", "--keep-alive=0", "--no-control-socket")
        application = (f"--pythonpath={self.directory}", f"{wrapper.stem}:application")
        self.start(name, "gunicorn", *options, *application, **environment)
        self.wait_for_port(port)

    def wait(self, goal: str, is_reached: Callable[[], object]) -> None:
        """Fails at once if a daemon exits."""

        def check() -> object:
            for name, daemon in self._daemons.items():
                if daemon.poll() is not None:
                    raise RuntimeError(f"{name} exited:\n{self.log(name)[-4000:]}")
            return is_reached()

        wait_until(goal, check)

    def wait_for_port(self, port: int) -> None:
        def is_open() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex((HOST, port)) == 0

        self.wait(f"port {port}", is_open)

    def kill(self, name: str) -> None:
        daemon = self._daemons.pop(name)
        with suppress(ProcessLookupError):
            os.killpg(daemon.pid, signal.SIGKILL)
        daemon.wait()
