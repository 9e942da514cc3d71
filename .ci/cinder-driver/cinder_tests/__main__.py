"""Runs one suite. The PID namespace of .ci/cinder-driver/run ends the services afterwards."""

import sys
import unittest
from pathlib import Path

from . import stack, tempest_suite


def main(suite: str, pattern: str = "") -> bool:
    stack.start()
    if suite == "tempest":
        return tempest_suite.run(pattern)
    loader = unittest.TestLoader()
    loader.testNamePatterns = [f"*{pattern}*"]
    here = Path(__file__).parent
    result = unittest.TextTestRunner(verbosity=2).run(loader.discover(str(here), top_level_dir=str(here.parent)))
    return result.wasSuccessful() and result.testsRun > 0


if __name__ == "__main__":
    sys.exit(0 if main(*sys.argv[1:]) else 1)
