"""Horizon's forms for the members of a project."""

from cloud import ashlar, services

from .browser import Refused
from .case import VOLUMES, BrowserCase, admin, horizon, image, member, volume_type
from .stack import MEMBER, site

SNAPSHOTS = ("/project/snapshots/", "volume_snapshots")
BACKUPS = ("/project/backups/", "volume_backups")
GROUPS = ("/project/volume_groups/", "volume_groups")
GROUP_SNAPSHOTS = ("/project/vg_snapshots/", "volume_vg_snapshots")


class Project(BrowserCase):
    def test_create_edit_extend_delete(self):
        self.ui.do(*VOLUMES, "create", name="empty", size=2)
        volume = self.created("volume", "empty", size=2, bootable="false")
        self.ui.do(*VOLUMES, "edit", volume, name="Büro", description="edited", bootable=True)
        self.expect("volume", volume, name="Büro", description="edited", bootable="true")
        self.ui.do(*VOLUMES, "extend", volume, new_size=3)
        self.expect("volume", volume, size=3)
        self.assertIn("3 GiB", self.ui.visit(f"/project/volumes/{volume}/"))
        self.ui.do(*VOLUMES, "delete", volume)
        self.expect("volume", volume, "gone")

    def test_create_from_an_image_and_a_volume(self):
        self.ui.do(*VOLUMES, "create", name="boot", volume_source_type="image_source", image_source=image())
        volume = self.created("volume", "boot", bootable="true")
        self.ui.do(*VOLUMES, "create", name="clone", volume_source_type="volume_source", volume_source=volume)
        self.assert_holds_image(self.created("volume", "clone", source_volid=volume))

    def test_a_failed_volume_shows_the_reason(self):
        request = {"size": 1, "volume_type": volume_type("nowhere", pool_name="missing")}
        volume = member.post("/volumes", json={"volume": request}).json()["volume"]["id"]
        self.addCleanup(member.delete, f"/volumes/{volume}")
        self.expect("volume", volume, "error")
        [message] = member.get(f"/messages?resource_uuid={volume}").json()["messages"]
        text = self.ui.visit(f"/project/volumes/{volume}/?tab=volume_details__messages_tab")
        self.assertIn(message["user_message"], text)

    def test_filters(self):
        luks = volume_type("luks")
        encryption = {"provider": "luks", "control_location": "front-end", "cipher": "aes-xts-plain64", "key_size": 256}
        admin.post(f"/types/{luks}/encryption", json={"encryption": encryption})
        plain, secret = self.volume("plain"), self.volume("secret", volume_type=luks)
        self.ui.visit("/project/volumes/")
        self.addCleanup(self.ui.search, "name", "")
        self.assertCountEqual(self.ui.search("status", "Available"), [plain, secret])
        self.assertEqual(self.ui.search("encrypted", "Yes"), [secret])

    def test_snapshots(self):
        volume = self.volume("snapshotted", imageRef=image())
        self.ui.do(*VOLUMES, "snapshots", volume, name="monday")
        snapshot = self.created("snapshot", "monday", volume_id=volume)
        self.ui.do(*SNAPSHOTS, "edit", snapshot, name="tuesday")
        self.expect("snapshot", snapshot, name="tuesday")
        self.ui.do(*SNAPSHOTS, "create_from_snapshot", snapshot, name="copy", size=2)
        self.assert_holds_image(self.created("volume", "copy", snapshot_id=snapshot, size=2))
        self.assertIn("snapshotted", self.ui.visit(f"/project/snapshots/{snapshot}"))
        self.assertIn("tuesday", horizon(True).visit("/admin/snapshots/"))
        self.ui.do(*SNAPSHOTS, "delete", snapshot)
        self.expect("snapshot", snapshot, "gone")

    def test_backups(self):
        volume, target = self.volume("saved", imageRef=image()), self.volume("target")
        self.ui.do(*VOLUMES, "backups", volume, name="full")
        full = self.created("backup", "full", volume_id=volume, is_incremental=False)
        self.ui.do(*VOLUMES, "backups", volume, name="changes", incremental=True)
        changes = self.created("backup", "changes", is_incremental=True)
        self.assertIn("saved", self.ui.visit(f"/project/backups/{full}/"))
        self.assertIn("changes", horizon(True).visit("/admin/backups/"))
        self.ui.do(*BACKUPS, "restore", changes, volume_id=target)
        self.expect("volume", target)
        self.assert_holds_image(target)
        member.delete(f"/volumes/{volume}")
        self.expect("volume", volume, "gone")
        self.ui.do(*BACKUPS, "restore", full)
        self.expect("backup", full)
        self.assert_holds_image(self.created("volume", "saved"))
        self.ui.do(*BACKUPS, "delete", changes)
        self.expect("backup", changes, "gone")

    def test_retype(self):
        volume_type("far", pool_name="second")
        volume = self.volume("moved", imageRef=image(), volume_type=volume_type("near", pool_name="default"))
        self.ui.do(*VOLUMES, "retype", volume, volume_type="far", migration_policy="on-demand")
        self.expect("volume", volume, volume_type="far")
        self.assertEqual(ashlar.command("volume", "show", f"volume-{volume}")["pool"], "second")
        self.assert_holds_image(volume)

    def test_transfer(self):
        volume = self.volume("gift")
        self.ui.open(*VOLUMES, "create_transfer", volume)
        self.ui.fill(name="offer")
        self.ui.submit_button.click()
        key, transfer = (self.ui.dialog.locator(f"[name={name}]").input_value() for name in ("auth_key", "id"))
        self.expect("volume", volume, "awaiting-transfer")
        horizon(True).do(*VOLUMES, "accept_transfer", transfer_id=transfer, auth_key=key)
        self.assertEqual(self.expect("volume", volume)["os-vol-tenant-attr:tenant_id"], admin.get_project_id())

    def test_upload_to_image(self):
        volume = self.volume("golden", imageRef=image())
        with self.assertRaisesRegex(Refused, "Unable to upload.*qcow2"):
            self.ui.do(*VOLUMES, "upload_to_image", volume, image_name="upload", disk_format="vdi")
        self.ui.do(*VOLUMES, "upload_to_image", volume, image_name="upload", disk_format="qcow2")
        self.expect("volume", volume)
        glance = services.client(services.GLANCE, MEMBER)
        [upload] = glance.get("/v2/images?name=upload").json()["images"]
        path = site.directory / "upload.qcow2"
        path.write_bytes(glance.get(upload["file"]).content)
        self.assert_is_image(str(path))

    def test_groups(self):
        group_type = admin.post("/group_types", json={"group_type": {"name": "plain"}}).json()["group_type"]["id"]
        member_type = volume_type("grouped")
        volume = self.volume("table", imageRef=image(), volume_type=member_type)
        self.ui.open(*GROUPS, "create")
        self.ui.fill(name="database", group_type=group_type)
        self.ui.tab("Manage Volume Types")
        self.ui.add_member(member_type)
        self.ui.submit()
        group = self.created("group", "database", group_type=group_type, volume_types=[member_type])
        self.ui.open(*GROUPS, "manage", group)
        self.ui.add_member(volume)
        self.ui.submit()
        self.expect("volume", volume, group_id=group)
        self.ui.do(*GROUPS, "edit", group, name="ledger")
        self.expect("group", group, name="ledger")

        self.ui.do(*GROUPS, "create_snapshot", group, name="nightly")
        snapshot = self.created("group_snapshot", "nightly", group_id=group)
        self.assertIn("ledger", horizon(True).visit("/admin/volume_groups/"))
        self.assertIn("nightly", horizon(True).visit("/admin/vg_snapshots/"))
        self.ui.do(*GROUP_SNAPSHOTS, "create_group", snapshot, name="restored")
        self.check_and_delete_copy(self.created("group", "restored", group_snapshot_id=snapshot))
        self.ui.do(*GROUPS, "clone_group", group, name="cloned")
        self.check_and_delete_copy(self.created("group", "cloned", source_group_id=group))
        self.ui.do(*GROUP_SNAPSHOTS, "delete_vg_snapshot", snapshot)
        self.expect("group_snapshot", snapshot, "gone")
        self.ui.do(*GROUPS, "remove_vols", group)
        self.expect("volume", volume, group_id=None)

    def check_and_delete_copy(self, group):
        [copy] = member.get(f"/volumes?group_id={group}").json()["volumes"]
        self.assert_holds_image(copy["id"])
        self.ui.do(*GROUPS, "deletecg", group, delete_volumes=True)
        self.expect("group", group, "gone")
        self.expect("volume", copy["id"], "gone")
