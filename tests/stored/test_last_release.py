"""Until `upgrade finish`, today's binary leaves a captured cluster as the last release can run it."""

import subprocess
import unittest

import archive
import binaries
import levels
from checks import eventually, require


class LastReleaseTest(unittest.TestCase):
    def test_rollback_before_the_level_is_raised(self):
        with archive.opened("0.4.0-stopped") as (stored, _):
            for site in reversed(stored.clusters):
                levels.start(site, level=7)
            stored.verify()
            for binary in (binaries.released(), binaries.current()):
                restart(stored.cluster, binary)
                stored.blocks.verify_contents()

    def test_older_cluster_is_refused_and_then_upgraded_through_the_last_release(self):
        with archive.opened("0.1.0-stopped") as (stored, _):
            cluster = stored.cluster
            levels.start_without_service(cluster, level=4)
            restart(cluster, binaries.released())
            levels.require_level(cluster, 4)
            self.assertNotIn("refused", [volume["name"] for volume in cluster.json("volume", "list")])
            self.assert_command_line_refuses(cluster)
            self.survive_mistaken_upgrade_of_metadata_node(stored)
            cluster.finish_upgrade()
            restart(cluster, binaries.current())
            levels.require_level(cluster, 7)
            stored.verify()

    def assert_command_line_refuses(self, cluster):
        result = binaries.run(binaries.current(), ["volume", "list"], cluster.home, cluster.variables)
        self.assertEqual(result.returncode, 1, result)
        self.assertIn("below level 7", result.stderr)
        self.assertIn("finish the upgrade with 0.4.0 first", result.stderr)

    def survive_mistaken_upgrade_of_metadata_node(self, stored):
        """Today's node serves nothing at this level, so it must not become the leader, even on request."""
        cluster, log = stored.cluster, stored.cluster.directory / "logs" / "mistaken.log"
        cluster.stop("mds.1")
        command = [binaries.current(), "mds", "--config", cluster.directory / "mds.1" / "config.toml"]
        environment = binaries.environment(cluster.home)
        with log.open("w") as output, subprocess.Popen(command, env=environment, stderr=output) as node:
            try:
                eventually(lambda: require("level 4" in log.read_text(), "the node has not logged the cause"))
                cluster.run("mds", "transfer-leader", "mds.1")
                eventually(lambda: cluster.json("volume", "create", "unaffected", "--size", "1MiB"))
                stored.blocks.verify_contents()
            finally:
                node.kill()
        cluster.up()


def restart(cluster, binary):
    cluster.down()
    cluster.install(binary)
    cluster.check_disks()
    cluster.up()
