"""The NVMe tests of blktests that apply to a foreign target.

The others configure the kernel's own target, choose their subsystem's name, or need PCIe, metadata, a compiled helper,
or a newer or instrumented kernel. Tests 046, 047 and 049 would apply, but their version check cannot parse the "+deb13"
in the release of Debian's kernel. Test 012 fills 350 MiB with small writes, which takes too long under emulation.
"""

import os
import socket
import socketserver
import threading
import unittest
from contextlib import ExitStack
from pathlib import Path

from machine.guest import HOST_ADDRESS

from .case import VOLUME_BYTES, VolumeTest
from .cluster import ashlar, gateways
from .host import FIRST, run

FABRICS_TESTS = (3, 4, 5, 6, 8, 10, 14, 18, 19, 21, 22, 23, 25, 26, 27, 28, 29, 40, 41, 61)
RESCAN_TEST = 53


@unittest.skipUnless(os.environ["ASHLAR_TEST_BLKTESTS"], "ASHLAR_TEST_BLKTESTS does not name a checkout of blktests")
class Blktests(VolumeTest):
    def check(self, numbers: tuple[int, ...], settings: str) -> None:
        names = [f"nvme/{number:03}" for number in numbers]
        # blktests unloads the modules that it has loaded. With a foreign target it leaves a loop device behind, and
        # `modprobe --wait` of kmod 34 then never ends.
        run("modprobe --all loop nvmet-tcp")
        output = run(f"cd /opt/blktests; {settings} ./check {' '.join(names)} 2>&1 || true", timeout=1800)
        print(output, flush=True)
        # blktests itself also succeeds if it skips a test.
        passed = [line.split()[0] for line in output.splitlines() if line.endswith("[passed]")]
        self.assertEqual(passed, names)

    def start_target_control(self) -> str:
        """Serves the requests of guest/target-control, and returns the settings that make blktests use it."""
        self.attach("--open")
        gateway = gateways(self.volume)[0]
        ashlar("volume", "detach", self.volume)
        closed_port = self.enterContext(ExitStack())
        configuration = {
            "--show-blkdev-type": "device",
            "--show-features": "dhchap-sha256",
            "--show-hostid": FIRST.id,
            "--show-hostnqn": FIRST.nqn,
            "--show-subsys-uuid": self.attached["uuid"],
            "--show-subsysnqn": self.attached["nqn"],
            "--show-traddr": HOST_ADDRESS,
            "--show-trsvid": gateway.port,
            "--show-trtype": "tcp",
        }

        def handle(connection: socket.socket, *_: object) -> None:
            with connection.makefile() as lines:
                action, *arguments = lines.readline().split()
            if action == "setup":
                self.attach("--host-nqn", FIRST.nqn, *key_options(arguments))
                closed_port.close()
            elif action == "cleanup":
                # blktests expects the port to go too. A host stops reconnecting if it learns of the detach.
                closed_port.enter_context(gateway.filtered("tcp flags syn reject with tcp reset"))
                ashlar("volume", "detach", self.volume)
            else:
                connection.sendall(configuration[arguments[0]].encode())
            connection.sendall(b"\n")

        server = self.enterContext(socketserver.TCPServer((HOST_ADDRESS, 0), handle))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        return f"NVME_TARGET_CONTROL=/opt/tests/target-control TARGET_CONTROL={HOST_ADDRESS}/{server.server_address[1]}"

    def test_fabrics(self) -> None:
        self.check(FABRICS_TESTS, f"{self.start_target_control()} NVME_IMG_SIZE={VOLUME_BYTES >> 20}M")

    def test_rescan(self) -> None:
        self.attach("--open")
        self.connect()
        self.check((RESCAN_TEST,), f"TEST_DEVS=$(realpath {self.device}) TIMEOUT=5")


def key_options(arguments: list[str]) -> list[str]:
    if "--hostkey" not in arguments:
        return []
    path = Path.home() / "blktests-key"
    path.touch(0o600)
    path.write_text(arguments[arguments.index("--hostkey") + 1])
    return ["--dhchap", f"--nvme-key-file={path}"]
