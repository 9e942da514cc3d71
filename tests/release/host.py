"""One machine of a test: a temporary directory, a binary that can be replaced, and the daemons that run from it."""

import fcntl
import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

import binaries
import ports
from checks import eventually, require

LOG_TAIL_LINES = 30


class Host:
    UNRECORDED: tuple[str, ...] = ("_installed", "keeps_data_small")

    def __init__(self, home: Path, nbd_port: int) -> None:
        self.home = home
        self.directory = home / "cluster"
        self.binary = home / "ashlar"
        self.nbd_port = nbd_port
        # Test data goes through this port, or through the gateway's Unix socket if its path is put here.
        self.nbd_endpoint: int | Path = nbd_port
        # Every command gets these variables, and so do the daemons that it starts.
        self.variables = {"ASHLAR_CLUSTER": str(self.directory)}
        # With this, test data is made to fit into a capture (tests/stored).
        self.keeps_data_small = "ASHLAR_CAPTURING" in os.environ
        self._installed: dict[Path, os.stat_result] = {}

    def reopen(self, stack: ExitStack) -> None:
        """Gives a host of a capture today's binary. Its daemons end with `stack`."""
        self.keeps_data_small, self._installed = False, {}
        stack.enter_context(_supervised(self, binaries.current()))

    def install(self, binary: Path) -> None:
        """Replaces the file at a fixed path, as a package does. A restart in place executes that path again."""
        staged = self.home / "ashlar.new"
        try:
            # A binary with debug information has hundreds of MiB, and writing a copy delays the OSDs' flushes.
            staged.hardlink_to(binary)
        except OSError:
            shutil.copy(binary, staged)
        staged.replace(self.binary)
        self._installed[binary] = self.binary.stat()

    def run(self, *arguments: str, stdin: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        return binaries.run(self.binary, arguments, self.home, {**self.variables, **variables}, stdin)

    def json(self, *arguments: str, stdin: str = "", **variables: str) -> Any:
        """Runs a command that must succeed, and returns its `--json` output."""
        result = self.run(*arguments, "--json", stdin=stdin, **variables)
        require(result.returncode == 0, f"`ashlar {' '.join(arguments)}` failed: {result.stderr}{result.stdout}")
        return json.loads(result.stdout)

    def secret_file(self, name: str, secret: str) -> str:
        """Writes a file that only its owner can read, and returns its path."""
        path = self.home / name
        path.touch(0o600)
        path.write_text(f"{secret}\n")
        return str(path)

    def finish_upgrade(self) -> None:
        # The request is refused until the leader has a heartbeat from every daemon.
        eventually(lambda: self.json("upgrade", "finish"))
        status = self.json("upgrade", "status")
        require(status["level"] == status["newest"], f"the level was not raised: {status}")

    def wait_in_sync(self) -> None:
        def check() -> None:
            status = self.json("status")
            require(status["pgs"]["active"] == status["pgs"]["total"], f"PGs are not in sync: {status['pgs']}")
            require(all(node["heard"] for node in self.json("mds", "list")), "a metadata node is not responding")

        eventually(check)

    def daemons(self) -> list[str]:
        """Returns the daemons that have been started here, whether or not they are still running."""
        return sorted(file.stem for file in self.directory.glob("run/*.pid"))

    def pid(self, daemon: str) -> int | None:
        """Returns None unless the pid file is locked: a stale file may name an unrelated process."""
        with suppress(FileNotFoundError), (self.directory / "run" / f"{daemon}.pid").open() as file:
            try:
                fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except (BlockingIOError, PermissionError):
                return int(file.read().split()[0])
        return None

    def stop(self, daemon: str, how: signal.Signals = signal.SIGTERM) -> None:
        """Signals the daemon, if it is running, and waits until it has exited."""
        pid = self.pid(daemon)
        if pid is None:
            return
        with suppress(ProcessLookupError), open(os.pidfd_open(pid), "rb", buffering=0) as process:
            signal.pidfd_send_signal(process.fileno(), how)
            exited, _, _ = select.select([process], [], [], binaries.TIMEOUT_SECONDS)
            require(exited, f"{daemon} did not exit after {how.name}")

    def kill_all(self) -> None:
        """Kills the OSDs first, so that they have no time to tidy up their disks."""
        for daemon in sorted(self.daemons(), key=lambda daemon: not daemon.startswith("osd")):
            self.stop(daemon, signal.SIGKILL)

    def require_running(self, daemon: str, binary: Path) -> None:
        """Compares inodes, because both binaries are installed at the same path and may have the same contents."""
        pid = self.pid(daemon)
        require(pid, f"{daemon} is not running")
        is_expected = os.path.samestat(os.stat(f"/proc/{pid}/exe"), self._installed[binary])
        require(is_expected, f"{daemon} (pid {pid}) is not running {binary}")

    def print_logs(self) -> None:
        for log in sorted(self.directory.glob("logs/*.log")):
            tail = log.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:]
            print(f"\n--- last lines of {log.name} ---", *tail, sep="\n", file=sys.stderr)


AnyHost = TypeVar("AnyHost", bound=Host)


@contextmanager
def temporary_host(kind: Callable[[Path, range], AnyHost], binary: Path) -> Iterator[AnyHost]:
    """Yields a host with only the binary. Afterwards its daemons are killed and its files removed."""
    with tempfile.TemporaryDirectory(prefix="ashlar-release-") as home, ports.reserve() as free_ports:
        host = kind(Path(home), free_ports)
        with _supervised(host, binary):
            yield host


@contextmanager
def _supervised(host: Host, binary: Path) -> Iterator[None]:
    """Installs the binary. Afterwards it kills the host's daemons, and prints their logs if the block has failed."""
    # The daemons have their own sessions and would outlive this process if SIGTERM skipped the cleanup.
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        host.install(binary)
        yield
    except BaseException:
        host.print_logs()
        raise
    finally:
        # `ashlar down` is under test, so the cleanup does not rely on it.
        host.kill_all()
        signal.signal(signal.SIGTERM, previous_handler)
