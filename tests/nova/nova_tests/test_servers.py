"""What a project does with servers and volumes. The tests share one server, because booting is slow."""

import json
import os
import signal
import unittest
from contextlib import suppress

from cloud import ashlar, services
from keystoneauth1.exceptions import Conflict

from . import stack
from .console import EXTENT_BYTES, DiskError
from .resources import Server, Volume, create, wait_for_status
from .stack import IMAGE_EXTENT, IMAGE_OFFSET, MEMBER, admin_nova, follow, nova, script, site, volumes

GIB = 1 << 30
# An extent here lies in two of the volume's objects, and past the image.
OFFSET = (64 << 20) - 4096
ZEROES = bytes(EXTENT_BYTES)


def servers():
    return [Server(row["id"]) for row in nova.get("/servers").json()["servers"]]


def initiators(volume):
    return {entry["name"] for entry in volume.target()["initiators"]}


def is_logged_in(host, target):
    return target in host.run("cat /sys/class/iscsi_session/*/targetname || true").split()


class Servers(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        [cls.image] = (row["id"] for row in stack.glance.get("/v2/images?visibility=public").json()["images"])
        if not servers():
            follow(script("Booting a server"), MEMBER, FLAVOR=stack.FLAVOR, IMAGE=cls.image, NIC="none")
        [cls.server] = servers()
        cls.root = cls.server.root()

    @classmethod
    def tearDownClass(cls):
        """Deletes everything, and checks that neither the cluster nor a host keeps any of it."""
        for server in servers():
            server.delete()
        for row in volumes.get("/volumes").json()["volumes"]:
            volumes.delete(f"/volumes/{row['id']}?cascade=true")
        ashlar.command("image-cache", "clear")
        site.wait("the cluster to have no volumes", lambda: not ashlar.command("volume", "list"))
        leftovers = volumes.get("/attachments").json()["attachments"] + ashlar.command("iscsi", "targets")
        for host in stack.hosts.values():
            leftovers += host.run("find /sys/class/iscsi_session /sys/block -name 'session*' -o -name 'dm-*'").split()
        assert not leftovers, leftovers

    def boot_second(self, volume):
        server = Server.boot(volume, self.server.other_host())
        self.addCleanup(server.delete)
        return server

    def test_a_server_boots_from_an_image_over_two_paths_with_chap(self):
        disk = self.server.disk(self.root)
        disk.check(IMAGE_OFFSET, IMAGE_EXTENT)
        self.assertEqual(disk.size(), 10 * GIB)
        self.server.wait_for_two_paths(self.root)
        initiator = self.server.host().initiator
        self.assertEqual(self.root.target()["initiators"], [{"name": initiator, "chap_user": initiator}])
        sessions = [row for row in ashlar.command("iscsi", "sessions") if self.root.id in row["volume"]]
        self.assertCountEqual([row["gateway"] for row in sessions], ["gateway.1", "gateway.2"])

    def test_a_volume_is_attached_extended_and_detached(self):
        volume = Volume.create()
        disk = self.server.attach(volume)
        self.assertEqual((volume.show()["status"], disk.size()), ("in-use", GIB))
        written = {OFFSET: disk.write(OFFSET)}

        self.server.wait_for_two_paths(volume)
        self.server.extend(volume, 2)
        self.assertEqual(disk.size(), 2 * GIB)
        end = 2 * GIB - EXTENT_BYTES
        disk.check(end, ZEROES)
        written[end] = disk.write(end)
        # The host probes the new end on every path.
        self.assertNotIn("address out of range", self.server.host().run("dmesg"))

        target = volume.target()["target"]
        self.server.detach(volume)
        self.assertEqual(volume.show()["status"], "available")
        self.assertNotIn(volume.id, disk.console.disks())
        self.assertFalse(is_logged_in(self.server.host(), target))
        for offset, extent in written.items():
            self.assertEqual(volume.read(offset), extent)

    def test_a_snapshot_of_a_running_server_keeps_its_data(self):
        disk = self.server.disk(self.root)
        before = disk.write(OFFSET)
        image = nova.post(f"/servers/{self.server.id}/action", json={"createImage": {"name": "monday"}}).json()
        [mapping] = json.loads(stack.glance.get(f"/v2/images/{image['image_id']}").json()["block_device_mapping"])
        wait_for_status(volumes, "snapshot", mapping["snapshot_id"], "available")
        after = disk.write(OFFSET)
        self.assertEqual(Volume.create(10, snapshot_id=mapping["snapshot_id"]).read(OFFSET), before)
        disk.check(OFFSET, after)

    def test_a_server_boots_from_a_restored_backup(self):
        disk = self.server.disk(self.root)
        before = disk.write(OFFSET)
        backup = create("backup", volume_id=self.root.id, force=True)
        disk.write(OFFSET)
        restore = volumes.post(f"/backups/{backup}/restore", json={"restore": {}}).json()["restore"]
        restored = Volume(restore["volume_id"])
        wait_for_status(volumes, "volume", restored.id, "available")
        # The server finds its disk only if the backup has kept the image's properties.
        self.boot_second(restored).disk(restored).check(OFFSET, before)

    def test_servers_on_two_hosts_share_a_volume(self):
        second = self.boot_second(Volume.create(imageRef=self.image))
        volume = Volume.create(volume_type="shared")
        one, other = self.server.attach(volume), second.attach(volume)
        self.assertEqual(initiators(volume), {host.initiator for host in stack.hosts.values()})
        other.check(OFFSET, one.write(OFFSET))
        one.check(OFFSET, other.write(OFFSET))

        self.server.detach(volume)
        self.assertEqual((volume.show()["status"], initiators(volume)), ("in-use", {second.host().initiator}))
        last = other.write(OFFSET)
        second.detach(volume)
        self.assertEqual(volume.read(OFFSET), last)

    def test_an_encrypted_volume_holds_ciphertext_that_its_key_opens(self):
        volume = Volume.create(volume_type="encrypted")
        disk = self.server.attach(volume)
        header_bytes = GIB - disk.size()
        extent = disk.write(OFFSET)
        disk.check(OFFSET, extent)
        self.server.detach(volume)

        self.assertEqual(volume.read(0)[:4], b"LUKS")
        self.assertNotIn(volume.read(header_bytes + OFFSET), (extent, ZEROES))
        key = services.client(f"{ashlar.API}/key-manager/v1", MEMBER).get(
            f"/secrets/{volume.show()['encryption_key_id']}/payload", headers={"Accept": "application/octet-stream"}
        )
        self.assertEqual(volume.read(OFFSET, passphrase=key.content.hex()), extent)

    def test_live_migration_moves_the_attachment_and_keeps_every_write(self):
        source, destination = self.server.host(), self.server.other_host()
        disk = self.server.disk(self.root)
        written = [disk.write(OFFSET)]
        request = {"host": destination.name, "block_migration": False}
        admin_nova.post(f"/servers/{self.server.id}/action", json={"os-migrateLive": request})

        def write_until_migrated():
            with suppress(ConnectionError):
                written.append(disk.write(OFFSET + len(written) * EXTENT_BYTES))
            [migration, *_] = admin_nova.get("/os-migrations").json()["migrations"]
            self.assertNotIn(migration["status"], ("error", "failed"))
            return migration["status"] == "completed"

        site.wait("the migration", write_until_migrated)
        self.server.wait_until_active()
        self.assertIs(self.server.host(), destination)
        self.assertEqual([row["status"] for row in self.root.attachments()], ["attached"])
        self.assertEqual(initiators(self.root), {destination.initiator})
        self.assertFalse(is_logged_in(source, self.root.target()["target"]))
        disk = self.server.disk(self.root)
        for index, extent in enumerate(written):
            disk.check(OFFSET + index * EXTENT_BYTES, extent)
        disk.check(OFFSET, disk.write(OFFSET))

    def test_a_server_survives_the_loss_of_its_gateway(self):
        self.server.wait_for_two_paths(self.root)
        disk = self.server.disk(self.root)
        before = disk.write(OFFSET)
        owner, standby = self.root.target()["gateways"]
        pid_file = site.directory / f".ashlar/run/{owner.removesuffix('.1')}.pid"
        os.kill(int(pid_file.read_text().split()[0]), signal.SIGKILL)
        self.addCleanup(self.server.wait_for_two_paths, self.root)
        self.addCleanup(site.run, "ashlar", "ashlar", "up")
        disk.check(OFFSET, before)
        disk.check(OFFSET, disk.write(OFFSET))
        self.assertEqual(self.root.target()["gateways"][0], standby)

    def test_rebuilding_reimages_the_boot_volume(self):
        disk = self.server.disk(self.root)
        disk.write(IMAGE_OFFSET)
        disk.write(OFFSET)
        self.server.act("rebuild", imageRef=self.image)
        disk = self.server.disk(self.root)
        disk.check(IMAGE_OFFSET, IMAGE_EXTENT)
        disk.check(OFFSET, ZEROES)

    def test_the_owner_removes_an_attachment_only_after_nova_has_forgotten_it(self):
        host, volume = self.server.host(), Volume.create()
        disk = self.server.attach(volume)
        [attachment] = volume.attachments()
        device, target = self.server.host_device(volume), volume.target()["target"]
        with self.assertRaises(Conflict):
            volumes.delete(f"/attachments/{attachment['id']}")
        extent = disk.write(OFFSET)

        stack.forget_attachment(attachment["id"])
        follow(script("Removing a forgotten attachment"), MEMBER, ATTACHMENT=attachment["id"])
        self.assertEqual(volume.show()["status"], "available")
        # Otherwise the host would retry the write for minutes.
        host.run(f"multipathd disablequeueing map {device}")
        with self.assertRaises(DiskError):
            disk.write(OFFSET)
        self.assertEqual(volume.read(OFFSET), extent)

        host.run(f"SERVER={self.server.id} DEVICE={device} TARGET={target}\n{script('Cleaning up a compute host')}")
        self.server.attach(volume).check(OFFSET, extent)
        self.server.detach(volume)
