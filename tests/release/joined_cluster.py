"""A cluster of `ashlar init` and `ashlar join`, with a directory and a binary for each host.

Two hosts have a metadata node, OSDs and a gateway, and a third has a metadata node. From 0.3.0 on, they are two sites
and their witness, one site has a split drive and the other a flash cache, and the first host serves the API.
"""

from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import binaries
from checks import eventually, require, require_preserved
from host import temporary_host
from joined_host import JoinedHost

ROLES = "mds,osd,gateway,admin"
DRIVE_BYTES = 1 << 30


class JoinedCluster:
    """The constructor creates and starts the cluster, which ends with `stack`."""

    UNRECORDED = ("_stack", "reports")

    def __init__(self, binary: Path, stack: ExitStack) -> None:
        self._stack = stack
        self.is_stretched = binaries.release_has("0.3.0")
        # The reports of the commands that created the cluster, by command.
        self.reports: list[tuple[str, Any]] = []
        self.hosts = self.first, self.second, self.third = [self.new_host(binary) for _ in range(3)]
        if self.is_stretched:
            self._create_sites()
        else:
            self._create_hosts()
        for host in (self.first, self.second):
            host.start(*host.osds(), "gateway")
        eventually(self._require_all_up)
        placement = ("--stretch", "--copies", "1") if self.is_stretched else ("--replicas", "2")
        self.reports.append(("pool create", self.first.json("pool", "create", "default", *placement)))
        self.wait_until_whole()

    def reopen(self, stack: ExitStack) -> None:
        self._stack = stack

    def new_host(self, binary: Path) -> JoinedHost:
        return self._stack.enter_context(temporary_host(JoinedHost, binary))

    def _create_hosts(self) -> None:
        self.first.enrol("init", "--name", "host-1", "--address", self.first.mds_address)
        self.first.start("mds")
        for node, host, roles in ((2, self.second, ROLES), (3, self.third, "mds,admin")):
            token = self.first.json("host", "add", f"host-{node}", "--roles", roles)["token"]
            host.enrol("join", token, "--storage-address", "127.0.0.1")
            eventually(partial(host.json, "mds", "add", str(node), host.mds_address))
            host.start("mds")
        for host in (self.first, self.second):
            host.json("osd", "create", "--disk", str(host.home / "disk"), "--size", str(DRIVE_BYTES))

    def _create_sites(self) -> None:
        first, second, witness = self.hosts
        others = ("--hosts", "host-2", "--witness", "tiebreaker")
        created = first.enrol("init", "--name", "host-1", "--address", first.mds_address, "--zone", "east", *others)
        self.reports.append(("init", created))
        first.start("mds")
        tokens = {invited["name"]: invited["token"] for invited in created["hosts"]}
        for host, options in (
            (second, (tokens["host-2"], "--zone", "west")),
            (witness, (tokens["tiebreaker"], "--witness")),
        ):
            self.reports.append(("join", host.enrol("join", *options, "--address", host.mds_address)))
            host.start("mds")
        for host, layout in (
            (first, ("--osds-per-disk", "2")),
            (second, ("--cache", str(second.home / "ssd"), "--cache-size", "64MiB")),
        ):
            disk = ("--disk", str(host.home / "disk"), "--size", str(DRIVE_BYTES))
            self.reports.append(("osd create", host.json("osd", "create", *disk, *layout)))
        first.start("api")

    def _require_all_up(self) -> None:
        for noun, key, count in (
            ("mds", "votes", len(self.hosts)),
            ("osd", "up", len(self.first.osds() + self.second.osds())),
        ):
            require_preserved(f"`{noun} list`", self.first.json(noun, "list"), [{key: True}] * count)
        require(all(it["up"] for it in self.first.json("gateway", "list")), "a gateway is down")

    def wait_until_whole(self) -> None:
        """Waits until the cluster could lose any one host."""
        eventually(self._require_all_up)
        self.first.wait_in_sync()
        if self.is_stretched:
            witness = {"host": "tiebreaker", "up": True, "votes": True}
            expected = {"sites": [{"if_lost": {"survives": True}}] * 2, "witnesses": [witness]}
            eventually(lambda: require_preserved("`site status`", self.first.json("site", "status"), expected))

    def check_disks(self, host: JoinedHost) -> None:
        """The host's OSDs must be stopped."""
        cache = ("--cache", str(host.home / "ssd")) if (host.home / "ssd").exists() else ()
        for osd in host.osds():
            part = ("--osd", osd.removeprefix("osd-")) if len(host.osds()) > 1 else ()
            host.json("osd", "fsck", str(host.home / "disk"), *part, *cache)
