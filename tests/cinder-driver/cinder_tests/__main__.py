"""Runs one suite. The PID namespace of tests/cinder-driver/run ends the services afterwards."""

import sys
from pathlib import Path

from cloud.suite import run_tests

from . import stack, tempest_suite


def main(suite: str, pattern: str = "") -> bool:
    stack.start()
    if suite == "tempest":
        return tempest_suite.run(pattern)
    return run_tests(Path(__file__).parent, pattern)


if __name__ == "__main__":
    sys.exit(0 if main(*sys.argv[1:]) else 1)
