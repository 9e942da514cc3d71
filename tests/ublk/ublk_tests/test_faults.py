"""Crashes, restarts, takeovers and memory pressure."""

from .case import DeviceTest, ashlar, eventually, pid, run

# Dropping the file's cache makes fsx read from the device.
FSX = """
cd /run/load
printf 'flen = 1048576\\n[weights]\\nfsync = 5\\npunch_hole = 1\\n' >fsx.toml
touch /mnt/file
until [ -e stop ]; do dd if=/mnt/file iflag=nocache count=0 status=none; sleep 0.2; done &
until [ -e stop ]; do fsx -f fsx.toml -P . -N 60 -S "$(stat -c %s rounds)" /mnt/file; printf . >>rounds; done
wait
"""
# A block holds its offset and the round's number, so that the previous round's data cannot hide a lost write.
FIO = """
cd /run/load
until [ -e stop ]; do
    printf . >>rounds
    fio --name=full --filename={device} --direct=1 --ioengine=libaio --iodepth=200 --rw=randwrite --size=4M \\
        --verify=pattern --verify_pattern="%o$(stat -c %s rounds)"
done
"""
QUEUE_DEPTH = 128
PF_MEMALLOC_NOIO, PF_LOCAL_THROTTLE = 0x80000, 0x100000


def kill(unit):
    run(f"kill -KILL {pid(unit)}")


class Faults(DeviceTest):
    def writer(self):
        return self.load(f"python3 /opt/verifying_writer.py {self.attach()} /run/load")

    def test_fsx_through_ten_gateway_kills(self):
        self.attach()
        self.mount()
        with self.load(FSX) as goes_on:
            for _ in range(10):
                kill("gateway")
                goes_on()
        run(f"umount /mnt; e2fsck -fn {self.link}")

    def test_writes_continue_through_restarts_of_every_process(self):
        with self.writer() as goes_on:
            for command in (
                "cp /usr/bin/ashlar /usr/bin/new; mv /usr/bin/new /usr/bin/ashlar; systemctl reload ashlar-gateway",
                "systemctl restart ashlar-gateway",
                "systemctl restart ashlar-devices",
                "systemctl kill --signal=KILL ashlar-devices ashlar-gateway",
                "systemctl kill --signal=KILL ashlar-mds 'ashlar-osd@*' ashlar-gateway",
            ):
                run(command)
                goes_on()

    def test_a_crash_with_a_full_queue_loses_no_write(self):
        writes_in_flight = f"awk '{{ print $2 }}' /sys/block/{self.attach().removeprefix('/dev/')}/inflight"
        osd = pid("osd@1")

        def stop_osd_with_a_full_queue():
            # The queue cannot fill while fio drains it at the end of a round, so each attempt lets the OSD run first.
            run(f"kill -CONT {osd}; sleep 0.2; kill -STOP {osd}; sleep 1")
            self.assertGreaterEqual(int(run(writes_in_flight)), QUEUE_DEPTH)

        with self.load(FIO.format(device=self.link)) as goes_on:
            try:
                eventually(stop_osd_with_a_full_queue)
                kill("gateway")
            finally:
                run(f"kill -CONT {osd}")
            goes_on()

    def test_a_stopped_gateway_is_reported_and_requests_wait(self):
        with self.writer() as goes_on:
            run("systemctl stop ashlar-gateway")
            eventually(lambda: self.assertIn("does not serve", self.refusal("ashlar device list")))
            run("systemctl stop ashlar-devices; systemctl start ashlar-gateway")
            self.assertIn("run `systemctl start ashlar-devices`", self.refusal("ashlar device list"))
            run("systemctl start ashlar-devices")
            goes_on()
            ashlar("device list")

    def test_writes_continue_through_a_migration(self):
        ashlar(f"pool create {self.volume} --replicas 1")
        with self.writer() as goes_on:
            ashlar(f"volume migrate {self.volume} --pool {self.volume}")
            goes_on()
            kill("gateway")
            goes_on()
        self.assertEqual(ashlar(f"volume show {self.volume}")["pool"], self.volume)

    def test_a_write_that_waited_never_reaches_a_later_attachment(self):
        self.expects_errors = True
        device = self.attach()
        self.write("first")
        run("systemctl stop ashlar-gateway ashlar-devices")
        late = f"printf %-4096s late | dd of={device} bs=4096 iflag=fullblock oflag=direct conv=nocreat"
        run(f"rm -f /run/late; systemd-run --quiet sh -c '{late}; echo $? >/run/late'")
        eventually(lambda: self.assertIn("of=/dev/ublk", run("ps -C dd -o args=")))
        # Like another host, this command cannot see the device.
        run(f"unshare --mount sh -c 'mount -t tmpfs none /run/ashlar-devices && ashlar volume detach {self.volume}'")
        run(f"systemctl start ashlar-gateway; ashlar volume attach {self.volume} --allow uid:0")
        run("systemctl start ashlar-devices")
        eventually(lambda: self.assertEqual(run("cat /run/late"), "1\n"))
        self.assertEqual(self.read(self.attach()), "first")

    def test_a_takeover_fails_the_old_device(self):
        self.expects_errors = True
        device = self.attach()
        self.write("first")
        take_over = f"ashlar volume attach {self.volume} --device --force"
        refusal = self.refusal(f"exec 7>{device}; {take_over} 7>&-; printf %-4096s late | dd conv=fsync >&7")
        self.assertIn("dd: ", refusal)
        self.assertEqual(self.read(), "first")

    def test_writeback_finishes_when_memory_is_short(self):
        self.attach()
        run("systemctl reload ashlar-gateway")
        for unit in ("gateway", "osd@1", "mds", "devices"):
            for thread in run(f"cat /proc/{pid(unit)}/task/*/stat").splitlines():
                flags = int(thread.rpartition(")")[2].split()[6])
                self.assertEqual(~flags & (PF_MEMALLOC_NOIO | PF_LOCAL_THROTTLE), 0, thread)
        self.assertRegex(run(f"grep CapPrm /proc/{pid('gateway')}/status"), r"\s0+\n")
        self.mount()
        # The file is twice as large as the memory that is left.
        available = "$(awk '/MemAvailable/ { print $2 - 100000 }' /proc/meminfo)"
        self.addCleanup(run, "rm -f /dev/shm/ballast")
        run(f"mount -o remount,size=100% /dev/shm; fallocate --length={available}K /dev/shm/ballast")
        with self.load(
            "cd /run/load; for part in $(seq 50); do yes $part | head -c 4M >/mnt/$part; printf . >>rounds; done;"
            "sync; until [ -e stop ]; do printf . >>rounds; sleep 1; done"
        ) as goes_on:
            eventually(lambda: run("[ -e /mnt/20 ]"))
            kill("gateway")
            goes_on()
        run("umount /mnt; rm /dev/shm/ballast")
        run(f"mount {self.link} /mnt; for part in $(seq 50); do cmp /mnt/$part <(yes $part | head -c 4M); done")
