"""The operations on disks of guests that do not run."""

import os
import signal
import subprocess
from pathlib import Path

from cloud.processes import wait_until

from .case import MIB, Case, holders, listed, read, volume, write
from .node import CLUSTER, PVE1, PVE2, FailedError, ashlar

OLD, NEW = os.urandom(MIB), os.urandom(MIB)


def stream(data):
    return len(data).to_bytes(8, "little") + data


class Volumes(Case):
    def test_sizes_are_exact_and_calls_can_be_repeated(self):
        sizes = {None: 528, "cloudinit": 4096, "state-before_upgrade": 1025, "fleece-0": 1}
        disks = {self.allocate(kib, suffix): kib * 1024 for suffix, kib in sizes.items()}
        self.assertRaisesRegex(FailedError, "exists", self.allocate, 4096, "cloudinit")
        self.assertEqual(listed(self.vmid), disks)
        for disk, size in disks.items():
            self.assertEqual(PVE2.call("volume_size_info", disk), size)
            self.assertEqual(read(disk), bytes(size))
        for function, expected in (("activate_volumes", ["pve1"]), ("deactivate_volumes", [])):
            for _ in range(2):
                PVE1.call(function, [disk])
                self.assertEqual(holders(disk), expected)
        for disk in [*disks, *disks]:
            PVE1.call("vdisk_free", disk)
        PVE1.call("deactivate_volumes", [disk])
        self.assertEqual(listed(self.vmid), {})

    def test_a_freed_name_can_be_used_at_once(self):
        write(disk := self.allocate(), OLD)
        PVE1.call("vdisk_free", disk)
        self.assertEqual(read(self.allocate(suffix="disk-0")), bytes(MIB))

    def test_rollback_keeps_newer_snapshots_and_restores_the_size(self):
        write(disk := self.allocate(), OLD)
        PVE1.call("volume_snapshot", disk, "old")
        PVE1.call("volume_resize", disk, 2 * MIB, 0)
        write(disk, NEW)
        PVE1.call("volume_snapshot", disk, "new")
        for snapshot, data in (("old", OLD), ("new", NEW + bytes(MIB))):
            PVE1.call("volume_snapshot_rollback", disk, snapshot)
            self.assertEqual(read(disk), data)
        self.assertEqual(read(disk, "old", PVE2), OLD)
        options = PVE2.call("qemu_blockdev_options", disk, "10.0", {"snapshot-name": "old"})
        self.assertEqual(options["export"], f"{volume(disk)}@old")
        clone = PVE1.call("vdisk_clone", disk, self.vmid + 1, "old")
        for _ in range(2):
            PVE1.call("volume_snapshot_delete", disk, "old")
        self.assertEqual([it["name"] for it in ashlar("snapshot", "list", volume(disk))], ["new"])
        PVE2.call("activate_volumes", [disk], "new")
        PVE1.call("vdisk_free", disk)
        self.assertEqual(read(clone), OLD)

    def test_templates_linked_clones_and_reassignment(self):
        write(disk := self.allocate(), OLD)
        self.assertTrue(PVE1.call("volume_has_feature", "template", disk))
        self.assertFalse(PVE1.call("volume_has_feature", "clone", disk))
        base = PVE1.call("vdisk_create_base", disk)
        self.assertTrue(PVE1.call("volume_has_feature", "clone", base))
        first, second = (PVE1.call("vdisk_clone", base, self.vmid + 1) for _ in range(2))
        write(first, NEW)
        self.assertEqual([read(second), read(base), read(base, node=PVE2)], [OLD] * 3)
        moved = PVE1.call("rename_volume", first, self.vmid + 2)
        self.assertEqual(moved, f"tank:base-{self.vmid}-disk-0/vm-{self.vmid + 2}-disk-0")
        self.assertEqual([listed(self.vmid + 1), listed(self.vmid + 2)], [{second: MIB}, {moved: MIB}])
        self.assertEqual(read(moved), NEW)
        self.assert_refused("linked clones", "vdisk_free", base)
        for disk in (moved, second, base):
            PVE1.call("vdisk_free", disk)
        self.assertEqual(listed(self.vmid), {})

    def test_export_and_import(self):
        # A guest may write anything, including the signature of an image format.
        data = b"QFI\xfb" + OLD[4:]
        write(disk := self.allocate(), data)
        PVE1.call("volume_snapshot", disk, "old")
        write(disk, NEW)
        PVE1.shell('pvesm export "$1" raw+size stream', disk)
        self.assertEqual(Path("stream").read_bytes(), stream(NEW))
        self.assertRaisesRegex(FailedError, "exists", PVE1.shell, 'pvesm import "$1" raw+size stream', disk)
        PVE2.shell('pvesm export "$1" raw+size - --snapshot old | pvesm import "$1" raw+size - --allow-rename 1', disk)
        PVE2.shell('pvesm import "$1" raw+size stream --allow-rename 1', disk)
        self.assertEqual([read(it) for it in listed(self.vmid)], [NEW, data, NEW])

    def test_a_truncated_or_killed_import_leaves_no_usable_disk(self):
        disk = f"tank:vm-{self.vmid}-disk-0"
        half = stream(8 * OLD)[: 4 * MIB]
        Path("stream").write_bytes(half)
        self.assertRaisesRegex(FailedError, "cannot import", PVE1.shell, 'pvesm import "$1" raw+size stream', disk)
        self.assertEqual(listed(self.vmid), {})
        command = [*PVE1.enter, "pvesm", "import", disk, "raw+size", "-"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, process_group=0) as process:
            process.stdin.write(half)
            process.stdin.flush()
            wait_until("the import", lambda: listed(self.vmid) and holders(disk))
            os.killpg(process.pid, signal.SIGKILL)
        self.assert_refused("attached to import", "activate_volumes", [disk])
        PVE1.call("vdisk_free", disk)
        self.assertEqual(listed(self.vmid), {})

    def test_bad_input_changes_nothing(self):
        disk = self.allocate()
        for text in ("a b", "$(touch x)", "a;b", "a@b", "../a", "a,b=c", "a?socket=x", "a\n", "--force", "é"):
            self.assertRaisesRegex(FailedError, "invalid volume name", self.allocate, 4, text)
            self.assert_refused("invalid volume name", "rename_volume", disk, self.vmid, text)
            self.assert_refused("invalid snapshot name", "volume_snapshot", disk, text)
        self.assertRaisesRegex(FailedError, "invalid size", self.allocate, -1)
        self.assert_refused("must start with", "vdisk_alloc", "tank", self.vmid, "raw", "vm-1-disk-0", 4)
        self.assert_refused("unsupported format", "vdisk_alloc", "tank", self.vmid, "qcow2", None, 4)
        self.assert_refused("volume extend", "volume_resize", disk, 1024, 0)
        self.assert_refused("neither a template", "vdisk_clone", disk, self.vmid)
        self.assertEqual(listed(self.vmid), {disk: MIB})
        self.assertRaisesRegex(FailedError, "does not exist", PVE1.shell, "pvesm add ashlar other --pool missing")
        self.assertRaisesRegex(FailedError, "always shared", PVE1.shell, "pvesm set tank --shared 0")

    def test_pools_have_their_own_names_and_report_space_without_parity(self):
        ashlar("pool", "create", "coded", "--ec", "2+1", "--failure-domain", "osd")
        PVE1.shell("pvesm add ashlar coded --pool coded")
        self.addCleanup(PVE1.shell, "pvesm set coded --disable 1")
        disk, coded = self.allocate(), self.allocate(8192, "disk-0", "coded")
        write(coded, 8 * OLD)
        self.assertEqual(listed(self.vmid), {disk: MIB})
        wait_until("the OSDs' reports", lambda: PVE1.call("storage_info")["coded"]["used"] >= 8 * MIB)
        status = PVE1.call("storage_info")["coded"]
        self.assertLess(status["used"], 9 * MIB)
        self.assertEqual((status["active"], status["shared"]), (1, 1))

    def test_status_gives_up_on_a_silent_cluster_and_deletion_fails_without_one(self):
        disk = self.allocate()
        pid = int((CLUSTER / "run/mds.1.pid").read_text().split()[0])
        os.kill(pid, signal.SIGSTOP)
        try:
            self.assertRegex(PVE1.shell("pvesm status --storage tank 2>&1"), "(?s)got timeout.*inactive")
        finally:
            os.kill(pid, signal.SIGCONT)
        PVE1.shell("mount -t tmpfs tmpfs /etc/ashlar")
        self.addCleanup(PVE1.shell, "umount /etc/ashlar")
        self.assert_refused("ashlar volume", "vdisk_free", disk)

    def test_thousand_disks_are_listed_by_one_command(self):
        PVE1.call("volume_snapshot", disk := self.allocate(), "old")
        names = f"--name-template=guests.vm-{self.vmid}-disk-%d"
        ashlar("volume", "clone", f"{volume(disk)}@old", "--count=999", names)
        Path("counter").write_text('#!/bin/sh\necho >>calls\nexec ./real "$@"\n')
        PVE1.shell("chmod +x counter; touch real; mount -B /usr/bin/ashlar real; mount -B counter /usr/bin/ashlar")
        self.addCleanup(PVE1.shell, "umount /usr/bin/ashlar real")
        self.assertEqual(PVE1.shell(f"pvesm list tank --vmid {self.vmid}").count("tank:vm-"), 1000)
        self.assertEqual(Path("calls").read_text(), "\n")
