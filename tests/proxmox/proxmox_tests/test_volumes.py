"""The operations on disks of guests that do not run."""

import json
import os
import signal
import time
from pathlib import Path

from cloud.processes import wait_until

from .case import MIB, Case, holders, listed, read, stream, volume, write
from .node import CLUSTER, PVE1, PVE2, FailedError, ashlar

OLD, NEW = os.urandom(MIB), os.urandom(MIB)


class Volumes(Case):
    def test_sizes_are_exact_and_calls_can_be_repeated(self):
        sizes = {None: 528, "tpm": 4096, "cloudinit": 4096, "state-before_upgrade": 1025, "fleece-0": 1}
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
        snapshots = ashlar("snapshot", "list", volume(disk))
        self.assertEqual([it["name"] for it in snapshots if "expires_at" not in it], ["new"])
        self.assertTrue(any(it["name"].startswith("before-revert-") for it in snapshots))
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

    def test_an_import_stays_thin(self) -> None:
        Path("stream").write_bytes(stream(data := bytes(16 * MIB) + OLD + NEW[:1024]))
        PVE1.shell('cat stream | pvesm import "$1" raw+size -', disk := f"tank:vm-{self.vmid}-disk-0")
        self.assertEqual((holders(disk), read(disk)), ([], data))
        extents = json.loads(PVE1.shell('qemu-img map -f raw --output=json "$1"', PVE1.call("path", disk)))
        self.assertLess(sum(it["length"] for it in extents if it["data"]), 5 * MIB)

    def test_bad_input_changes_nothing(self):
        disk = self.allocate()
        for text in (
            "a b",
            "$(touch x)",
            "a;b",
            "a@b",
            "../a",
            "acme/orders",
            "a,b=c",
            "a?socket=x",
            "a\n",
            "--force",
            "é",
        ):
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

    def test_a_node_reaches_no_other_pool_and_space_is_reported_without_parity(self):
        ashlar("pool", "create", "coded", "--ec", "2+1", "--failure-domain", "osd")
        Path("image").write_bytes(8 * OLD)
        ashlar("volume", "import", "--pool=coded", "--format=raw", "image", name := f"coded.vm-{self.vmid}-disk-0")
        PVE1.shell("pvesm add ashlar coded --pool coded")
        self.addCleanup(PVE1.shell, "pvesm set coded --disable 1")
        self.assertRaisesRegex(FailedError, "hypervisor of pool guests", self.allocate, 4, "disk-1", "coded")
        self.assertEqual(PVE1.call("vdisk_list", "coded"), {"coded": []})
        self.assert_refused("does not exist", "activate_volumes", [name.replace(".", ":")])
        PVE1.call("vdisk_free", name.replace(".", ":"))
        self.assertEqual(ashlar("volume", "show", name)["state"], "available")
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
            start = time.monotonic()
            self.assert_refused("got timeout", "storage_info")
            self.assertLess(time.monotonic() - start, 8)
        finally:
            os.kill(pid, signal.SIGCONT)
        PVE1.shell("mount -t tmpfs tmpfs /etc/ashlar")
        self.addCleanup(PVE1.shell, "umount /etc/ashlar")
        self.assert_refused("ashlar volume", "vdisk_free", disk)

    def test_thousand_disks_are_listed_by_one_command(self):
        PVE1.call("volume_snapshot", disk := self.allocate(), "old")
        names = f"--name-template=guests.vm-{self.vmid}-disk-%d"
        ashlar("volume", "clone", f"{volume(disk)}@old", "--count=999", names)
        self.wrap_command('echo >>calls; exec ./real "$@"')
        self.assertEqual(PVE1.shell(f"pvesm list tank --vmid {self.vmid}").count("tank:vm-"), 1000)
        self.assertEqual(Path("calls").read_text(), "\n")
