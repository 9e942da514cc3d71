"""Running VMs. The calls and the changes of the configuration are in the order of qemu-server and the HA manager."""

import os
from pathlib import Path

from cloud.processes import wait_until

from .case import MIB, Case, holders, read, volume, write
from .guest import Guest, blockdev
from .node import PVE1, PVE2, FailedError, ashlar

BOOT_SECTOR = Path(os.environ["BOOT_SECTOR"]).read_bytes()


def counter(data):
    return int.from_bytes(data[512:516], "little")


class Guests(Case):
    def install(self):
        disk = self.allocate()
        write(disk, BOOT_SECTOR)
        self.config = f"virtio0: {disk},size=1M"
        PVE1.own(self.vmid, self.config)
        return disk

    def start(self, node, disk, *options, is_legacy=False):
        guest = Guest(node, self.vmid, disk, *options, is_legacy=is_legacy)
        self.addCleanup(guest.kill)
        if "-incoming" not in options:
            guest.verify()
        return guest

    def assert_survives_restarts(self, guest: Guest) -> None:
        for restart in (
            lambda: PVE1.shell("systemctl reload ashlar-gateway"),
            PVE1.restart_gateway,
            PVE1.crash_gateway,
        ):
            restart()
            guest.verify()

    def assert_grows(self, guest: Guest, disk: str) -> None:
        for size, state in ((2 * MIB, "stop"), (3 * MIB, "cont")):
            guest.execute(state)
            PVE1.call("volume_resize", disk, size, 1)
            node = guest.execute("query-block")[0]["inserted"]["node-name"]
            guest.execute("block_resize", {"node-name": node, "size": size})
            self.assertEqual(guest.execute("query-block")[0]["inserted"]["image"]["virtual-size"], size)
            command = f'qemu-io -d vda/virtio-backend "write -q -P 7 {size - 512} 512"'
            guest.execute("human-monitor-command", {"command-line": command})
            self.assertEqual(read(disk)[size - 512 :], b"\7" * 512)
        guest.verify()

    def test_the_disk_of_an_idle_or_busy_guest_grows(self) -> None:
        self.assert_refused("does not respond", "volume_resize", disk := self.install(), 4 * MIB, 1)
        self.assert_grows(self.start(PVE1, disk), disk)

    def test_an_old_machine_version_survives_restarts_and_grows_also_after_a_disk_move(self) -> None:
        guest = self.start(PVE1, disk := self.install(), is_legacy=True)
        self.assert_survives_restarts(guest)
        self.assert_grows(guest, disk)
        PVE1.call("activate_volumes", [new := self.allocate(3 * 1024)])
        # blkdebug opens the rest of its path as the filter zeroinit of Proxmox's QEMU does.
        target = {"target": "blkdebug::" + PVE1.call("mirror_target", new), "mode": "existing", "format": "raw"}
        self.move(guest, "drive-mirror", target)
        PVE1.call("vdisk_free", disk)
        self.assert_survives_restarts(guest)

    def move(self, guest: Guest, command: str, target: dict[str, str]) -> None:
        guest.execute(command, {"job-id": "move", "device": "disk", "sync": "full", **target})
        wait_until("the copy", lambda: guest.execute("query-block-jobs")[0]["ready"])
        guest.execute("job-complete", {"id": "move"})
        wait_until("the switch", lambda: not guest.execute("query-block-jobs"))
        guest.verify()

    def test_an_idle_guest_keeps_its_disk_before_it_has_reconnected(self) -> None:
        guest = self.start(PVE1, disk := self.install())
        guest.execute("stop")
        PVE1.crash_gateway()
        PVE1.wait_for_gateway()
        self.assert_refused("is in use", "deactivate_volumes", [disk])
        guest.execute("cont")
        guest.verify()

    def test_a_guest_resumes_from_a_snapshot_with_ram(self) -> None:
        guest = self.start(PVE1, disk := self.install())
        # Only Proxmox's QEMU writes this stream to a volume by itself.
        guest.execute("migrate", {"uri": "file:ram"})
        wait_until("the saved state", lambda: guest.execute("query-status")["status"] == "postmigrate")
        write(state := self.allocate(8 * 1024, "state-live"), Path("ram").read_bytes())
        PVE1.call("volume_snapshot", disk, "live")
        PVE1.call("deactivate_volumes", [state])
        guest.execute("cont")
        guest.verify()
        guest.kill()
        PVE1.call("volume_snapshot_rollback", disk, "live")
        Path("restored").write_bytes(read(state, node=PVE2))
        self.start(PVE2, disk, "-incoming", "file:restored").verify()

    def test_gateway_restarts_and_snapshots_cause_no_error(self):
        guest = self.start(PVE1, disk := self.install())
        self.assert_survives_restarts(guest)
        before = guest.writes()
        PVE1.call("volume_snapshot", disk, "live")
        self.assertIn(counter(read(disk, "live")), range(before, guest.writes() + 2))
        PVE1.call("volume_snapshot_delete", disk, "live", 1)
        guest.verify()

    def test_a_running_guest_keeps_its_disk(self):
        guest = self.start(PVE1, disk := self.install())
        PVE1.call("volume_snapshot", disk, "live")
        self.assert_refused("is in use", "deactivate_volumes", [disk])
        self.assert_refused("is in use", "vdisk_free", disk)
        for call in (("activate_volumes", [disk]), ("vdisk_free", disk), ("volume_snapshot_rollback", disk, "live")):
            self.assert_refused("no guest of this node", *call, node=PVE2)
        PVE2.call("deactivate_volumes", [disk])
        self.assertRaises(FailedError, PVE1.shell, f"nbdinfo --size nbd://127.0.0.1:10901/{volume(disk)}")
        guest.verify()

    def test_live_migration_fences_neither_node(self):
        source = self.start(PVE1, disk := self.install())
        PVE1.own(self.vmid, f"lock: migrate\n{self.config}")
        # The first attempt is cancelled.
        self.start(PVE2, disk, "-incoming", "defer").kill()
        PVE2.call("deactivate_volumes", [disk])
        source.verify()

        target = self.start(PVE2, disk, "-incoming", "unix:migration", "-S")
        PVE1.call("activate_volumes", [disk])
        source.verify()
        source.execute("migrate", {"uri": "unix:migration"})
        wait_until("the migration", lambda: target.execute("query-status")["status"] == "paused")
        self.assertEqual(holders(disk), ["pve1", "pve2"])
        PVE2.own(self.vmid, f"lock: migrate\n{self.config}")
        target.execute("cont")
        source.kill()
        PVE1.call("deactivate_volumes", [disk])
        target.verify()
        self.assertEqual(holders(disk), ["pve2"])

    def test_recovery_fences_a_node_that_still_writes(self):
        old = self.start(PVE1, disk := self.install())
        PVE2.own(self.vmid, self.config)
        self.assert_takes_over(old, self.start(PVE2, disk), disk)

    def test_recovery_fences_a_frozen_node(self):
        old = self.start(PVE1, disk := self.install())
        PVE1.signal("ashlar-gateway", "STOP")
        try:
            PVE2.own(self.vmid, self.config)
            new = self.start(PVE2, disk)
        finally:
            PVE1.signal("ashlar-gateway", "CONT")
        self.assert_takes_over(old, new, disk)

    def assert_takes_over(self, old, new, disk):
        self.assert_refused("no guest of this node", "activate_volumes", [disk])
        # A partitioned node still sees the guest as its own.
        PVE1.own(self.vmid, self.config)
        PVE1.shell("touch /run/no-quorum")
        self.addCleanup(PVE1.shell, "rm /run/no-quorum")
        self.assert_refused("no quorum", "activate_volumes", [disk])
        new.verify()
        new.kill()
        self.assertEqual(holders(disk), ["pve2"])
        # Each guest may have made one write that it could not report.
        self.assertIn(counter(read(disk, node=PVE2)) - old.writes() - new.writes(), range(3))

    def test_another_guest_that_uses_the_disk_is_not_fenced(self):
        disk = self.install()
        PVE2.own(self.vmid + 1, self.config)
        other = self.start(PVE2, disk)
        PVE1.call("activate_volumes", [disk])
        self.assertEqual(holders(disk), ["pve1", "pve2"])
        self.assert_refused("attached", "vdisk_free", disk)
        other.verify()

    def test_a_gateway_outside_the_cluster_is_not_fenced(self):
        disk = self.install()
        ashlar("volume", "attach", volume(disk), "--shared", "--gateway=gateway.1")
        self.assert_refused("outside this Proxmox VE cluster", "activate_volumes", [disk])
        self.assertIn("gateway.1", holders(disk))

    def test_a_running_disk_moves_in(self):
        PVE1.shell("pvesm alloc local 999 vm-999-disk-0.raw 1M")
        write(local := "local:999/vm-999-disk-0.raw", BOOT_SECTOR)
        guest = self.start(PVE1, local)
        guest.execute("blockdev-add", blockdev(PVE1, disk := self.allocate(), "new"))
        self.move(guest, "blockdev-mirror", {"target": "new"})
        guest.kill()
        self.assertIn(counter(read(disk)) - guest.writes(), range(2))

    def test_a_fleecing_disk_keeps_overwritten_data(self):
        guest = self.start(PVE1, self.install())
        guest.execute("blockdev-add", blockdev(PVE1, fleece := self.allocate(suffix="fleece-0"), "fleece"))
        before = guest.writes()
        guest.execute("blockdev-backup", {"job-id": "backup", "device": "disk", "target": "fleece", "sync": "none"})
        after = guest.writes()
        guest.verify()
        self.assertIn(counter(read(fleece)), range(before, after + 2))
