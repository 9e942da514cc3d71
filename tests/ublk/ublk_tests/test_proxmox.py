"""The storage plugin for Proxmox VE gives containers ublk devices."""

from .case import MIB, DeviceTest, ashlar, run

CALL = "perl /opt/plugin-call.pl"


class ProxmoxTest(DeviceTest):
    def test_a_containers_disk_is_mapped_grown_and_released(self):
        can_resize = ashlar("device check")["can_resize"]
        self.assertEqual(run(f"{CALL} has_ublk"), f"{can_resize:d}\n")
        if not can_resize:
            # tests/proxmox covers the loop devices that it uses then.
            return
        disk = "vm-100-disk-0"
        ashlar(f"volume rename {self.volume} default.{disk}")
        self.volume = f"default.{disk}"
        device = run(f"{CALL} map_volume {disk}").strip()
        self.assertRegex(device, r"^/dev/ublkb\d+$")
        run(f"mkfs.ext4 -q {device}; mount {device} /mnt; echo text >/mnt/file; sync /mnt/file")

        ashlar(f"volume extend {self.volume} --size={512 * MIB}")
        mapped = run(f"{CALL} map_volume {disk}; blockdev --getsize64 {device}")
        self.assertEqual(mapped.split(), [device, str(512 * MIB)])
        self.assertIn("is mounted", self.refusal(f"{CALL} deactivate_volume {disk}"))
        run(f"umount /mnt; {CALL} deactivate_volume {disk}")
        self.assertEqual((ashlar("device list"), ashlar(f"volume show {self.volume}")["attachments"]), ([], []))

        ashlar(f"snapshot create {self.volume}@s")
        self.assertEqual(run(f"mount -o ro $({CALL} map_volume {disk} s) /mnt; cat /mnt/file"), "text\n")
        run(f"umount /mnt; {CALL} deactivate_volume {disk} s")
        self.assertEqual(ashlar(f"volume show {self.volume}")["attachments"], [])
