"""The storage plugin for Proxmox VE gives guests ublk devices."""

import json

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

    def test_a_vms_disk_is_a_device_that_grows_and_goes_with_the_vm(self):
        disk = "vm-100-disk-1"
        ashlar(f"volume rename {self.volume} default.{disk}")
        self.volume, self.link = f"default.{disk}", f"/dev/ashlar/default.{disk}"
        for task in (f"{CALL} showcmd {disk}", f"{CALL} start {disk} efi-disk", f"UBLK=0 {CALL} start {disk}"):
            self.assertEqual((json.loads(run(task))["driver"], ashlar("device list")), ("nbd", []), task)
        run(f"qemu-img create -q /run/fs 16M; mkfs.ext4 -q /run/fs; qemu-img convert -n -O raw /run/fs '{self.uri()}'")
        blockdev = json.loads(run(f"{CALL} start {disk}"))
        if not ashlar("device check")["can_resize"]:
            self.assertEqual(blockdev["driver"], "nbd")
            return
        self.assertEqual(blockdev, {"driver": "host_device", "filename": self.link})
        self.assertNotIn("ID_FS_TYPE", run(f"udevadm settle; udevadm info {self.link}"), "the host leaves it alone")
        node = {
            "driver": "raw",
            "node-name": "disk",
            "file": {**blockdev, "aio": "io_uring", "cache": {"direct": True}},
        }
        run(
            f"mkdir -p /run/qemu-server; cd /run/qemu-server; qemu-storage-daemon --blockdev '{json.dumps(node)}' "
            "--chardev socket,id=qmp,path=$PWD/100.qmp,server=on,wait=off --monitor qmp --pidfile $PWD/100.pid "
            "--daemonize </dev/null >/dev/null"
        )
        qemu = int(run("cat /run/qemu-server/100.pid"))
        try:
            run(f"{CALL} resize {disk} {512 * MIB}")
            self.assertEqual(run(f"blockdev --getsize64 {self.link}"), f"{512 * MIB}\n")
            self.assertIn("is in use", self.refusal(f"{CALL} deactivate_volume {disk}"))
            self.assertEqual(len(ashlar("device list")), 1)
        finally:
            run(f"kill {qemu}; timeout 60 tail --pid={qemu} -f /dev/null")
        run(f"{CALL} deactivate_volume {disk}")
        self.assertEqual((ashlar("device list"), ashlar(f"volume show {self.volume}")["attachments"]), ([], []))

    def uri(self):
        return f"nbd+unix:///{self.volume}?socket=/var/lib/ashlar/nbd.sock"
