"""Starts a cluster with two gateways, and runs the tests. The namespaces of tests/vhost-migration/run end it."""

import shutil
import sys
from pathlib import Path

from cloud.suite import run_tests

from .cluster import CLUSTER, ashlar
from .qemu import LOGS


def main(pattern: str) -> bool:
    ashlar("up", "--osd-size=1GiB", "--gateways=2")
    try:
        return run_tests(Path(__file__).parent, pattern)
    finally:
        shutil.copytree(CLUSTER / "logs", LOGS / "ashlar")


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]))
