"""The nodes of Proxmox VE. Each has its own name, credentials, gateway and /run."""

import json
import os
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from cloud.processes import TIMEOUT_SECONDS, wait_until

CLUSTER = Path.home() / ".ashlar"
LOGS = Path(os.environ["LOGS"])
BOOT = """
hostname "$1"
for directory in /etc/ashlar /var/lib/ashlar{,-proxmox} /run; do mount -t tmpfs -o mode=755 tmpfs $directory; done
mkdir /run/{lock,qemu-server}
echo ready
exec storage-calls.pl
"""


class FailedError(Exception):
    """A command or a storage call has failed."""


def shell(script: str, *arguments: str, prefix: Sequence[str] = ()) -> str:
    command = [*prefix, "bash", "-euo", "pipefail", "-c", script, "-", *arguments]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    if result.returncode:
        raise FailedError(result.stdout + result.stderr)
    return result.stdout.strip()


def ashlar(*arguments: str) -> Any:
    """Runs a command as the administrator."""
    return json.loads(shell('ashlar --json "$@"', *arguments))


class Node:
    def __init__(self, name: str) -> None:
        self.name = name

    def boot(self) -> None:
        command = ["unshare", "--uts", "--mount", "bash", "-ec", BOOT, "-", self.name]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout and self._process.stdout.readline() == "ready\n"
        self._replies = map(json.loads, self._process.stdout)
        self.enter = ["nsenter", f"--target={self._process.pid}", "--uts", "--mount", "--wd"]

    def shell(self, script: str, *arguments: str) -> str:
        return shell(script, *arguments, prefix=self.enter)

    def call(self, function: str, *arguments: object) -> Any:
        """Calls a function of PVE::Storage, and returns its first value. A warning counts as a failure."""
        print(json.dumps([function, *arguments]), file=self._process.stdin, flush=True)
        problems = ""
        while "warning" in (reply := next(self._replies)):
            problems += reply["warning"]
        if problems or "error" in reply:
            raise FailedError(problems + reply.get("error", ""))
        return next(iter(reply["result"]), None)

    def start_task(self, function: str, *arguments: object) -> subprocess.Popen[str]:
        """Begins a call in a process of its own, which ends when its input is closed."""
        command = [*self.enter, "storage-calls.pl"]
        task = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        print(json.dumps([function, *arguments]), file=task.stdin, flush=True)
        return task

    def poll_status_until(self, is_done: Callable[[], bool]) -> None:
        """Does the work of pvestatd."""
        wait_until("the clean-up", lambda: self.shell("pvesm status --storage tank") and is_done())

    def signal(self, unit: str, signal: str) -> None:
        self.shell('kill -s "$2" "$(<"/run/$1.pid")"', unit, signal)

    def kill(self, unit: str) -> None:
        self.signal(unit, "KILL")
        self.shell('tail --pid="$(<"/run/$1.pid")" --sleep-interval=0.05 --follow /dev/null', unit)

    def crash_gateway(self) -> None:
        self.kill("ashlar-gateway")
        self.shell("systemctl enable --now ashlar-gateway")

    def restart_gateway(self) -> None:
        self.shell("systemctl stop ashlar-gateway; systemctl enable --now ashlar-gateway")

    def wait_for_gateway(self) -> None:
        wait_until("the gateway", lambda: self.shell("ashlar gateway disconnect none --dry-run || true"))

    def own(self, vmid: int, config: str, kind: str = "qemu-server") -> None:
        """Moves a guest's configuration to this node, and replaces its text."""
        for old in Path("/etc/pve/nodes").glob(f"*/*/{vmid}.conf"):
            old.unlink()
        Path(f"/etc/pve/nodes/{self.name}/{kind}/{vmid}.conf").write_text(config + "\n")


PVE1, PVE2 = Node("pve1"), Node("pve2")
