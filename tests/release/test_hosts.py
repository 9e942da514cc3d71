"""Today's binary takes over a running cluster that the last release created with `init` and `join`."""

import signal
import unittest
from contextlib import ExitStack

import binaries
from checks import eventually
from released_hosts import ReleasedHosts, volume_of
from writer import Writer


class HostsTest(unittest.TestCase):
    def setUp(self):
        self.released, self.current = binaries.released(), binaries.current()

    def test_upgrade_host_by_host_loses_no_write(self):
        # Unlike the cleanup of a test, a `with` block lets the hosts see a failure, at which they print their logs.
        with ExitStack() as stack:
            stored = ReleasedHosts(stack)
            first = stored.cluster.first
            with ExitStack() as running:
                writers = {
                    host: running.enter_context(Writer(host.nbd_port, volume_of(host), contents))
                    for host, contents in stored.contents.items()
                }
                # The hypervisor's and the witness's turns come while the two sites have different versions.
                for host in (first, *reversed(stored.hosts[1:])):
                    self.upgrade(stored, host, writers.values())
                    if host is first:
                        stored.proxmox.verify()
                first.finish_upgrade()
                survive_loss_of_site(stored.cluster, writers[first])
            stored.contents = {host: bytes(writer.contents) for host, writer in writers.items()}
            stored.verify()
            stored.continue_working()

    def upgrade(self, stored, host, writers):
        """Follows docs/guide/upgrade.md, but kills the OSDs, so that today's binary replays the release's logs."""
        for daemon in host.daemons():
            host.require_running(daemon, self.released)
        for writer in writers:
            writer.wait_for_writes()
        if (host.home / "ssd").exists():
            eventually(stored.require_dirty_cache)
        host.install(self.current)
        others = [daemon for daemon in host.daemons() if daemon != "gateway"]
        if "gateway" in host.daemons():
            host.json("gateway", "restart", "--config", str(host.config("gateway")))
        for daemon in others:
            host.stop(daemon, signal.SIGKILL if daemon in host.osds() else signal.SIGTERM)
        for writer in writers:
            writer.wait_for_writes()
        stored.cluster.check_disks(host)
        host.start(*others)
        stored.cluster.wait_until_whole()
        for daemon in host.daemons():
            host.require_running(daemon, self.current)


def survive_loss_of_site(cluster, writer):
    """Without the preferred site, only the witness's vote lets the other one go on."""
    lost = cluster.second
    for daemon in lost.daemons():
        lost.stop(daemon, signal.SIGKILL)
    writer.wait_for_writes()
    eventually(lambda: cluster.first.json("volume", "label", writer.volume, "site=east"))
    lost.start(*lost.daemons())
    cluster.wait_until_whole()
