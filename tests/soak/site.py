"""One cluster of the soak, with its own clock and a record of the faults that excuse errors."""

import json
import math
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from checks import require
from cluster import METADATA_NODES, OSDS, Cluster

from .tasks import FatalError, pause, stamped, until

OSD_COUNT = 3
OSD_MIB = 192
POOLS = ("default", "coded")
# Clients may still be waiting for a retry when the cluster has recovered.
GRACE_SECONDS = 5

# With their default sizes, the caches would grow throughout the run, which could not be told from a leak. Each I/O
# thread opens its own connections when it first serves a volume.
SETTINGS = {"osd": {"index_cache_bytes": 2 << 20}, "gateway": {"clone_cache_bytes": 2 << 20, "io_threads": 2}}
# The allocator returns freed memory at once and uses no huge pages, so that resident memory follows what is in use.
ALLOCATOR = {"MIMALLOC_PURGE_DELAY": "0", "MIMALLOC_ALLOW_THP": "0"}


def clock_variables(file: Path) -> dict[str, str]:
    """libfaketime adds the offset in `file` to the wall clock, and reads the file again every second or two."""
    library = subprocess.check_output(("faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"), text=True)
    return {
        "LD_PRELOAD": library.strip(),
        "FAKETIME_TIMESTAMP_FILE": str(file),
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "NO_FAKE_STAT": "1",
    }


class Site:
    def __init__(self, name: str, cluster: Cluster, metadata_nodes: int) -> None:
        self.name, self.cluster = name, cluster
        self.daemons = (*METADATA_NODES[:metadata_nodes], *OSDS[:OSD_COUNT], "gateway", "api")
        self.pids: dict[str, int | None] = {}
        self.kills: Counter[str] = Counter()
        self.tally: Counter[str] = Counter()
        self.clock_offset = self.highest_clock_offset = 0
        self._metadata_nodes = metadata_nodes
        self._faults_end: dict[str, float] = {}

    def create(self) -> None:
        cluster = self.cluster
        self.step_clock(0)
        cluster.variables |= clock_variables(cluster.home / "clock") | ALLOCATOR
        cluster.create(self._metadata_nodes, OSD_COUNT, f"{OSD_MIB}MiB")
        cluster.down()
        for daemon in self.daemons:
            config = cluster.directory / daemon / "config.toml"
            settings = SETTINGS.get(daemon.partition(".")[0], {})
            others = (line for line in config.read_text().splitlines(True) if line.split(" ")[0] not in settings)
            config.write_text("".join((*(f"{key} = {value}\n" for key, value in settings.items()), *others)))
        cluster.up("--mirror-listen", f"127.0.0.1:{cluster.mirror_port}")
        self.ashlar("pool create coded --ec 2+1")
        cluster.wait_in_sync()
        self.pids = {daemon: cluster.pid(daemon) for daemon in self.daemons}

    def step_clock(self, seconds: int) -> None:
        self.clock_offset += seconds
        self.highest_clock_offset = max(self.highest_clock_offset, self.clock_offset)
        staged = self.cluster.home / "clock.new"
        staged.write_text(f"{self.clock_offset:+}\n")
        staged.replace(self.cluster.home / "clock")

    @contextmanager
    def fault(self, kind: str) -> Iterator[None]:
        self._faults_end[kind] = math.inf
        yield
        self._faults_end[kind] = time.monotonic() + GRACE_SECONDS

    def excuse(self, error: Exception, since: float, kind: str | None = None) -> None:
        """An operation that began at `since` may have failed only beside a fault: one of this kind, or else any."""
        if not any(end >= since for name, end in list(self._faults_end.items()) if kind in (None, name)):
            raise FatalError(f"{self.name}: no fault explains this: {error}") from error

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        pause(0)
        result = self.cluster.run(*line.split(), "--json")
        with (self.cluster.directory / "logs" / "commands.log").open("a") as log:
            log.write(stamped(f"{line}: status {result.returncode} {result.stderr.strip()}"))
        return result

    def ashlar(self, line: str) -> Any:
        """Runs a command that must succeed, and returns its JSON output."""
        result = self.run(line)
        require(result.returncode == 0, f"{self.name}: `ashlar {line}` failed: {result.stderr}{result.stdout}")
        return json.loads(result.stdout)

    def insist(self, line: str, is_done: Callable[[], object] = lambda: False) -> Any:
        """Repeats a command that a fault has made fail, unless `is_done` finds that it has taken effect."""
        since = time.monotonic()
        try:
            return self.ashlar(line)
        except AssertionError as error:
            self.excuse(error, since)
        self.tally["commands repeated after a fault"] += 1
        return until(lambda: is_done() or self.ashlar(line))

    def listed(self, command: str, name: str) -> dict[str, Any]:
        """Returns the entry of a list that has this name, or an empty one."""
        return next((entry for entry in self.ashlar(command) if entry["name"] == name), {})

    def export(self, name: str) -> bytes:
        image = self.cluster.home / "export.raw"
        self.ashlar(f"volume export {name} {image} --force")
        return image.read_bytes()

    def problems(self) -> list[dict[str, Any]]:
        result = self.run("health")
        require(result.stdout, f"{self.name}: `ashlar health` failed: {result.stderr}")
        return list(json.loads(result.stdout)["problems"])

    def require_same_processes(self) -> None:
        """`ashlar up` starts whatever has ended, which would hide a crash."""
        for daemon, pid in self.pids.items():
            if self.cluster.pid(daemon) != pid:
                raise FatalError(f"{self.name}: {daemon} has ended although the soak did not kill it")

    def require_no_panics(self) -> None:
        """A task or a thread can panic without ending its process."""
        for log in self.cluster.directory.glob("logs/*"):
            require(b"panicked at" not in log.read_bytes(), f"{self.name}: {log.name} reports a panic")

    def save_logs(self, directory: Path) -> None:
        if (logs := self.cluster.directory / "logs").exists():
            shutil.copytree(logs, directory / self.name)
