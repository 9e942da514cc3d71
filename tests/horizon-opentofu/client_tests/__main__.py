"""Runs the tests. The PID namespace of tests/horizon-opentofu/run ends the services afterwards."""

import sys
from pathlib import Path

from cloud.suite import run_tests

from . import stack

if __name__ == "__main__":
    stack.start()
    sys.exit(0 if run_tests(Path(__file__).parent, *sys.argv[1:]) else 1)
