"""Starts a cluster with two gateways, and runs the tests. The namespaces of tests/vhost-migration/run end it."""

import shutil
import sys
from pathlib import Path

from cloud.suite import run_tests

from .cluster import CLUSTER, allow_migration, ashlar
from .qemu import LOGS


def main(pattern: str) -> bool:
    ashlar("up", "--osd-size=1GiB", "--gateways=2")
    # The guest so moves between a gateway that needs its notifications and one that suppresses them.
    config = CLUSTER / "gateway.2/config.toml"
    config.write_text("poll_microseconds = 20000\nthreads_per_volume = 2\n" + config.read_text())
    allow_migration(True)
    try:
        return run_tests(Path(__file__).parent, pattern)
    finally:
        shutil.copytree(CLUSTER / "logs", LOGS / "ashlar")


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]))
