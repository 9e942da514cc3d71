"""Today's binary takes over a cluster that the released binary created with `init` and `join`."""

import signal
import unittest
from contextlib import ExitStack

import binaries
from api_client import Api, openrc, password_auth
from checks import eventually, require, require_preserved
from disks import SIZE, SIZE_OPTION, require_exported, require_served, scribble
from joined_cluster import JoinedCluster
from proxmox_data import ProxmoxData
from writer import Writer

# What the release has recorded of each kind of object, and an upgrade must not change.
STORED_KEYS = {
    "host": ("name", "roles"),
    "mds": ("id", "address"),
    "osd": ("id", "host", "rack", "zone", "weight", "capacity"),
}


class HostsTest(unittest.TestCase):
    def setUp(self):
        self.released, self.current = binaries.released(), binaries.current()

    def test_upgrade_host_by_host_loses_no_write(self):
        # Unlike the cleanup of a test, a `with` block lets the hosts see a failure, at which they print their logs.
        with ExitStack() as stack:
            self.run_scenario(stack)

    def run_scenario(self, stack):
        cluster = JoinedCluster(self.released, stack)
        first, second = cluster.first, cluster.second
        hosts, proxmox = list(cluster.hosts), None
        if cluster.is_stretched:
            hosts.append(cluster.new_host(self.released))
            proxmox = ProxmoxData(first, hosts[-1])
            first.json("site", "prefer", "west")
        options = ("--encrypt",) if cluster.is_stretched else ()
        contents = {host: create_attached(first, host, *options) for host in (first, second)}
        first.json("snapshot", "create", f"{volume_of(first)}@released")
        token = first.json("host", "add", "late", "--roles", "admin")["token"]
        settings = stored_settings(cluster)

        with ExitStack() as running:
            writers = [running.enter_context(Writer(it.nbd_port, volume_of(it), contents[it])) for it in contents]
            # The hypervisor's and the witness's turns come while the two sites have different versions.
            for host in (first, *reversed(hosts[1:])):
                self.upgrade(cluster, host, writers)
                if proxmox and host is first:
                    proxmox.verify()
            first.finish_upgrade()
            require_preserved("the cluster", stored_settings(cluster), settings)
            if cluster.is_stretched:
                survive_loss_of_site(cluster, writers[0])

        for host, writer in zip(contents, writers, strict=True):
            require_served(host, writer.volume, bytes(writer.contents))
        require_exported(second, f"{volume_of(first)}@released", contents[first])
        if proxmox:
            proxmox.verify()
            proxmox.continue_working()
            sign_in_over_https(first)
        # The release has issued this token, and created the CA that signs the new and the renewed certificates.
        late = cluster.new_host(self.current)
        late.enrol("join", token)
        for host in hosts:
            host.json("host", "refresh")
        late.json("scrub", "--deep", "--wait")
        for host in (second, first):
            for osd in host.osds():
                host.stop(osd)
            cluster.check_disks(host)

    def upgrade(self, cluster, host, writers):
        """Follows docs/guide/upgrade.md, but kills the OSDs, so that today's binary replays the release's logs."""
        for daemon in host.daemons():
            host.require_running(daemon, self.released)
        for writer in writers:
            writer.wait_for_writes()
        if (host.home / "ssd").exists():
            eventually(lambda: require_dirty_cache(cluster))
        host.install(self.current)
        others = [daemon for daemon in host.daemons() if daemon != "gateway"]
        if "gateway" in host.daemons():
            host.json("gateway", "restart", "--config", str(host.config("gateway")))
        for daemon in others:
            host.stop(daemon, signal.SIGKILL if daemon in host.osds() else signal.SIGTERM)
        for writer in writers:
            writer.wait_for_writes()
        cluster.check_disks(host)
        host.start(*others)
        cluster.wait_until_whole()
        for daemon in host.daemons():
            host.require_running(daemon, self.current)


def volume_of(host):
    return f"guest-of-{host.name}"


def create_attached(administrator, host, *options):
    volume = volume_of(host)
    administrator.json("volume", "create", volume, *SIZE_OPTION, *options)
    # The gateway may not have registered yet.
    eventually(lambda: administrator.json("volume", "attach", volume, "--gateway", host.name))
    return scribble(host, volume, bytes(SIZE), volume)


def stored_settings(cluster):
    first = cluster.first
    settings = {
        noun: [{key: item[key] for key in keys} for item in first.json(noun, "list")]
        for noun, keys in STORED_KEYS.items()
    }
    if cluster.is_stretched:
        sites = first.json("site", "status")
        settings["sites"] = [(site["name"], site["preferred"], site["hosts"]) for site in sites["sites"]]
        settings["pools"] = [(pool["name"], pool["copies_per_site"]) for pool in sites["pools"]]
        settings["caches"] = [osd["cache"] and osd["cache"]["size_bytes"] for osd in first.json("osd", "list")]
    return settings


def require_dirty_cache(cluster):
    caches = [osd["cache"] for osd in cluster.first.json("osd", "list") if osd["cache"]]
    require(any(cache.get("dirty_bytes") for cache in caches), f"no write is only in the flash cache: {caches}")


def survive_loss_of_site(cluster, writer):
    """Without the preferred site, only the witness's vote lets the other one go on."""
    lost = cluster.second
    for daemon in lost.daemons():
        lost.stop(daemon, signal.SIGKILL)
    writer.wait_for_writes()
    eventually(lambda: cluster.first.json("volume", "label", writer.volume, "site=east"))
    lost.start(*lost.daemons())
    cluster.wait_until_whole()


def sign_in_over_https(host):
    api = Api(host.api_port, ca_file=host.directory / "credentials" / "ca.crt")
    signed_in = api.sign_in(password_auth("admin", openrc(host)["OS_PASSWORD"], "admin"))
    pools = signed_in.call("GET", "/admin/v1/pools")
    require("default" in [pool["name"] for pool in pools], f"the API lists the pools {pools}")
