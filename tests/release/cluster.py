"""A temporary cluster of `ashlar up` whose binary can be replaced."""

import fcntl
import json
import os
import secrets
import select
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import binaries
import ports
from checks import eventually, require

METADATA_NODES = ("mds.1", "mds.2", "mds.3")
# With four OSDs, a 2+2 pool accepts writes while one OSD is down.
OSDS = ("osd.1", "osd.2", "osd.3", "osd.4")
DAEMONS = (*METADATA_NODES, *OSDS, "gateway", "api")
LOG_TAIL_LINES = 30


class Cluster:
    def __init__(self, home: Path, free_ports: range) -> None:
        self.home = home
        self.directory = home / "cluster"
        self.binary = home / "ashlar"
        self.mds_addresses = [f"127.0.0.1:{port}" for port in free_ports[:3]]
        self.nbd_port, self.iscsi_port, self.api_port, self.spare_port, self.mirror_port = free_ports[3:8]
        # Every command gets these variables, and so do the daemons that it starts.
        self.variables = {"ASHLAR_CLUSTER": str(self.directory)}
        self._osd_port_first = free_ports[8]
        self._installed: dict[Path, os.stat_result] = {}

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

    def create(self, metadata_nodes: int = len(METADATA_NODES), osds: int = len(OSDS), osd_size: str = "2GiB") -> Any:
        """Creates and starts the cluster. `up` has no options for ports or metadata nodes, but reads cluster.toml."""
        (self.directory / "gateway").mkdir(parents=True)
        del self.mds_addresses[metadata_nodes:]
        nodes = (f'[[mds]]\nid = {n}\naddress = "{address}"\n' for n, address in enumerate(self.mds_addresses, 1))
        (self.directory / "cluster.toml").write_text(
            f'version = 1\ncluster = "{secrets.token_hex(16)}"\nosd_port_first = {self._osd_port_first}\n'
            f'[gateway]\nname = "gateway.1"\nnbd = "127.0.0.1:{self.nbd_port}"\n'
            f'nbd_socket = "{self.directory}/gateway/nbd.sock"\niscsi = "127.0.0.1:{self.iscsi_port}"\n'
            f'[api]\naddress = "127.0.0.1:{self.api_port}"\n{"".join(nodes)}'
        )
        return self.up("--osds", str(osds), "--osd-size", osd_size)

    def up(self, *options: str) -> Any:
        """Starts every daemon that is not running, with the installed binary."""
        report = self.json("up", *options)
        self.wait_in_sync()
        return report

    def down(self) -> Any:
        return self.json("down", "--timeout", "60")

    def run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        return binaries.run(self.binary, arguments, self.home, {**self.variables, **variables})

    def json(self, *arguments: str, **variables: str) -> Any:
        """Runs a command that must succeed, and returns its `--json` output."""
        result = self.run(*arguments, "--json", **variables)
        require(result.returncode == 0, f"`ashlar {' '.join(arguments)}` failed: {result.stderr}{result.stdout}")
        return json.loads(result.stdout)

    def wait_in_sync(self) -> None:
        def check() -> None:
            status = self.json("status")
            require(status["pgs"]["active"] == status["pgs"]["total"], f"PGs are not in sync: {status['pgs']}")
            require(all(node["heard"] for node in self.json("mds", "list")), "a metadata node is not responding")

        eventually(check)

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

    def require_running(self, daemon: str, binary: Path) -> None:
        """Compares inodes, because both binaries are installed at the same path and may have the same contents."""
        pid = self.pid(daemon)
        require(pid, f"{daemon} is not running")
        is_expected = os.path.samestat(os.stat(f"/proc/{pid}/exe"), self._installed[binary])
        require(is_expected, f"{daemon} (pid {pid}) is not running {binary}")

    def discard_metadata(self) -> None:
        """Leaves a single, empty metadata node, which is what `mds restore` starts from (docs/guide/recover.md)."""
        for node in METADATA_NODES:
            shutil.rmtree(self.directory / node / "data")
        for path, table in (("cluster.toml", "mds"), ("mds.1/config.toml", "peers")):
            file = self.directory / path
            removed = tuple(f"[[{table}]]\nid = {node}\n" for node in (2, 3))
            file.write_text(
                "\n\n".join(part for part in file.read_text().split("\n\n") if not part.startswith(removed))
            )

    def print_logs(self) -> None:
        for log in sorted(self.directory.glob("logs/*.log")):
            tail = log.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:]
            print(f"\n--- last lines of {log.name} ---", *tail, sep="\n", file=sys.stderr)


@contextmanager
def temporary_cluster(binary: Path) -> Iterator[Cluster]:
    """Yields a cluster that is not created yet. Afterwards its daemons are killed and its files removed."""
    # The daemons have their own sessions and would outlive this process if SIGTERM skipped the cleanup.
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="ashlar-release-") as home, ports.reserve() as free_ports:
        cluster = Cluster(Path(home), free_ports)
        try:
            cluster.install(binary)
            yield cluster
        except BaseException:
            cluster.print_logs()
            raise
        finally:
            # `ashlar down` is under test, so the cleanup does not rely on it.
            for pid_file in sorted(cluster.directory.glob("run/*.pid")):
                cluster.stop(pid_file.stem, signal.SIGKILL)
            signal.signal(signal.SIGTERM, previous_handler)


@contextmanager
def small_cluster(binary: Path) -> Iterator[Cluster]:
    """Yields a running cluster with one daemon of each kind."""
    with temporary_cluster(binary) as cluster:
        cluster.create(metadata_nodes=1, osds=1)
        yield cluster
