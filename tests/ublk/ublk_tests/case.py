"""The base of all tests: a volume of their own, and a kernel that must not complain."""

import json
import secrets
import time
import unittest
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from machine.agent import Agent, CommandFailed
from polling import retry

run = Agent(Path.home() / "host.agent").run

MIB = 1 << 20
WAIT_SECONDS = 180


def ashlar(arguments: str) -> Any:
    return json.loads(run(f"ashlar --json {arguments}"))


def pid(unit: str) -> int:
    return int(run(f"systemctl show --property=MainPID --value ashlar-{unit}"))


def eventually(check: Callable[[], None]) -> None:
    retry(check, WAIT_SECONDS, lambda: time.sleep(0.3), (AssertionError, CommandFailed))


class DeviceTest(unittest.TestCase):
    def setUp(self) -> None:
        self.volume = f"disk-{secrets.token_hex(4)}"
        self.link = f"/dev/ashlar/{self.volume}"
        self.expects_errors = False
        ashlar(f"volume create {self.volume} --size={256 * MIB}")
        run(f"dmesg --clear; echo {self.id()} >/dev/kmsg")

    def tearDown(self) -> None:
        messages = run("dmesg")
        run("systemctl start ashlar-gateway; ! mountpoint --quiet /mnt || umount /mnt")
        for attachment in ashlar(f"volume show {self.volume}")["attachments"]:
            ashlar("volume detach " + "@".join(filter(None, (self.volume, attachment.get("snapshot")))))
        self.assertEqual(ashlar("device list"), [])
        self.assertNotRegex(messages, "WARNING|BUG|Oops|Out of memory")
        if not self.expects_errors:
            self.assertNotRegex(messages, "I/O error|EXT4-fs error")

    def attach(self, options: str = "") -> str:
        return str(ashlar(f"volume attach {self.volume} --device {options}")["device"])

    def mount(self) -> None:
        run(f"mkfs.ext4 -q -b 4096 {self.link}; mount -o discard {self.link} /mnt")

    def refusal(self, script: str) -> str:
        with self.assertRaises(CommandFailed) as failure:
            run(script)
        return str(failure.exception).partition("\n")[2]

    def write(self, text: str, offset: int = 0) -> None:
        options = f"seek={offset // 4096} bs=4096 iflag=fullblock oflag=direct conv=nocreat status=none"
        run(f"printf %-4096s {text} | dd of={self.link} {options}")

    def read(self, path: str = "", offset: int = 0) -> str:
        return run(f"dd if={path or self.link} skip={offset // 4096} bs=4096 count=1 iflag=direct status=none").strip()

    @contextmanager
    def load(self, command: str) -> Iterator[Callable[[], None]]:
        """Runs a command that adds to /run/load/rounds until /run/load/stop exists. Yields a wait for its progress."""
        run("rm -rf /run/load; mkdir /run/load; touch /run/load/rounds; cat >/run/load/script", command)
        run("systemd-run --quiet sh -c 'bash -e /run/load/script >/run/load/log 2>&1; echo $? >/run/load/status'")

        def rounds() -> int:
            size, _, log = run("cd /run/load; stat -c %s rounds; [ ! -e status ] || cat status log").partition("\n")
            if log:
                raise RuntimeError(f"the load has ended with status {log[:4000]}")
            return int(size)

        def goes_on() -> None:
            before = rounds()
            eventually(lambda: self.assertGreater(rounds(), before + 1))

        try:
            goes_on()
            yield goes_on
        finally:
            run("touch /run/load/stop")
        eventually(lambda: self.assertNotEqual(run("cat /run/load/status"), ""))
        self.assertEqual(run("cat /run/load/status"), "0\n", run("tail -n 30 /run/load/log"))
