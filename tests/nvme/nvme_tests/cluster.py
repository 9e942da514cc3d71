"""The cluster, and the faults of its gateways."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cloud.processes import TIMEOUT_SECONDS, Site
from machine.guest import HOST_ADDRESS

DIRECTORY = Path.home() / ".ashlar"


def ashlar(*arguments: str) -> Any:
    return json.loads(subprocess.check_output(("ashlar", "--json", *arguments), timeout=TIMEOUT_SECONDS))


def start(site: Site) -> None:
    site.run("ashlar", "ashlar", "up", "--gateways=2", "--osd-size=2GiB")
    site.run("ashlar", "ashlar", "down")
    inventory = DIRECTORY / "cluster.toml"
    inventory.write_text(re.sub(r'(?m)^nvme = "127\.0\.0\.1:', f'nvme = "{HOST_ADDRESS}:', inventory.read_text()))
    site.keep_logs("ashlar", DIRECTORY / "logs")
    site.run("ashlar", "ashlar", "up")


@dataclass(frozen=True)
class Gateway:
    name: str
    port: str

    def _signal(self, number: signal.Signals) -> None:
        os.kill(int((DIRECTORY / f"run/{self.name.removesuffix('.1')}.pid").read_text().split()[0]), number)

    @contextmanager
    def killed(self) -> Iterator[None]:
        self._signal(signal.SIGKILL)
        try:
            yield
        finally:
            ashlar("up")

    @contextmanager
    def paused(self) -> Iterator[None]:
        self._signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._signal(signal.SIGCONT)

    @contextmanager
    def filtered(self, rule: str) -> Iterator[None]:
        """Applies the end of an nftables rule to the packets that arrive at the gateway's port."""
        chain = f"chain input {{ type filter hook input priority 0; tcp dport {self.port} {rule}; }}"
        subprocess.run(["nft", f"table ip port{self.port} {{ {chain}; }}"], check=True)
        try:
            yield
        finally:
            subprocess.run(["nft", f"delete table ip port{self.port}"], check=True)

    def unread_bytes(self) -> list[int]:
        """One number for each established connection."""
        sockets = subprocess.check_output(["ss", "-Htn", "state", "established", f"sport = :{self.port}"], text=True)
        return [int(line.split()[0]) for line in sockets.splitlines()]


def gateways(volume: str) -> list[Gateway]:
    """The first one owns the volume."""
    (subsystem,) = (it for it in ashlar("nvme", "subsystems") if it["volume"] == volume)
    paths = zip(subsystem["gateways"], subsystem["portals"], strict=True)
    return [Gateway(name, portal.split(":")[1]) for name, portal in paths]
