"""Today's binary takes over a cluster that the released binary created."""

import signal
import unittest
from contextlib import ExitStack
from itertools import cycle

import binaries
from block_data import EC_POOL
from checks import eventually, require, require_same_bytes
from cluster import DAEMONS, METADATA_NODES, OSDS, small_cluster, temporary_cluster
from disks import SIZE, SIZE_OPTION, require_exported, require_served, scribble
from mirror_data import MirrorData
from nbd_client import MIB, NbdClient
from released_cluster import ReleasedCluster
from writer import Writer

# The kinds alternate, so that each kind of daemon meets both versions of the others.
UPGRADE_ORDER = ("mds.1", "osd.1", "mds.2", "gateway", "osd.2", "api", "osd.3", "mds.3", "osd.4")
# The superblock has at least this version on a disk of the newest format (docs/internals/formats.md).
CONVERTED_SUPERBLOCK = 4


class UpgradeTest(unittest.TestCase):
    def setUp(self):
        self.released, self.current = binaries.released(), binaries.current()
        self.assertFalse(self.released.samefile(self.current), "ASHLAR_RELEASED and ASHLAR_PROGRAM are the same file")

    def test_stopped_cluster_opens_and_its_metadata_backup_restores(self):
        with temporary_cluster(self.released) as cluster, ExitStack() as peers:
            cluster.create()
            stored = ReleasedCluster(cluster, peers)
            cluster.json("mds", "backup", "metadata.bak")
            cluster.down()

            cluster.install(self.current)
            check_disks(cluster)
            stored.api.verify_repository()
            cluster.json("audit", "verify", stored.audit_export, "--offline")
            cluster.up()
            for daemon in DAEMONS:
                cluster.require_running(daemon, self.current)
            stored.verify()
            cluster.down()
            # A rollback is possible until the upgrade is finished.
            cluster.install(self.released)
            check_disks(cluster)
            cluster.install(self.current)

            # This comes before anything is changed, because a restore refuses to lose newer volumes.
            cluster.discard_metadata()
            self.assertTrue(cluster.json("mds", "restore", "metadata.bak")["restored"])
            cluster.up()
            if stored.moves:
                stored.moves.repeat_after_metadata_restore()
            stored.verify()
            force_checkpoints(cluster)
            cluster.finish_upgrade()
            stored.continue_working()
            if not stored.mirrors:
                # The release has no mirrors, so its volumes get one now, with a new cluster.
                clones = {name: stored.blocks.detached[name] for name in ("replicated-clone", "erasure-clone")}
                MirrorData(cluster, peers.enter_context(small_cluster(self.current)), clones).continue_working()
                stored.blocks.detached |= clones
            reopen_converted_disks(stored)

    def test_rolling_upgrade_loses_no_write(self):
        self.assertCountEqual(UPGRADE_ORDER, DAEMONS)
        with temporary_cluster(self.released) as cluster, ExitStack() as peers:
            cluster.create()
            stored = ReleasedCluster(cluster, peers)
            snapshotted = create_attached(cluster, "snapshotted")
            snapshots = {}
            with ExitStack() as stack:
                busy = create_attached(cluster, "busy")
                writers = [stack.enter_context(Writer(cluster.nbd_port, *volume)) for volume in busy.items()]
                cluster.install(self.current)
                self.use_mirrors(stored)
                for step, daemon in enumerate(UPGRADE_ORDER):
                    wait_for_writes(writers)
                    upgrade(stored, daemon, writers)
                    for index, other in enumerate(UPGRADE_ORDER):
                        cluster.require_running(other, self.current if index <= step else self.released)
                    # A snapshot is a metadata change and an OSD barrier, both between mixed versions.
                    for volume, contents in snapshotted.items():
                        snapshot = f"{volume}@step-{step}"
                        cluster.json("snapshot", "create", snapshot)
                        snapshots[snapshot] = contents
                        snapshotted[volume] = scribble(cluster, volume, contents, snapshot)
                    if daemon in ("mds.1", "api"):
                        self.use_mirrors(stored)
                self.assert_released_command_line_works(cluster)
                force_checkpoints(cluster)
                cluster.finish_upgrade()
                # The disks are converted now, under writes, and each OSD has to open its own again.
                for osd, how in zip(OSDS, cycle((signal.SIGKILL, signal.SIGTERM))):
                    wait_for_writes(writers)
                    cluster.stop(osd, how)
                    cluster.up()
                wait_for_writes(writers)

            for writer in writers:
                require_served(cluster, writer.volume, bytes(writer.contents))
            for name, contents in snapshotted.items():
                require_served(cluster, name, contents)
            for name, contents in snapshots.items():
                require_exported(cluster, name, contents)
            stored.verify()
            stored.continue_working()
            reopen_converted_disks(stored)
            for writer in writers:
                require_served(cluster, writer.volume, bytes(writer.contents))

    def test_released_cluster_pairs_and_mirrors_with_a_new_one(self):
        if not binaries.release_has("0.2.0"):
            self.skipTest("the release has no mirrors")
        with small_cluster(self.released) as old, small_cluster(self.current) as new:
            mirrors = MirrorData(old, new, encrypts=binaries.release_has("0.3.0"))
            # The other version redeems the token this time.
            mirrors.pair(new, old, "--replace")
            mirrors.continue_working()

    def use_mirrors(self, stored):
        """Below level 5, mirrors are refused, and the commands that first ask for a volume's mirror must work."""
        if stored.mirrors:
            stored.mirrors.change()
            return
        cluster = stored.cluster
        self.assertIn("requires level 5", cluster.run("mirror", "enable", "lazy", "--peer", "west").stderr)
        self.assertEqual(cluster.json("mirror", "status"), [])
        cluster.json("volume", "create", "shrunk", "--size", "2MiB")
        cluster.json("volume", "set", "shrunk", "--size", "1MiB", "--shrink")
        require_exported(cluster, "shrunk", bytes(MIB), MIB)
        cluster.json("volume", "delete", "shrunk", "--now")

    def assert_released_command_line_works(self, cluster):
        """Older command lines are supported until the level is raised."""
        result = binaries.run(self.released, ["volume", "list", "--cluster", str(cluster.directory)], cluster.home)
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertIn("replicated-clone", result.stdout)


