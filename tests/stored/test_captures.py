"""Today's binary opens, whole, the clusters that were captured from each release."""

import unittest

import archive
import binaries
import levels
from cluster import DAEMONS, small_cluster
from mirror_data import MirrorData


class CapturesTest(unittest.TestCase):
    def test_0_1_0_stopped(self):
        self.open_stopped("0.1.0-stopped", level=4)

    def test_0_2_0_stopped(self):
        self.open_stopped("0.2.0-stopped", level=5)

    def test_0_3_0_stopped(self):
        self.open_stopped("0.3.0-stopped", level=6)

    def test_0_4_0_stopped(self):
        self.open_stopped("0.4.0-stopped", level=7)

    def test_0_1_0_killed(self):
        self.open_killed("0.1.0-killed", level=4)

    def test_0_2_0_killed(self):
        self.open_killed("0.2.0-killed", level=5)

    def test_0_3_0_killed(self):
        self.open_killed("0.3.0-killed", level=6)

    def test_0_4_0_killed(self):
        self.open_killed("0.4.0-killed", level=7)

    def test_0_4_0_raised(self):
        """Each part of the metadata log has to be replayed under the rules of its own level."""
        with archive.opened("0.4.0-raised") as (stored, stack):
            self.start_and_verify(stored, level=7)
            self.finish_and_work(stored, stack)

    def open_stopped(self, capture, level):
        with archive.opened(capture) as (stored, _):
            self.start_and_verify(stored, level)
            stored.cluster.down()
            stored.cluster.check_disks()

        # A restore raises the level if the disks show a later one, so this starts again from the release's disks.
        with archive.opened(capture) as (stored, stack):
            stored.cluster.discard_metadata()
            self.assertTrue(stored.cluster.json("mds", "restore", "metadata.bak")["restored"])
            self.start(stored, level)
            if stored.moves:
                stored.moves.repeat_after_metadata_restore()
            stored.verify()
            self.finish_and_work(stored, stack)

    def start_and_verify(self, stored, level):
        cluster = stored.cluster
        # The offline commands come first, while the files are as the release left them.
        cluster.check_disks()
        stored.api.verify_repository()
        cluster.json("audit", "verify", stored.audit_export, "--offline")
        self.start(stored, level)
        for daemon in DAEMONS:
            cluster.require_running(daemon, binaries.current())
        stored.verify()

    def start(self, stored, level):
        for site in reversed(stored.clusters):
            levels.start(site, level)
        if level < levels.OLDEST_SERVED:
            stored.blocks.expect_level_8()

    def finish_and_work(self, stored, stack):
        for site in stored.clusters:
            site.finish_upgrade()
        stored.blocks.expect_level_8()
        stored.continue_working()
        if not stored.mirrors:
            # The release has no mirrors, so its volumes get one now, with a new cluster.
            clones = {name: stored.blocks.detached[name] for name in ("replicated-clone", "erasure-clone")}
            peer = stack.enter_context(small_cluster(binaries.current()))
            MirrorData(stored.cluster, peer, clones).continue_working()
            stored.blocks.detached |= clones
        stored.reopen_disks()

    def open_killed(self, capture, level):
        """Today's binary has to replay the release's logs, and to write back its flash cache."""
        with archive.opened(capture) as (stored, _):
            cluster = stored.cluster
            for host in stored.hosts:
                cluster.check_disks(host)
            for host in stored.hosts:
                host.start_all()
            if level < levels.OLDEST_SERVED:
                levels.require_refused(cluster.first, level)
            else:
                cluster.wait_until_whole()
                levels.require_level(cluster.first, level)
            cluster.first.finish_upgrade()
            cluster.wait_until_whole()
            stored.verify()
            stored.continue_working()
