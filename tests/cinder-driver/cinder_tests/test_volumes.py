"""Volumes, snapshots, groups and images hold the right data."""

import subprocess

from cloud import services

from . import initiator, stack
from .case import Case, act, backing, show, volume_type
from .stack import backend, cinder, site


class Volumes(Case):
    def test_the_manual_creates_a_volume(self):
        stack.follow("Creating a volume", **services.OPENRC)
        [volume] = cinder.get("/volumes?name=first").json()["volumes"]
        self.addCleanup(self.delete, "volume", volume["id"])
        self.expect("volume", volume["id"])
        command = ("ashlar", "volume", "list")
        self.assertIn("/first", subprocess.check_output(command, text=True))
        self.assertIn(f"volume-{volume['id']}", subprocess.check_output((*command, "--raw"), text=True))

    def test_clones_can_be_larger_and_outlive_their_sources(self):
        source = self.volume()
        self.write(source, 1)
        snapshot = self.create("snapshot", volume_id=source)
        self.write(source, 2)
        older, newer = self.volume(2, snapshot_id=snapshot), self.volume(2, source_volid=source)
        self.delete("snapshot", snapshot)
        self.delete("volume", source)
        for clone, pattern in ((older, 1), (newer, 2)):
            with self.connected(clone) as connection:
                self.io(connection, f"read -P {pattern} 0 64k")
                self.io(connection, "read -P 0 2047M 1M")

    def test_revert(self):
        volume = self.volume()
        self.write(volume, 1)
        snapshot = self.create("snapshot", volume_id=volume)
        self.write(volume, 2)
        act(volume, "revert", snapshot_id=snapshot)
        self.expect("volume", volume)
        self.expect("snapshot", snapshot)
        self.assert_holds(volume, 1)

    def test_an_upload_keeps_the_connection_of_a_server_on_cinders_host(self):
        volume = self.volume(imageRef=stack.upload_image(7))
        connection = self.attach(volume, initiator.CONTROLLER)
        self.io(connection, "read -P 7 0 64k")
        self.io(connection, "write -P 8 0 64k")
        upload = {"os-volume_upload_image": {"image_name": "copy", "disk_format": "qcow2", "force": True}}
        image = cinder.post(f"/volumes/{volume}/action", json=upload).json()["os-volume_upload_image"]["image_id"]
        self.expect("volume", volume, "in-use")
        self.io(connection, "write -P 9 0 64k")
        path = site.directory / "copy.qcow2"
        path.write_bytes(services.client(services.GLANCE).get(f"/v2/images/{image}/file").content)
        subprocess.check_output(("qemu-io", "-c", "read -P 8 0 64k", path))


class Groups(Case):
    def copies(self, **source):
        group = self.begin_group_copy(**source)
        self.expect("group", group)
        return cinder.get(f"/volumes/detail?group_id={group}").json()["volumes"]

    def test_a_consistent_group_is_snapshotted_restored_and_cloned(self):
        member_type = volume_type()
        group = self.group(member_type)
        patterns = {self.member(group, member_type): pattern for pattern in (1, 2)}
        for volume, pattern in patterns.items():
            self.write(volume, pattern)
        snapshot = self.create("group_snapshot", group_id=group)
        [whole] = backend.get("/group_snapshots").json()["group_snapshots"]
        self.assertEqual(len(backend.get(f"/snapshots?group_snapshot_id={whole['id']}").json()["snapshots"]), 2)
        for volume, pattern in patterns.items():
            self.assertIsNone(backing(volume)["group_id"])
            self.write(volume, pattern + 10)

        restored, cloned = self.copies(group_snapshot_id=snapshot), self.copies(source_group_id=group)
        self.assertEqual((len(restored), len(cloned)), (2, 2))
        self.assertEqual(backend.get("/group_snapshots").json()["group_snapshots"], [whole])
        for copy in restored:
            self.assert_holds(copy["id"], patterns[show("snapshot", copy["snapshot_id"])["volume_id"]])
        for copy in cloned:
            self.assert_holds(copy["id"], patterns[copy["source_volid"]] + 10)

    def test_other_groups_are_copied_volume_by_volume(self):
        member_type = volume_type()
        group = self.group(member_type, is_consistent=False)
        self.write(self.member(group, member_type), 3)
        self.create("group_snapshot", group_id=group)
        self.assertEqual(backend.get("/group_snapshots").json()["group_snapshots"], [])
        [copy] = self.copies(source_group_id=group)
        self.assert_holds(copy["id"], 3)
