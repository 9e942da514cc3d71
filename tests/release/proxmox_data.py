"""A node of Proxmox VE: the commands that its storage plugin runs as a hypervisor, and the values that it reads.

The plugin is a package of its own, so the released one must work with today's binary. Its own suite needs checkouts of
Proxmox VE, so this module repeats its calls.
"""

import json
import os
from typing import Any

from checks import eventually, require, require_preserved, require_same_bytes
from disks import SIZE, connect, require_served, scribble
from joined_host import JoinedHost
from nbd_client import MIB

POOL, NODE = "guests", "pve1"
TEMPLATE, GUEST = f"{POOL}.base-100-disk-0", f"{POOL}.vm-101-disk-0"
BASE_SNAPSHOT = "__base__"


class ProxmoxData:
    """The constructor joins `node`, and stores a template with a linked clone that a guest has attached."""

    def __init__(self, administrator: JoinedHost, node: JoinedHost) -> None:
        self._node = node
        administrator.json("pool", "create", POOL, "--stretch", "--copies", "1")
        node.enrol("join", administrator.json("host", "add", NODE, "--roles", "hypervisor", "--pool", POOL)["token"])
        node.nbd_endpoint = node.directory / "nbd.sock"
        node.start("gateway")
        eventually(lambda: require(NODE in [it["name"] for it in administrator.json("gateway", "list")], "no gateway"))
        administrator.wait_in_sync()
        original = f"{POOL}.vm-100-disk-0"
        self._ashlar(f"volume create {original} --pool {POOL} --size {SIZE}")
        self._attach(original)
        base = scribble(node, original, bytes(SIZE), original)
        self._detach(original)
        self._ashlar(f"volume rename {original} {TEMPLATE}")
        self._ashlar(f"snapshot create {TEMPLATE}@{BASE_SNAPSHOT}")
        self._ashlar(f"volume clone {TEMPLATE}@{BASE_SNAPSHOT} {GUEST}")
        self._attach(GUEST)
        self._snapshotted = scribble(node, GUEST, base, f"{GUEST}@before")
        self._ashlar(f"snapshot create {GUEST}@before")
        self._contents = scribble(node, GUEST, self._snapshotted, GUEST)

    def _ashlar(self, line: str) -> Any:
        """The plugin puts the global options first, and takes empty output as null."""
        node = self._node
        result = node.run("--cluster", str(node.directory), "--json", *line.split())
        require(result.returncode == 0, f"`ashlar {line}` failed on the hypervisor: {result.stderr}")
        return json.loads(result.stdout or "null")

    def _expect(self, line: str, expected: Any) -> None:
        require_preserved(f"`{line}`", self._ashlar(line), expected)

    def _attach(self, disk: str) -> None:
        self._ashlar(f"volume attach --shared --allow uid:{os.getuid()} --gateway {NODE} {disk}")

    def _detach(self, disk: str) -> None:
        self._ashlar(f"volume detach {disk} --gateway {NODE}")

    def _disconnect(self, *options: str) -> int:
        # The plugin relies on the default of --config, which is in /etc/ashlar.
        line = f"gateway disconnect {' '.join(options)} {GUEST} --config {self._node.config('gateway')}"
        return int(self._ashlar(line)["connections"])

    def verify(self) -> None:
        self._verify_pool()
        self._verify_volumes()
        self._verify_clients()
        require_served(self._node, GUEST, self._contents)

    def _verify_pool(self) -> None:
        def check() -> None:
            (pool,) = (it for it in self._ashlar("df")["pools"] if it["name"] == POOL)
            require_preserved("`df`", pool, {"replicas": 2, "ec": None})
            require((pool["used"] or 0) > 0 and (pool["available"] or 0) > 0, f"`df` reports no space: {pool}")

        eventually(check)

    def _verify_volumes(self) -> None:
        common = {"size": SIZE, "pool": POOL}
        guest = {
            "name": GUEST,
            "state": "attached",
            "origin": {"volume": TEMPLATE, "snapshot": BASE_SNAPSHOT},
            **common,
        }
        volumes = sorted(self._ashlar(f"volume list --pool {POOL}"), key=lambda volume: volume["name"])
        require_preserved(
            "`volume list`", volumes, [{"name": TEMPLATE, "state": "available", "origin": None, **common}, guest]
        )
        require(all(0 < it["used"] <= it["provisioned"] for it in volumes), f"the space is wrong: {volumes}")
        attachment = {"volume": GUEST, "snapshot": None, "gateway": NODE, "read_only": False}
        shown = {**guest, "snapshots": [{"name": "before"}], "attachments": [attachment]}
        self._expect(f"volume show {GUEST}", shown)
        self._expect(f"volume show --if-exists {GUEST}", shown)
        self._expect(f"volume show --if-exists {POOL}.vm-999-disk-0", None)
        self._expect(f"snapshot show {GUEST}@before", {"size": SIZE})

    def _verify_clients(self) -> None:
        """The plugin must not detach a disk that is open."""

        def require_clients(count: int) -> None:
            require_preserved("`gateway disconnect --dry-run`", self._disconnect("--dry-run"), count)
            attachment: Any = {"volume": GUEST, "snapshot": None, "gateway": NODE, "clients": [{}] * count}
            self._expect(f"attach list {GUEST}", [attachment])

        eventually(lambda: require_clients(0))
        with connect(self._node, GUEST):
            eventually(lambda: require_clients(1))

    def continue_working(self) -> None:
        """Resizes the guest's disk while it is open, rolls it back and deletes it."""
        node, snapshot = self._node, f"{GUEST}@before"
        with connect(node, GUEST):
            self._ashlar(f"volume extend {GUEST} --size {SIZE + MIB}")
            eventually(lambda: require_preserved("the connections", self._disconnect("--dry-run"), 1))
            require_preserved("`gateway disconnect`", self._disconnect(), 1)
        require_served(node, GUEST, self._contents + bytes(MIB))
        # Containers use this export.
        with connect(node, f"unbounded:{GUEST}") as disk:
            require(disk.size > SIZE + MIB, f"the unbounded export has only {disk.size} bytes")
            require_same_bytes("the unbounded export", disk.read(0, MIB), self._contents[:MIB])
        self._attach(snapshot)
        require_served(node, snapshot, self._snapshotted)
        self._detach(snapshot)
        self._detach(GUEST)
        self._ashlar(f"snapshot revert {snapshot}")
        self._attach(GUEST)
        with connect(node, GUEST) as disk:
            require_same_bytes(GUEST, disk.read_all()[:SIZE], self._snapshotted)
        self._detach(GUEST)
        self._ashlar(f"snapshot delete {snapshot}")
        self._ashlar(f"volume delete --snapshots {GUEST}")
        eventually(lambda: self._expect(f"volume show --if-exists {GUEST}", None))
