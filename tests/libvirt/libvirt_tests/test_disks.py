"""Each test fills a volume with random data, and has a guest read and change it."""

import hashlib
import os
import shutil
import signal
import unittest
from pathlib import Path
from xml.etree import ElementTree

from cloud.processes import wait_until
from manual.pages import INDENTED

from .domain import Domain
from .host import CLUSTER, HOME, follow, section, shell

MIB = 1 << 20
# Linux names disks in the order in which it finds them, and the guest has one at a time.
DISK = "/dev/vda"
COPY_FIRST_MIB = f"dd if={DISK} of={DISK} bs=64k count=16 seek=16 iflag=direct oflag=direct"
DISCARD_THIRD_MIB = f"blkdiscard -o {2 * MIB} -l {MIB} {DISK}"


def kill_gateway():
    pid = int((CLUSTER / "run/gateway.pid").read_text().split()[0])
    os.kill(pid, signal.SIGKILL)
    wait_until("the gateway's end", lambda: not Path(f"/proc/{pid}").exists())


class Disks(unittest.TestCase):
    def define(self, shares_memory=False):
        self.guest = Domain(INDENTED.findall(section("vhost-user"))[0] if shares_memory else "")
        self.addCleanup(self.guest.remove)

    def create(self, volume):
        self.volume, self.data = volume, os.urandom(4 * MIB)
        Path("image").write_bytes(self.data)
        shell(f"ashlar volume import image {volume}")

    def assert_guest_reads(self):
        digest = self.guest.run(f"dd if={DISK} bs=1M iflag=direct status=none | md5sum").split()[0]
        self.assertEqual(digest, hashlib.md5(self.data).hexdigest())

    def assert_guest_writes(self, across_crash=False):
        if across_crash:
            kill_gateway()
        self.guest.begin(f"{COPY_FIRST_MIB}; {DISCARD_THIRD_MIB}")
        if across_crash:
            shell("ashlar up")
        self.guest.finish()
        self.data = 2 * self.data[:MIB] + bytes(MIB) + self.data[3 * MIB :]
        self.assert_guest_reads()
        shell(f"ashlar snapshot create {self.volume}@written; ashlar volume export {self.volume}@written image --force")
        self.assertTrue(Path("image").read_bytes() == self.data, "the volume differs from what the guest wrote")

    def assert_valid(self, disk):
        """`virsh attach-device` ignores what it does not know, so the schema has to find that."""
        domain = ElementTree.fromstring(Path("guest1.xml").read_text())
        domain.find("name").text = "validated"
        domain.find("devices").append(ElementTree.parse(disk).getroot())
        ElementTree.ElementTree(domain).write("validated.xml")
        shell("virsh define --validate validated.xml; virsh undefine validated")

    def start_from_manual(self, heading, volume):
        self.create(volume)
        follow(heading)
        self.assert_valid(f"{volume}.xml")
        self.guest.wait_for_boot()
        self.assert_guest_reads()

    def wait_for_removal(self):
        wait_until("the guest to release the disk", lambda: not self.guest.run("ls /sys/block"))

    def plug(self, arguments):
        shell(f"ashlar volume attach {arguments} --libvirt >disk.xml; virsh attach-device guest1 disk.xml --persistent")
        self.assert_valid("disk.xml")
        self.guest.run(f"until dd if={DISK} of=/dev/null count=1; do sleep 0.2; done")
        self.assert_guest_reads()

    def unplug(self, name):
        shell("virsh detach-device guest1 disk.xml --persistent")
        wait_until("the disk's removal", lambda: "vdb" not in shell("virsh domblklist guest1"))
        self.wait_for_removal()
        shell(f"ashlar volume detach {name}")

    def test_nbd_survives_a_gateway_crash_and_detaches(self):
        self.define()
        self.start_from_manual("NBD", "disk1")
        self.assert_guest_writes(across_crash=True)
        follow("Detaching")
        self.wait_for_removal()

    def test_vhost_user_survives_a_gateway_crash(self):
        self.define(shares_memory=True)
        self.start_from_manual("vhost-user", "disk2")
        self.assert_guest_writes(across_crash=True)

    def test_iscsi_with_chap(self):
        self.define()
        self.start_from_manual("iSCSI", "disk3")
        self.assert_guest_writes()

    def test_blockcopy_moves_a_running_guest_in(self):
        self.define()
        self.volume, self.data = "disk4", os.urandom(4 * MIB)
        Path("image").write_bytes(self.data)
        shell("qemu-img convert -f raw -O qcow2 image old.qcow2")
        Path("old.xml").write_text(
            f"<disk type='file'><driver type='qcow2' discard='unmap'/><source file='{HOME}/old.qcow2'/>"
            "<target dev='vda'/><serial>old</serial></disk>"
        )
        shell("virsh attach-device guest1 old.xml --config; virsh start guest1")
        self.guest.wait_for_boot()
        follow("Moving a running guest in")
        self.assert_guest_reads()
        self.assert_guest_writes(across_crash=True)
        disk = ElementTree.fromstring(shell("virsh dumpxml --inactive guest1")).find("devices/disk")
        self.assertEqual(disk.find("source").get("name").split("+")[0], "disk4")
        self.assertIsNotNone(disk.find("source/reconnect"))
        self.assertEqual((disk.find("driver").get("type"), disk.findtext("serial")), ("raw", "old"))

    def test_markup_in_a_socket_path_is_escaped_or_refused(self):
        directory = HOME / "R&D's <a>"
        ashlar = f'ashlar --cluster "{directory}"'
        shell(f"{ashlar} up --osds 1 --osd-size 1GiB; {ashlar} volume create v --size 4MiB")
        self.addCleanup(shell, f"{ashlar} down")
        self.define()
        shell(f"{ashlar} volume attach v --allow uid:0 --libvirt >v.xml; virsh attach-device guest1 v.xml --config")
        shell("virsh start --paused guest1")
        host = ElementTree.fromstring(shell("virsh dumpxml guest1")).find("devices/disk/source/host")
        self.assertEqual(host.get("socket"), f"{directory}/gateway/nbd.sock")
        self.assertIn("libvirt cannot use", shell(f"! {ashlar} volume attach v --force --vhost-user --libvirt 2>&1"))

    def test_options_in_a_running_domain(self):
        self.define(shares_memory=True)
        shell("virsh start guest1")
        self.create("hot")
        shell("ashlar snapshot create hot@monday")
        self.guest.wait_for_boot()
        serials = set()
        for name, options, read_only in [
            ("hot", "--shared --allow uid:0", "0"),
            ("hot", "--vhost-user --shared --read-only", "1"),
            ("hot", "--iscsi --read-only", "1"),
            ("hot@monday", "", "1"),
        ]:
            self.plug(f"{name} {options}")
            self.assertEqual(self.guest.run("cat /sys/block/vda/ro"), read_only, options)
            serials.add(self.guest.run("cat /sys/block/vda/serial"))
            self.unplug(name)
        self.assertEqual(len(serials), 2, "one serial for the volume, and one for its snapshot")

        shell("ashlar up --nbd-tls")
        shutil.copytree(CLUSTER / "nbd-tls", HOME / "certificates", dirs_exist_ok=True)
        self.plug("hot --allow cert:client")
        self.assert_guest_writes()
