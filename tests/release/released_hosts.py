"""A running cluster of `init` and `join` with everything that the release can store only there."""

from contextlib import ExitStack
from typing import Any

import binaries
from api_client import Api, openrc, password_auth
from checks import eventually, require, require_preserved
from disks import SIZE, SIZE_OPTION, require_exported, require_served, scribble
from joined_cluster import JoinedCluster
from joined_host import JoinedHost
from proxmox_data import ProxmoxData

# What the release has recorded of each kind of object, and an upgrade must not change.
STORED_KEYS = {
    "host": ("name", "roles"),
    "mds": ("id", "address"),
    "osd": ("id", "host", "rack", "zone", "weight", "capacity"),
}


def volume_of(host: JoinedHost) -> str:
    return f"guest-of-{host.name}"


class ReleasedHosts:
    """The constructor creates and fills the cluster, which ends with `stack`. Both hosts with OSDs serve a volume."""

    def __init__(self, stack: ExitStack) -> None:
        cluster = self.cluster = JoinedCluster(binaries.released(), stack)
        first = cluster.first
        self.hosts = list(cluster.hosts)
        self.proxmox: ProxmoxData | None = None
        if cluster.is_stretched:
            self.hosts.append(cluster.new_host(binaries.released()))
            self.proxmox = ProxmoxData(first, self.hosts[-1])
            first.json("site", "prefer", "west")
        self.contents = {host: self._create_attached(host) for host in (first, cluster.second)}
        self._snapshot = f"{volume_of(first)}@released", self.contents[first]
        first.json("snapshot", "create", self._snapshot[0])
        self._token = first.json("host", "add", "late", "--roles", "admin")["token"]
        self._settings = self._stored_settings()

    def _create_attached(self, host: JoinedHost) -> bytes:
        first, volume = self.cluster.first, volume_of(host)
        first.json("volume", "create", volume, *SIZE_OPTION, *(("--encrypt",) if self.cluster.is_stretched else ()))
        # The gateway may not have registered yet.
        eventually(lambda: first.json("volume", "attach", volume, "--gateway", host.name))
        return scribble(host, volume, bytes(SIZE), volume)

    def _stored_settings(self) -> dict[str, Any]:
        first = self.cluster.first
        settings: dict[str, Any] = {
            noun: [{key: item[key] for key in keys} for item in first.json(noun, "list")]
            for noun, keys in STORED_KEYS.items()
        }
        if self.cluster.is_stretched:
            sites = first.json("site", "status")
            settings["sites"] = [(site["name"], site["preferred"], site["hosts"]) for site in sites["sites"]]
            settings["pools"] = [(pool["name"], pool["copies_per_site"]) for pool in sites["pools"]]
            settings["caches"] = [osd["cache"] and osd["cache"]["size_bytes"] for osd in first.json("osd", "list")]
        return settings

    def kill_after_writes(self) -> None:
        """Leaves writes that are only in the OSDs' logs, and with two sites only in the flash cache."""

        def write() -> None:
            for host, contents in self.contents.items():
                self.contents[host] = scribble(host, volume_of(host), contents, "before the kill")
            if self.cluster.is_stretched:
                self.require_dirty_cache()

        eventually(write)
        # The host with the cache comes first, so that it has no time to write it back.
        for host in sorted(self.hosts, key=lambda host: host is not self.cluster.second):
            host.kill_all()

    def require_dirty_cache(self) -> None:
        caches = [osd["cache"] for osd in self.cluster.first.json("osd", "list") if osd["cache"]]
        require(any(cache.get("dirty_bytes") for cache in caches), f"no write is only in the flash cache: {caches}")

    def verify(self) -> None:
        require_preserved("the cluster", self._stored_settings(), self._settings)
        for host, contents in self.contents.items():
            require_served(host, volume_of(host), contents)
        require_exported(self.cluster.second, *self._snapshot)
        if self.proxmox:
            self.proxmox.verify()

    def continue_working(self) -> None:
        """Ends with the OSDs stopped and their disks checked."""
        cluster = self.cluster
        if self.proxmox:
            self.proxmox.continue_working()
            self._sign_in_over_https(cluster.first)
        # The release has issued this token, and created the CA that signs the new and the renewed certificates.
        late = cluster.new_host(binaries.current())
        late.enrol("join", self._token)
        for host in self.hosts:
            host.json("host", "refresh")
        late.json("scrub", "--deep", "--wait")
        for host in (cluster.second, cluster.first):
            for osd in host.osds():
                host.stop(osd)
            cluster.check_disks(host)

    @staticmethod
    def _sign_in_over_https(host: JoinedHost) -> None:
        api = Api(host.api_port, ca_file=host.directory / "credentials" / "ca.crt")
        signed_in = api.sign_in(password_auth("admin", openrc(host)["OS_PASSWORD"], "admin"))
        pools = signed_in.call("GET", "/admin/v1/pools")
        require("default" in [pool["name"] for pool in pools], f"the API lists the pools {pools}")
