"""The emulated host. It plays several NVMe hosts by connecting under different names."""

import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from machine.agent import Agent, CommandFailed

run = Agent(Path.home() / "host.agent").run

# Statuses as Linux reports them, with the Do Not Retry bit.
SUCCESS = 0
INVALID_OPCODE = 0x4001
INVALID_FIELD = 0x4002
INTERNAL_ERROR = 0x4006
INVALID_NAMESPACE = 0x400B
WRITE_PROTECTED = 0x4020
LBA_OUT_OF_RANGE = 0x4080
RESERVATION_CONFLICT = 0x4083
COMPARE_FAILURE = 0x4285


@dataclass(frozen=True)
class Host:
    id: str

    @property
    def nqn(self) -> str:
        return f"nqn.2014-08.org.nvmexpress:uuid:{self.id}"

    @property
    def options(self) -> str:
        return f"--hostnqn {self.nqn} --hostid {self.id}"


FIRST, SECOND = (Host(f"a5a1a500-0000-4000-8000-00000000000{number}") for number in (1, 2))


def nvme(arguments: str) -> Any:
    return json.loads(run(f"nvme {arguments} --output-format=json"))


def status(script: str) -> int:
    """Runs a script that ends with a command of nvme-cli, and returns the controller's status."""
    try:
        run(f"{script} >/dev/null")
    except CommandFailed as error:
        if reported := re.search(r"NVMe status: .*\((0x\w+)\)", str(error)):
            return int(reported[1], 16)
        raise
    return SUCCESS


@dataclass(frozen=True)
class Controller:
    name: str

    def attribute(self, path: str) -> str:
        return run(f"cat /sys/class/nvme/{self.name}/{path}").strip()

    def command(self, name: str) -> str:
        """The start of an I/O command that takes this path, whichever one Linux prefers."""
        return f"nvme {name} /dev/{self.name} --namespace-id=1"

    def write_script(self, text: str) -> str:
        """Writes the first 4 KiB of a volume with 512-byte sectors."""
        write = f"{self.command('io-passthru')} --opcode=1 --cdw12=7 --data-len=4096 --write"
        return f"printf %-4096s {text} >/run/{text}; {write} --input-file=/run/{text}"

    def write(self, text: str) -> int:
        return status(self.write_script(text))


def write_script(device: str, text: str) -> str:
    return f"printf %-4096s {text} | dd of={device} bs=4096 iflag=fullblock oflag=direct conv=nocreat status=none"


def first_block(device: str) -> str:
    return run(f"dd if={device} bs=4096 count=1 iflag=direct status=none").strip()
