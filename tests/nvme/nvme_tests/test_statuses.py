"""Sends the same commands to Ashlar and to the kernel's own target, and compares their statuses."""

from .case import VOLUME_BYTES, VolumeTest
from .host import (
    INTERNAL_ERROR,
    INVALID_FIELD,
    INVALID_NAMESPACE,
    INVALID_OPCODE,
    LBA_OUT_OF_RANGE,
    SUCCESS,
    nvme,
    run,
    status,
)

KERNEL_NQN = "nqn.2026-12.example:kernel"
SECTORS = VOLUME_BYTES // 512
# The kernel's target sets this bit because it logs each error. Ashlar keeps no error log.
MORE = 0x2000


def command(queue: str, opcode: int, length: int, nsid: int, dwords: dict[str, int]) -> str:
    data = f"--data-len={length} --{'write --input-file=/dev/zero' if opcode & 1 else 'read --raw-binary'}"
    fields = " ".join(f"--{name}={value}" for name, value in dwords.items())
    return f"nvme {queue}-passthru --opcode={opcode} --namespace-id={nsid} {data if length else ''} {fields}"


def admin(opcode: int, length: int = 0, nsid: int = 0, **dwords: int) -> str:
    return command("admin", opcode, length, nsid, dwords)


def io(opcode: int, length: int = 0, **dwords: int) -> str:
    return command("io", opcode, length, 1, dwords)


def identify(structure: int, nsid: int = 0) -> str:
    return admin(0x06, 4096, nsid, cdw10=structure)


def log(page: int, length: int, nsid: int = 0xFFFFFFFF) -> str:
    return admin(0x02, length, nsid, cdw10=(length // 4 - 1) << 16 | page)


SAME = {
    "identify the controller": identify(1),
    "identify the namespace": identify(0, 1),
    "identify all namespaces": identify(0, 0xFFFFFFFF),
    "list the namespaces": identify(2),
    "list the namespaces after the highest id": identify(2, 0xFFFFFFFE),
    "namespace descriptors": identify(3, 1),
    "descriptors of a missing namespace": identify(3, 2),
    "identify the command set": identify(6),
    "identify an unknown structure": identify(0x7F),
    "identify with a short buffer": admin(0x06, 512, cdw10=1),
    "error log": log(0x01, 8192),
    "health log": log(0x02, 512),
    "health log of a missing namespace": log(0x02, 512, 2),
    "firmware log": log(0x03, 512),
    "changed namespaces": log(0x04, 4096),
    "command effects": log(0x05, 4096),
    "ANA log": log(0x0C, 4096),
    "discovery log at an I/O controller": log(0x70, 1024),
    "unknown log": log(0x6F, 512),
    "log with a wrong length": admin(0x02, 512, cdw10=0x02),
    "get the number of queues": admin(0x0A, cdw10=0x07),
    "get the event configuration": admin(0x0A, cdw10=0x0B),
    "get the keep-alive timer": admin(0x0A, cdw10=0x0F),
    "get the host id": admin(0x0A, 16, cdw10=0x81, cdw11=1),
    "get a 64-bit host id": admin(0x0A, 16, cdw10=0x81),
    "get an unknown feature": admin(0x0A, cdw10=0x70),
    "set the host id": admin(0x09, cdw10=0x81),
    "set an unknown feature": admin(0x09, cdw10=0x70),
    "abort": admin(0x08),
    "keep alive": admin(0x18),
    "delete a queue": admin(0x00, cdw10=1),
    "unknown admin command": admin(0xC0),
    "flush": io(0x00),
    "read the last sector": io(0x02, 512, cdw10=SECTORS - 1),
    "write the last sector": io(0x01, 512, cdw10=SECTORS - 1),
    "write with FUA": io(0x01, 512, cdw12=1 << 30),
    "read with a short buffer": io(0x02, 512, cdw12=1),
    "write with a long buffer": io(0x01, 1024),
    "write zeroes": io(0x08, cdw12=7),
    "deallocate an empty range": io(0x09, 16, cdw11=4),
    "dataset hints": io(0x09, 16, cdw11=1),
    "deallocate with a short list": io(0x09, 16, cdw10=1, cdw11=4),
    "write uncorrectable": io(0x04),
    "unknown I/O command": io(0x80),
    "unknown I/O command with data": io(0x81, 512),
}

# The command, Ashlar's status, and the kernel's.
DIFFERENT = {
    # The kernel's target leaves the range check to its block layer.
    "read beyond the end": (io(0x02, 1024, cdw10=SECTORS - 1, cdw12=1), LBA_OUT_OF_RANGE, INTERNAL_ERROR),
    "write beyond the end": (io(0x01, 512, cdw10=SECTORS), LBA_OUT_OF_RANGE, INTERNAL_ERROR),
    "write zeroes beyond the end": (io(0x08, cdw10=SECTORS), LBA_OUT_OF_RANGE, INTERNAL_ERROR),
    # Ashlar announces one namespace, so all other ids are invalid instead of inactive.
    "identify namespace 0": (identify(0, 0), INVALID_NAMESPACE, SUCCESS),
    "identify a missing namespace": (identify(0, 2), INVALID_NAMESPACE, SUCCESS),
    # Ashlar has no volatile cache.
    "get the write cache": (admin(0x0A, cdw10=0x06), INVALID_FIELD, SUCCESS),
    # The kernel's target lacks these.
    "get the arbitration": (admin(0x0A, cdw10=0x01), SUCCESS, INVALID_FIELD),
    "compare": (io(0x05, 512), SUCCESS, INVALID_OPCODE),
    "reservation report": (io(0x0E, 64, cdw10=15, cdw11=1), SUCCESS, INVALID_OPCODE),
}


class Statuses(VolumeTest):
    def test_statuses_equal_those_of_the_kernels_target_except_where_listed(self) -> None:
        self.attach("--open")
        (own,) = self.connect(paths=1)
        run(f"/opt/tests/kernel-target {KERNEL_NQN} {VOLUME_BYTES}")
        kernel = nvme(f"connect --transport tcp --traddr 127.0.0.1 --trsvcid 4420 --nqn {KERNEL_NQN}")["device"]
        self.wait_for_files(f"/sys/class/nvme/{kernel}/nvme*/size")

        def statuses(script: str) -> list[str]:
            return [hex(status(f"{script} /dev/{name}") & ~MORE) for name in (own.name, kernel)]

        for name, script in SAME.items():
            with self.subTest(name):
                self.assertEqual(*statuses(script))
        for name, (script, *expected) in DIFFERENT.items():
            with self.subTest(name):
                self.assertEqual(statuses(script), [hex(it) for it in expected])
