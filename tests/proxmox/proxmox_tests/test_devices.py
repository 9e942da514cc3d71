"""Kernel devices, as pve-container uses them."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cloud.processes import wait_until

from .case import MIB, Case, holders, read, volume
from .node import PVE1, PVE2


class Devices(Case):
    def map(self, node, disk, snapshot=None):
        # Loop devices belong to no namespace, so they would outlive the tests.
        self.addCleanup(node.call, "unmap_volume", disk, snapshot)
        return node.call("map_volume", disk, snapshot)

    def mount(self, node, device, directory, options="rw"):
        self.addCleanup(node.shell, f"! mountpoint {directory} || umount {directory}")
        node.shell(f"mount --mkdir -o {options} {device} {directory}")

    def test_a_file_system_survives_a_crash_a_resize_and_a_move(self):
        disk = self.allocate(16 * 1024)
        device = self.map(PVE1, disk)
        self.assertEqual(self.map(PVE1, disk), device)
        PVE1.shell(f"mkfs.ext4 -q {device}; head -c 1M /dev/urandom >file")
        self.mount(PVE1, device, "root")
        PVE1.call("volume_resize", disk, 24 * MIB, 0)
        self.assertEqual(PVE1.call("map_volume", disk), device)
        self.assertEqual(PVE1.shell(f"blockdev --getsize64 {device}"), str(24 * MIB))
        # Some kernels forbid writes to a mounted device.
        PVE1.shell('qemu-io -f raw -c "write -s file 23M 1M" "$1"', PVE1.call("path", disk))
        PVE1.shell(f"dd if={device} bs=1M skip=23 iflag=direct | cmp - file")
        self.assert_refused("is in use", "deactivate_volumes", [disk])
        PVE1.crash_gateway()
        PVE1.shell("cp file root; fsfreeze --freeze root")
        try:
            PVE1.call("volume_snapshot", disk, "vzdump")
        finally:
            PVE1.shell("fsfreeze --unfreeze root")
        self.mount(PVE1, self.map(PVE1, disk, "vzdump"), "backup", "ro,noload")
        PVE1.shell("cmp file backup/file; umount backup root")
        PVE1.call("volume_snapshot_delete", disk, "vzdump")

        PVE1.call("volume_resize", disk, 32 * MIB, 0)
        device = self.map(PVE1, disk)
        self.assertEqual(PVE1.shell(f"blockdev --getsize64 {device}"), str(32 * MIB))
        PVE1.shell(f"e2fsck -fy {device}; resize2fs {device}")

        PVE2.own(self.vmid, f"rootfs: {disk}", "lxc")
        self.mount(PVE2, self.map(PVE2, disk), "root")
        self.assertEqual(holders(disk), ["pve2"])
        PVE2.shell("cmp file root/file; umount root")
        for node in (PVE1, PVE2):
            self.assert_deactivates(node, disk)
        self.assertEqual(holders(disk), [])

    def test_concurrent_writes_survive_a_crash_and_discards_reach_the_volume(self):
        device = self.map(PVE1, disk := self.allocate(8 * 1024))
        options = "--direct=1 --ioengine=libaio --iodepth=16 --rw=randwrite --bsrange=1k-64k --verify=crc32c"
        in_flight = Path("/sys/block", Path(device).name, "inflight")
        with ThreadPoolExecutor() as executor:
            PVE1.signal("ashlar-gateway", "STOP")
            fio = executor.submit(PVE1.shell, f"fio --name=verify --filename={device} {options}")
            wait_until("the writes", lambda: fio.done() or int(in_flight.read_text().split()[1]))
            PVE1.crash_gateway()
            fio.result()
        PVE1.shell(f"blkdiscard {device}")
        self.assertEqual(read(disk), bytes(8 * MIB))

    def test_a_killed_daemon_is_replaced(self):
        disk = self.allocate(1025)
        PVE1.shell(f"echo kept | dd of={self.map(PVE1, disk)} conv=fsync")
        PVE1.kill(f"ashlar-map-{volume(disk)}.service")
        self.assertEqual(PVE1.shell(f"head -c 4 {self.map(PVE1, disk)}"), "kept")
        self.assertEqual(PVE1.shell(f"cat {self.map(PVE1, disk)} | wc -c"), str(1025 * 1024))
        self.assert_deactivates(PVE1, disk)
        self.assertNotIn(volume(disk), PVE1.shell("losetup"))

    def assert_deactivates(self, node, disk):
        node.call("deactivate_volumes", [disk])
        self.assertNotIn(volume(disk), node.shell("ls /run /run/ashlar-proxmox"))
