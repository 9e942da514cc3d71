"""Today's binary takes over a running cluster that the last release created."""

import signal
import unittest
from contextlib import ExitStack
from itertools import cycle

import binaries
from block_data import EC_POOL
from checks import eventually, require, require_same_bytes
from cluster import DAEMONS, METADATA_NODES, OSDS, small_cluster, temporary_cluster
from disks import SIZE, SIZE_OPTION, require_exported, require_served, scribble, scribble_detached
from mirror_data import MirrorData
from nbd_client import NbdClient
from open_guests import OVER_NBD, TARGETS, OpenGuests
from released_cluster import ReleasedCluster
from writer import Writer

DAY = 24 * 3600
# The kinds alternate, so that each kind of daemon meets both versions of the others.
UPGRADE_ORDER = ("mds.1", "osd.1", "mds.2", "gateway", "osd.2", "api", "osd.3", "mds.3", "osd.4")


class UpgradeTest(unittest.TestCase):
    def setUp(self):
        self.released, self.current = binaries.released(), binaries.current()

    def test_rolling_upgrade_loses_no_write(self):
        self.assertCountEqual(UPGRADE_ORDER, DAEMONS)
        with temporary_cluster(self.released) as cluster, ExitStack() as peers:
            cluster.create()
            guests = OpenGuests(cluster)
            stored = ReleasedCluster(cluster, peers)
            snapshotted = create_attached(cluster, "snapshotted")
            snapshots = {}
            with ExitStack() as stack:
                busy = create_attached(cluster, "busy")
                writers = [stack.enter_context(Writer(cluster.nbd_port, *volume)) for volume in busy.items()]
                cluster.install(self.current)
                stored.mirrors.change()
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
                        stored.mirrors.change()
                self.assert_released_command_line_works(cluster)
                writers_and_guests = writers + stack.enter_context(guests.connected())
                stored.finish_upgrade()
                # Each OSD has to open its disk at the new level, and the new min-size must let it restart.
                for osd, how in zip(OSDS, cycle((signal.SIGKILL, signal.SIGTERM))):
                    wait_for_writes(writers_and_guests)
                    cluster.stop(osd, how)
                    wait_for_writes(writers_and_guests)
                    cluster.up()
                wait_for_writes(writers)

            for writer in writers:
                require_served(cluster, writer.volume, bytes(writer.contents))
            for name, contents in snapshotted.items():
                require_served(cluster, name, contents)
            for name, contents in snapshots.items():
                require_exported(cluster, name, contents)
            stored.verify()
            # The plugin is upgraded separately.
            stored.csi.repeat_calls(self.released)
            stored.continue_working()
            stored.reopen_disks()
            for writer in writers:
                require_served(cluster, writer.volume, bytes(writer.contents))

    def test_finish_brings_the_safe_defaults_and_cuts_off_no_guest(self):
        with temporary_cluster(self.released) as cluster:
            cluster.create(metadata_nodes=1)
            for pool in (f"{EC_POOL} --ec 2+2", "grown --replicas 1", "chosen --replicas 2 --bin-retention 1h"):
                cluster.json("pool", "create", *pool.split())
            cluster.json("pool", "set", "grown", "--replicas", "3")
            guests = OpenGuests(cluster)
            cluster.down()
            cluster.install(self.current)
            cluster.up()
            old = {"default": (2, 0), EC_POOL: (2, 0), "grown": (1, 0), "chosen": (1, 3600)}
            self.assertEqual(min_sizes_and_bins(cluster), old)

            with guests.connected() as loads:
                printed = eventually(lambda: finish_upgrade(cluster))
                for change in ("default keeps deleted", "coded needs 3", "grown needs 2", OVER_NBD, *TARGETS):
                    self.assertIn(change, printed)
                wait_for_writes(loads)
                new = {"default": (2, DAY), EC_POOL: (3, DAY), "grown": (2, DAY), "chosen": (1, 3600)}
                self.assertEqual(min_sizes_and_bins(cluster), new)
                cluster.json("volume", "create", "mistake", *SIZE_OPTION)
                contents = scribble_detached(cluster, "mistake", bytes(SIZE), "mistake")
                cluster.json("volume", "delete", "mistake")
                cluster.json("bin", "restore", "mistake")
                require_exported(cluster, "mistake", contents)
                eventually(lambda: self.assertEqual(guests.reported().keys(), {OVER_NBD, *TARGETS}))
                # An access list keeps the local guest connected, whereas a target's new secret cannot.
                self.assertEqual(guests.close_all_but(TARGETS), {OVER_NBD})
            self.assertEqual(guests.close_all_but(set()), TARGETS)
            guests.require_targets_closed()

    def test_released_cluster_pairs_and_mirrors_with_a_new_one(self):
        with small_cluster(self.released) as old, small_cluster(self.current) as new:
            mirrors = MirrorData(old, new, encrypts=True)
            # The other version redeems the token this time.
            mirrors.pair(new, old, "--replace")
            mirrors.continue_working()

    def assert_released_command_line_works(self, cluster):
        """Older command lines are supported until the level is raised."""
        result = binaries.run(self.released, ["volume", "list", "--cluster", str(cluster.directory)], cluster.home)
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertIn("replicated-clone", result.stdout)


def finish_upgrade(cluster):
    """Returns what an operator sees."""
    result = cluster.run("upgrade", "finish")
    require(result.returncode == 0, result.stderr)
    return result.stdout


def min_sizes_and_bins(cluster):
    pools = (cluster.json("pool", "show", pool["name"]) for pool in cluster.json("pool", "list"))
    return {pool["name"]: (pool["min_size"], pool["space"]["bin_retention"]) for pool in pools}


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
        stored.moves.past_cutover.resume()
        # This connection is idle during the restart, so the old gateway must hand it over to the new one.
        with NbdClient(cluster.nbd_port, "replicated") as disk:
            disk.read(0, 4096)
            cluster.json("gateway", "restart")
            require_same_bytes("replicated", disk.read_all(), stored.blocks.attached["replicated"])
        stored.moves.past_cutover.finish()
        return
    cluster.stop(daemon)
    # An OSD misses these writes, and has to recover them from OSDs of both versions.
    wait_for_writes(writers)
    cluster.up()
    if daemon in METADATA_NODES:
        eventually(lambda: cluster.json("mds", "transfer-leader", daemon))
