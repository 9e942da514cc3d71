"""Existing volumes and snapshots enter and leave Cinder with their data."""

from . import stack
from .case import HOST, Case, act, backing, volume_type
from .stack import cinder, proxy


def listed(kind, name):
    rows = cinder.get(f"/manageable_{kind}/detail", params={"host": HOST}).json()[f"manageable-{kind}"]
    [row] = (row for row in rows if row["reference"] == {"source-name": name})
    return row


class Manage(Case):
    def manage(self, kind, name, **body):
        return self.create(kind, f"/manageable_{kind}s", ref={"source-name": name}, **body)

    def test_a_volume_and_a_snapshot_from_the_cli(self):
        stack.ashlar("volume", "create", "legacy", "--size=2GiB", "--pool=default")
        stack.ashlar("snapshot", "create", "legacy@monday")
        self.assertTrue(listed("volumes", "legacy")["safe_to_manage"])
        volume = self.manage("volume", "legacy", host=HOST)
        row = listed("volumes", f"volume-{volume}")
        self.assertEqual((row["size"], row["safe_to_manage"], row["cinder_id"]), (2, False, volume))
        self.write(volume, 1)
        self.assertEqual(listed("snapshots", "monday")["source_reference"], {"source-name": f"volume-{volume}"})
        self.assert_holds(self.volume(2, snapshot_id=self.manage("snapshot", "monday", volume_id=volume)), 0)

    def test_unmanaged_data_is_kept(self):
        volume = self.volume(volume_type=volume_type())
        self.write(volume, 1)
        snapshot = self.create("snapshot", volume_id=volume)
        cinder.post(f"/snapshots/{snapshot}/action", json={"os-unmanage": {}})
        self.expect("snapshot", snapshot, "gone")
        cinder.delete(f"/volumes/{volume}")
        self.expect("volume", volume)
        act(volume, "os-unmanage")
        self.expect("volume", volume, "gone")
        again = self.manage("volume", f"volume-{volume}", host=HOST)
        self.manage("snapshot", f"snapshot-{snapshot}", volume_id=again)
        self.assert_holds(again, 1)

    def test_deleting_the_record_of_an_interrupted_adoption_keeps_the_data(self):
        def interrupt(kind, name, **body):
            proxy.fail_reply(f"PUT /v3/{kind}s/")
            failed = self.begin(kind, f"/manageable_{kind}s", ref={"source-name": name}, **body)
            self.expect_log(f"/v3/{kind}s/")
            # The operator does this if cinder-volume was killed instead.
            cinder.post(f"/{kind}s/{failed}/action", json={"os-reset_status": {"status": "error"}})
            self.delete(kind, failed)
            return self.manage(kind, f"{kind}-{failed}", **body)

        stack.ashlar("volume", "create", "precious", "--size=1GiB", "--pool=default")
        stack.ashlar("snapshot", "create", "precious@friday")
        interrupt("snapshot", "friday", volume_id=interrupt("volume", "precious", host=HOST))
        self.assertIn("friday", str(stack.ashlar("snapshot", "list", "precious")))

    def test_bad_references_change_nothing(self):
        volume = self.volume(volume_type=volume_type())
        before = backing(volume)
        for reference, why in (
            ({"source-name": f"volume-{before['id']}"}, "no volumes of pool default have this name"),
            ({"source-id": volume}, "the single key source-name"),
        ):
            failed = self.begin("volume", "/manageable_volumes", host=HOST, ref=reference)
            self.expect_log(why)
            self.expect("volume", failed, "error")
            self.delete("volume", failed)
        self.assertEqual(backing(volume), before)
