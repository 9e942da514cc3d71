"""A volume as a disk of one host."""

from machine.guest import HOST_ADDRESS

from .case import VOLUME_BYTES, VolumeTest
from .cluster import ashlar, gateways
from .host import COMPARE_FAILURE, SUCCESS, WRITE_PROTECTED, nvme, run, status, write_script


class Disk(VolumeTest):
    def test_the_printed_commands_give_a_disk_that_keeps_a_file_system(self) -> None:
        self.attach()
        self.connect()
        self.assert_no_kernel_warning()
        geometry = run(f"blockdev --getsize64 --getss --getpbsz --getmaxsect {self.device}")
        self.assertEqual(geometry.split(), [str(VOLUME_BYTES), "512", "4096", "2048"])
        run(f"mkfs.ext4 -q {self.device}; mount {self.device} /mnt; cp /bin/bash /mnt; fstrim /mnt; umount /mnt")
        self.disconnect()
        self.connect()
        run(f"e2fsck -fn {self.device}; debugfs -R 'cat bash' {self.device} | cmp - /bin/bash")

    def test_discovery_at_one_gateway_finds_both_paths(self) -> None:
        self.attach("--open")
        portal = f"--transport tcp --traddr {HOST_ADDRESS} --trsvcid {gateways(self.volume)[1].port}"
        found = [(it["subnqn"], f"{it['traddr']}:{it['trsvcid']}") for it in nvme(f"discover {portal}")["records"]]
        self.assertCountEqual(found, [(self.attached["nqn"], portal) for portal in self.attached["portals"]])
        run(f"nvme connect-all {portal}")
        self.wait_for_files(self.device)
        self.assertEqual(run("cat /sys/class/nvme/*/state").split(), ["live", "live"])
        self.assert_stores_data()

    def test_reads_writes_and_polled_requests_use_their_own_queues(self) -> None:
        self.attach("--open")
        (controller,) = self.connect("--nr-write-queues=1 --nr-poll-queues=1", paths=1)
        self.assertEqual(controller.attribute("queue_count"), "4")
        run(f"""fio --filename={self.device} --direct=1 --ioengine=io_uring --rw=randwrite --verify=crc32c \
            --name=deep --size=8M --bsrange=512-64k --iodepth=128 --name=polled --offset=8M --size=256k --hipri""")
        self.assert_no_kernel_warning()

    def test_each_digest_works_alone_and_with_the_other(self) -> None:
        self.attach("--open")
        for options in ("--hdr-digest", "--data-digest", "--hdr-digest --data-digest"):
            self.connect(options, paths=1)
            self.assert_stores_data()
            self.disconnect()

    def test_deallocate_and_write_zeroes_clear_exactly_their_ranges(self) -> None:
        self.attach("--open")
        self.connect(paths=1)
        contents = run(f"""
            printf %32768s | dd of={self.device} bs=32K iflag=fullblock oflag=direct
            {{
                nvme dsm {self.device} --ad --slbs=1,8,21 --blocks=2,8,13
                nvme write-zeroes {self.device} --start-block=36 --block-count=0
                nvme write-zeroes {self.device} --start-block=39 --block-count=9 --deac
                blkdiscard --offset=28K --length=4K {self.device}
            }} >&2
            dd if={self.device} bs=32K count=1 iflag=direct""")
        cleared = {1, 2, *range(8, 16), *range(21, 34), 36, *range(39, 49), *range(56, 64)}
        sectors = [set(contents[512 * sector :][:512]) for sector in range(64)]
        self.assertEqual(sectors, [{"\0" if sector in cleared else " "} for sector in range(64)])

    def test_compare_tells_equal_from_different_data(self) -> None:
        self.attach("--open")
        self.connect(paths=1)
        run(write_script(self.device, "stored"))
        compare = f"nvme compare {self.device} --block-count=7 --data-size=4096 --data=/run/data"
        self.assertEqual(status(f"printf %-4096s stored >/run/data; {compare}"), SUCCESS)
        self.assertEqual(status(f"printf %-4095s. stored >/run/data; {compare}"), COMPARE_FAILURE)

    def test_a_volume_can_have_4096_byte_sectors(self) -> None:
        ashlar("volume", "set", self.volume, "--sector-size=4096")
        self.attach("--open")
        self.connect()
        self.assertEqual(run(f"blockdev --getsize64 --getss {self.device}").split(), [str(VOLUME_BYTES), "4096"])
        self.assert_stores_data()

    def test_a_read_only_attachment_refuses_writes_on_both_paths(self) -> None:
        self.attach("--read-only")
        for controller in self.connect():
            self.assertEqual(controller.write("refused"), WRITE_PROTECTED)
        self.assertEqual(run(f"blockdev --getro {self.device}"), "1\n")
        run(f"cmp --bytes=4096 {self.device} /dev/zero")

    def test_both_paths_learn_of_each_new_size_without_a_rescan(self) -> None:
        self.attach("--open")
        self.connect()
        for size in (2 * VOLUME_BYTES, 3 * VOLUME_BYTES):
            ashlar("volume", "extend", self.volume, f"--size={size}")
            self.eventually(lambda: run("cat /sys/block/nvme*/size").split(), [str(size // 512)] * 3)
            run(f"{write_script(self.device, 'last')} seek={size // 4096 - 1}")
            self.assertEqual(run(f"dd if={self.device} bs=4096 skip={size // 4096 - 1} iflag=direct").strip(), "last")
