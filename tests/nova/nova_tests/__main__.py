"""Runs the tests. The PID namespace of tests/nova/run ends the services and the machines afterwards."""

import sys
from pathlib import Path

from cloud.suite import run_tests

from . import stack


def main(pattern: str = "") -> bool:
    try:
        stack.start()
        return run_tests(Path(__file__).parent, pattern)
    finally:
        stack.save_journals()


if __name__ == "__main__":
    sys.exit(0 if main(*sys.argv[1:]) else 1)
