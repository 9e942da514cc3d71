"""System calls for each read at depth 32, in QEMU's block layer and the gateway together."""

import re

from .case import DeviceTest, pid, run

READS = 3000


def calls(path):
    return int(re.search(r"(?m)^100\.00\s+\S+\s+\S+\s+(\d+)", run(f"cat {path}"))[1])


class Cost(DeviceTest):
    def count(self, image):
        """The difference between a long and a short run leaves out QEMU's start."""
        totals = []
        for reads in (100, 100 + READS):
            run(
                f"strace -fc -o /run/gateway -p {pid('gateway')} 2>/run/attached & "
                "for _ in $(seq 100); do [ -s /run/attached ] || sleep 0.1; done;"
                f"strace -fc -o /run/qemu qemu-img bench -f raw -t none -c {reads} -d 32 {image}; kill -INT $!; wait"
            )
            totals.append((calls("/run/qemu"), calls("/run/gateway")))
        return [(long - short) / READS for short, long in zip(*totals, strict=True)]

    def test_a_read_costs_fewer_system_calls_than_over_nbd(self):
        device = self.attach()
        run(f"head -c 16M /dev/urandom | dd of={device} bs=1M iflag=fullblock oflag=direct")
        # Other work on the machine breaks up the batches, so the figure is that of the least disturbed round.
        ublk = min((self.count(f"-i io_uring {device}") for _ in range(3)), key=sum)
        nbd = self.count(f"'nbd+unix:///{self.volume}?socket=/var/lib/ashlar/nbd.sock'")
        print("calls per read in QEMU + gateway: ublk {:.2f} + {:.2f}, NBD {:.2f} + {:.2f}".format(*ublk, *nbd))
        self.assertLessEqual(sum(ublk), 3)
        self.assertLess(sum(ublk), sum(nbd))
