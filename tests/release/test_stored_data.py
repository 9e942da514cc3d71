"""Today's binary opens what a release has stored. Only this module runs for every release."""

import signal
import unittest
from contextlib import ExitStack

import binaries
from checks import eventually
from cluster import DAEMONS, small_cluster, temporary_cluster
from disks import scribble
from mirror_data import MirrorData
from released_cluster import ReleasedCluster
from released_hosts import ReleasedHosts, volume_of


class StoredDataTest(unittest.TestCase):
    def setUp(self):
        self.released, self.current = binaries.released(), binaries.current()
        self.assertFalse(self.released.samefile(self.current), "ASHLAR_RELEASED and ASHLAR_PROGRAM are the same file")

    def test_stopped_cluster_opens_and_its_metadata_backup_restores(self):
        with temporary_cluster(self.released) as cluster, ExitStack() as peers:
            cluster.create()
            stored = ReleasedCluster(cluster, peers)
            cluster.json("mds", "backup", "metadata.bak")
            cluster.down()
            if stored.mirrors:
                stored.peer.down()
                stored.peer.install(self.current)
                stored.peer.up()

            cluster.install(self.current)
            cluster.check_disks()
            stored.api.verify_repository()
            cluster.json("audit", "verify", stored.audit_export, "--offline")
            cluster.up()
            for daemon in DAEMONS:
                cluster.require_running(daemon, self.current)
            stored.verify()
            levels = cluster.json("upgrade", "status")
            cluster.down()
            cluster.check_disks()
            if levels["level"] + 1 == levels["newest"]:
                self.roll_back_and_forth(stored)

            # This comes before anything is changed, because a restore refuses to lose newer volumes.
            cluster.discard_metadata()
            self.assertTrue(cluster.json("mds", "restore", "metadata.bak")["restored"])
            cluster.up()
            if stored.moves:
                stored.moves.repeat_after_metadata_restore()
            stored.verify()
            stored.finish_upgrade()
            if stored.mirrors:
                stored.peer.finish_upgrade()
            stored.continue_working()
            if not stored.mirrors:
                # The release has no mirrors, so its volumes get one now, with a new cluster.
                clones = {name: stored.blocks.detached[name] for name in ("replicated-clone", "erasure-clone")}
                MirrorData(cluster, peers.enter_context(small_cluster(self.current)), clones).continue_working()
                stored.blocks.detached |= clones
            stored.reopen_disks()

    def roll_back_and_forth(self, stored):
        """The last release must run again until the upgrade is finished."""
        cluster = stored.cluster
        cluster.install(self.released)
        cluster.check_disks()
        cluster.up()
        stored.blocks.verify_contents()
        cluster.down()
        cluster.install(self.current)

    def test_killed_hosts_start_again(self):
        """Today's binary has to replay the release's logs, and to write back its flash cache."""
        # Unlike the cleanup of a test, a `with` block lets the hosts see a failure, at which they print their logs.
        with ExitStack() as stack:
            stored = ReleasedHosts(stack)
            cluster = stored.cluster

            def write_into_cache():
                for host, contents in stored.contents.items():
                    stored.contents[host] = scribble(host, volume_of(host), contents, "before the kill")
                if cluster.is_stretched:
                    stored.require_dirty_cache()

            eventually(write_into_cache)
            for host in stored.hosts:
                for daemon in host.daemons():
                    host.stop(daemon, signal.SIGKILL)
            for host in stored.hosts:
                host.install(self.current)
                cluster.check_disks(host)
            for host in stored.hosts:
                host.start(*sorted(host.daemons(), key=lambda daemon: daemon != "mds"))
            cluster.wait_until_whole()
            cluster.first.finish_upgrade()
            stored.verify()
            stored.continue_working()
