"""Volume types and migrations take effect in the cluster."""

from . import stack
from .case import HOST, Case, act, backing, in_cluster, show, volume_type
from .stack import cinder, site


def has_limit(iops):
    return f"'total_iops_sec': {iops}" in str(stack.ashlar("qos", "show"))


class Types(Case):
    def retype(self, volume, new_type, status="available"):
        act(volume, "os-retype", new_type=new_type, migration_policy="on-demand")
        self.assertEqual(self.expect("volume", volume, status)["volume_type_id"], new_type)

    def migrate(self, volume, **options):
        """Moves the volume to the backend that it is not on, and returns its new pool."""
        host = HOST if "@other" in show("volume", volume)["os-vol-host-attr:host"] else "cinder@other#third"
        act(volume, "os-migrate_volume", host=host, **options)
        site.wait("the migration", lambda: show("volume", volume)["migration_status"] in ("success", "error"))
        self.assertEqual(show("volume", volume)["os-vol-host-attr:host"], host)
        return host.partition("#")[2]

    def test_a_thin_volume_can_exceed_the_pool(self):
        def pool():
            pools = cinder.get("/scheduler-stats/get_pools?detail=true").json()["pools"]
            return next(pool["capabilities"] for pool in pools if pool["name"] == HOST)

        self.volume(50, volume_type=volume_type())
        # A deletion makes the backend report at once.
        self.delete("volume", self.volume(volume_type=volume_type()))
        site.wait("the statistics", lambda: pool()["provisioned_capacity_gb"] >= 50)
        reported = pool()
        self.assertTrue(0 < reported["free_capacity_gb"] <= reported["total_capacity_gb"] <= 10, reported)

    def test_retype_changes_provisioning_and_qos(self):
        volume = self.volume(volume_type=volume_type(qos={"total_iops_sec": "4321"}))
        self.assertEqual(in_cluster(volume)["provision"], "thin")
        site.wait("the limit", lambda: has_limit(4321))
        for_hosts = {"consumer": "front-end", "total_iops_sec": "1234"}
        self.retype(volume, volume_type({"pool_name": "default", "provisioning:type": "thick"}, for_hosts))
        self.assertEqual(in_cluster(volume)["provision"], "lazy")
        site.wait("the limit's removal", lambda: not has_limit(4321))
        self.assertFalse(has_limit(1234))
        self.assertEqual(self.attach(volume)["qos_specs"], {"total_iops_sec": "1234"})

    def test_retype_moves_an_attached_volume(self):
        volume = self.volume(volume_type=volume_type())
        connection = self.attach(volume)
        self.io(connection, "write -P 1 0 4k")
        self.retype(volume, volume_type({"pool_name": "second"}), "in-use")
        self.assertEqual(in_cluster(volume)["pool"], "second")
        self.io(connection, "read -P 1 0 4k")

    def test_retype_takes_the_snapshots_along(self):
        volume = self.volume(volume_type=volume_type())
        self.write(volume, 1)
        snapshot = self.create("snapshot", volume_id=volume)
        self.write(volume, 2)
        self.retype(volume, volume_type({"pool_name": "second"}))
        self.assertEqual(in_cluster(volume)["pool"], "second")
        self.assert_holds(volume, 2)
        self.assert_holds(self.volume(snapshot_id=snapshot), 1)

    def test_the_cluster_migrates_between_backends(self):
        volume = self.volume()
        self.write(volume, 1)
        before = backing(volume)["id"]
        pool = self.migrate(volume)
        self.assertEqual((backing(volume)["id"], in_cluster(volume)["pool"]), (before, pool))
        self.assert_holds(volume, 1)

    def test_cinder_migrates_by_copying(self):
        volume = self.volume()
        self.write(volume, 1)
        source = backing(volume)["id"]
        self.migrate(volume, force_host_copy=True)
        site.wait("the source's deletion", lambda: source not in str(stack.leftovers()))
        self.assert_holds(volume, 1)

    def test_an_unknown_extra_spec_fails_the_volume(self):
        wrong = volume_type({"pool_name": "default", "ashlar:provison": "lazy"})
        self.expect("volume", self.begin("volume", size=1, volume_type=wrong), "error")
        self.expect_log("unknown extra spec ashlar:provison")