def create_attached(cluster, prefix):
    """Creates a replicated and an erasure-coded volume, and returns their contents by name."""
    contents = {}
    for pool in ("default", EC_POOL):
        volume = f"{prefix}-{pool}"
        cluster.json("volume", "create", volume, *SIZE_OPTION, "--pool", pool)
        cluster.json("volume", "attach", volume)
        contents[volume] = scribble(cluster, volume, bytes(SIZE), volume)
    return contents


def wait_for_writes(writers):
    for writer in writers:
        writer.wait_for_writes()


def upgrade(stored, daemon, writers):
    """Replaces one daemon as docs/guide/upgrade.md describes."""
    cluster = stored.cluster
    if daemon == "gateway":
        # The new gateway takes over one running migration. The other one stays paused until the level is raised.
        if stored.moves:
            stored.moves.past_cutover.resume()
        # This connection is idle during the restart, so the old gateway must hand it over to the new one.
        with NbdClient(cluster.nbd_port, "replicated") as disk:
            disk.read(0, 4096)
            cluster.json("gateway", "restart")
            require_same_bytes("replicated", disk.read_all(), stored.blocks.attached["replicated"])
        if stored.moves:
            stored.moves.past_cutover.finish()
        return
    cluster.stop(daemon)
    # An OSD misses these writes, and has to recover them from OSDs of both versions.
    wait_for_writes(writers)
    cluster.up()
    if daemon in METADATA_NODES:
        eventually(lambda: cluster.json("mds", "transfer-leader", daemon))


def force_checkpoints(cluster):
    """A disk without a checkpoint has nothing to convert, and on a busy machine the writers do not fill its log."""
    cluster.json("volume", "create", "wiped", "--size", "64MiB", "--provision", "eager")
    cluster.json("volume", "delete", "wiped", "--secure")


def reopen_converted_disks(stored):
    cluster = stored.cluster
    cluster.down()
    check_disks(cluster)
    for osd in OSDS:
        slots = cluster.json("osd", "inspect", *cluster.disk_options(osd))["items"]
        (current,) = (dict(slot["fields"]) for slot in slots if "(current)" in slot["title"])
        require(int(current["version"]) >= CONVERTED_SUPERBLOCK, f"the disk of {osd} was not converted: {current}")
    cluster.up()
    stored.blocks.verify_contents()
    if stored.mirrors:
        stored.mirrors.change()


def check_disks(cluster):
    for osd in OSDS:
        cluster.json("osd", "fsck", *cluster.disk_options(osd))
