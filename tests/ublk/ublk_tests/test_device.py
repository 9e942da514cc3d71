"""A device's life without faults."""

from .case import MIB, DeviceTest, ashlar, eventually, pid, run


class Device(DeviceTest):
    def test_data_outlives_its_device(self):
        device = self.attach()
        self.assertEqual(run(f"ashlar volume attach {self.volume} --device; realpath {self.link}"), f"{device}\n" * 2)
        self.assertEqual([(it["device"], it["size"]) for it in ashlar("device list")], [(device, 256 * MIB)])
        self.mount()
        digest = run("head -c 8M /dev/urandom | tee /mnt/file | md5sum; umount /mnt")
        eventually(lambda: self.assertIn("ublk", run(f"ashlar attach list {self.volume}")))
        ashlar(f"volume detach {self.volume}")
        run(f"[ ! -e {device} ] && [ ! -L {self.link} ]")
        eventually(lambda: self.assertEqual(pid("devices"), 0))
        self.assertEqual(run(f"mount {self.attach()} /mnt; md5sum </mnt/file"), digest)

    def test_discards_and_zeroes_reach_only_their_range(self):
        self.attach()
        for option in ("", "--zeroout"):
            for block in range(3):
                self.write("data", 4096 * block)
            run(f"blkdiscard {option} --offset=4096 --length=4096 {self.link}")
            self.assertEqual([self.read(offset=4096 * block) for block in range(3)], ["data", "\0" * 4096, "data"])

    def test_a_snapshot_is_read_only(self):
        self.attach()
        self.write("old")
        ashlar(f"snapshot create {self.volume}@first")
        self.write("new")
        snapshot = ashlar(f"volume attach {self.volume}@first --device")["link"]
        self.assertEqual((self.read(), self.read(snapshot)), ("new", "old"))
        self.assertEqual(run(f"blockdev --getro {snapshot}"), "1\n")

    def test_it_has_the_sector_size_of_its_volume(self):
        self.volume, self.link = f"{self.volume}-4k", f"{self.link}-4k"
        ashlar(f"volume create {self.volume} --size=16MiB --sector-size=4096")
        self.assertEqual(run(f"blockdev --getss {self.attach()}"), "4096\n")

    def test_partitions_appear_on_request_and_count_as_use(self):
        device = self.attach()
        entry = bytes((0, 0, 0, 0, 0x83, 0, 0, 0)) + (2048).to_bytes(4, "little") + (8192).to_bytes(4, "little")
        run(f"dd of={device} conv=fsync status=none", bytes(446) + entry + bytes(48) + b"\x55\xaa")
        run(f"partx --update {device}; udevadm settle")
        refusal = self.refusal(f"exec 7<{device}p1; ashlar volume detach {self.volume} 7<&-; true")
        self.assertIn("is open in process", refusal)

    def test_a_device_in_use_is_removed_only_by_force(self):
        self.attach()
        self.mount()
        for command in ("volume detach", "device remove"):
            self.assertIn("is mounted", self.refusal(f"ashlar {command} {self.volume}"))
        run("echo text >/mnt/file; sync /mnt/file")
        self.expects_errors = True
        ashlar(f"device remove --force {self.volume}")
        self.refusal("echo more >/mnt/other; sync /mnt/other")
        self.assertEqual(run(f"umount /mnt; mount {self.attach()} /mnt; cat /mnt/file"), "text\n")

    def test_it_follows_a_resize_or_says_why_not(self):
        self.attach()
        self.mount()
        ashlar(f"volume extend {self.volume} --size={512 * MIB}")
        if ashlar("device check")["can_resize"]:
            eventually(lambda: self.assertEqual(int(run(f"blockdev --getsize64 {self.link}")), 512 * MIB))
        else:
            eventually(lambda: self.assertIn("cannot grow before Linux 6.16", self.refusal("ashlar device list")))
            run(f"umount /mnt; ashlar device remove {self.volume}")
            run(f"mount {self.attach()} /mnt")
        run(f"resize2fs {self.link}; fallocate --length=350M /mnt/file; ashlar device list")

    def test_refusals_attach_nothing(self):
        attach = f"ashlar volume attach {self.volume} --device"
        as_user = "setpriv --reuid=ashlar --regid=ashlar --clear-groups env ASHLAR_CLUSTER=/etc/ashlar"
        self.assertIn("only root", self.refusal(f"{as_user} {attach}"))
        self.assertIn("no gateway", self.refusal(f"{attach} --gateway elsewhere"))
        self.assertEqual(ashlar(f"volume show {self.volume}")["attachments"], [])

    def test_it_does_not_join_the_attachment_of_an_nbd_client(self):
        uri = ashlar(f"volume attach {self.volume} --allow uid:0")["unix_uri"]
        run(f"systemd-run --quiet --collect --unit=client qemu-io -f raw -c 'sleep 600000' '{uri}'")
        self.addCleanup(run, "systemctl stop client")
        eventually(lambda: self.assertEqual(ashlar(f"gateway disconnect --dry-run {self.volume}")["connections"], 1))
        self.assertIn("is attached to host", self.refusal(f"ashlar volume attach {self.volume} --device"))
