"""A host of `ashlar init` or `ashlar join`. The test starts its daemons, as systemd would."""

import re
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import binaries
from checks import eventually, require
from host import Host


class JoinedHost(Host):
    UNRECORDED = (*Host.UNRECORDED, "_processes")

    def __init__(self, home: Path, free_ports: range) -> None:
        super().__init__(home, nbd_port=free_ports[0])
        self.mds_address = f"127.0.0.1:{free_ports[1]}"
        self.api_port = free_ports[2]
        self.name = ""
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def reopen(self, stack: ExitStack) -> None:
        self._processes = {}
        super().reopen(stack)

    def enrol(self, *arguments: str) -> Any:
        """Runs `init` or `join`, and moves the services that all hosts would have on one port to this host's own."""
        report = self.json(*arguments, "--dir", str(self.directory))
        self.name = report["name"]
        for daemon, key, port in (("gateway", "nbd_listen", self.nbd_port), ("api", "listen", self.api_port)):
            if (file := self.config(daemon)).exists():
                text, count = re.subn(rf"(?m)^{key} = .*$", f'{key} = "127.0.0.1:{port}"', file.read_text())
                require(count == 1, f"{file.name} has {count} lines with {key}")
                file.write_text(text)
        return report

    def config(self, daemon: str) -> Path:
        return self.directory / f"{daemon}.toml"

    def osds(self) -> list[str]:
        """Returns the daemons' names, such as osd-1."""
        return sorted(file.stem for file in self.directory.glob("osd-*.toml"))

    def start(self, *daemons: str) -> None:
        for daemon in daemons:
            self._start(daemon)

    def _start(self, daemon: str) -> None:
        pid_file, log_file = self.directory / "run" / f"{daemon}.pid", self.directory / "logs" / f"{daemon}.log"
        for file in (pid_file, log_file):
            file.parent.mkdir(exist_ok=True)
        kind = daemon.partition("-")[0]
        with log_file.open("ab") as log:
            process = self._processes[daemon] = subprocess.Popen(
                [self.binary, kind, "--config", self.config(daemon), "--pid-file", pid_file],
                env=binaries.environment(self.home, self.variables),
                cwd=self.home,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

        def wait() -> None:
            # Testing the lock instead could make the daemon fail to take it.
            has_started = pid_file.exists() and pid_file.read_text().split()[:1] == [str(process.pid)]
            require(has_started or process.poll() is not None, f"{daemon} of {self.name} has not written its pid")

        eventually(wait)
        require(process.poll() is None, f"{daemon} of {self.name} has exited with status {process.returncode}")

    def stop(self, daemon: str, how: signal.Signals = signal.SIGTERM) -> None:
        if process := self._processes.get(daemon):
            process.send_signal(how)
            process.wait(binaries.TIMEOUT_SECONDS)

    def start_all(self) -> None:
        """Starts the daemons that have run here, the metadata node first."""
        self.start(*sorted(self.daemons(), key=lambda daemon: daemon != "mds"))

    def stop_all(self) -> None:
        """Stops the metadata node last, so that the others do not wait for it."""
        for daemon in sorted(self.daemons(), key=lambda daemon: daemon == "mds"):
            self.stop(daemon)
