"""The base of all tests: a volume of their own, and a host without connections."""

import re
import secrets
import time
import unittest
from collections.abc import Callable

from machine.agent import CommandFailed
from polling import retry

from .cluster import ashlar
from .host import Controller, run

VOLUME_BYTES = 16 << 20
WAIT_SECONDS = 120


class VolumeTest(unittest.TestCase):
    def setUp(self) -> None:
        self.volume = f"disk-{secrets.token_hex(4)}"
        ashlar("volume", "create", self.volume, f"--size={VOLUME_BYTES}")
        run(f"dmesg --clear; echo {self.id()} >/dev/kmsg")

    def tearDown(self) -> None:
        self.disconnect()
        for subsystem in ashlar("nvme", "subsystems"):
            ashlar("volume", "detach", subsystem["volume"])

    def attach(self, *options: str) -> None:
        self.attached = ashlar("volume", "attach", self.volume, "--nvme", *options)
        self.commands: list[str] = self.attached["commands"]
        self.device: str = self.attached["device"]

    def connect(self, options: str = "", paths: int = 2) -> list[Controller]:
        """Runs the printed commands, of which the first leads to the volume's owner."""
        output = run("\n".join(f"{command} {options}" for command in self.commands[:paths]))
        controllers = [Controller(name) for name in re.findall(r"nvme\d+", output)]
        self.assertEqual(len(controllers), paths, output)
        self.wait_for_files(self.device, *(f"/sys/class/nvme/{it.name}/nvme*/ana_state" for it in controllers))
        return controllers

    def disconnect(self) -> None:
        run("nvme disconnect-all; udevadm settle")

    def wait_for_files(self, *patterns: str) -> None:
        self.eventually(lambda: run(f"ls {' '.join(patterns)} >/dev/null; udevadm settle"), "")

    def eventually(self, observe: Callable[[], object], expected: object) -> None:
        errors = (AssertionError, CommandFailed)
        retry(lambda: self.assertEqual(observe(), expected), WAIT_SECONDS, lambda: time.sleep(0.5), errors)

    def assert_refused(self, command: str, kernel_message: str) -> None:
        self.assertRegex(run(f"dmesg --clear; if {command}; then exit 1; fi; dmesg"), kernel_message)

    def assert_stores_data(self) -> None:
        """Uses writes that fit into a capsule and ones that do not. A reconnection would hide a transport error."""
        run(f"""
            dmesg --clear
            for size in 4K 2M; do
                head --bytes=$size /dev/urandom >/run/data
                dd if=/run/data of={self.device} bs=$size oflag=direct conv=nocreat,fsync status=none
                dd if={self.device} bs=$size count=1 iflag=direct status=none | cmp - /run/data
            done""")
        self.assert_no_kernel_warning()

    def assert_no_kernel_warning(self) -> None:
        self.assertNotRegex(run("dmesg --level=err,warn"), r"nvme\d")
