"""Runs the tests or the measurement. The PID namespace of tests/telemetry/run ends the services afterwards."""

import os
import sys
import time
from pathlib import Path

from cloud import services
from cloud.suite import run_tests

from . import stack


def measure() -> None:
    image = services.upload_image(os.urandom(512 << 20), "raw")
    seconds = []
    for _ in range(2):
        started = time.monotonic()
        stack.create("volume", size=10, imageRef=image)
        seconds.append(time.monotonic() - started)
    print(f"first volume {seconds[0]:.2f} s, second {seconds[1]:.2f} s, ratio {seconds[1] / seconds[0]:.3f}")


def main(pattern: str = "") -> bool:
    stack.start()
    if pattern == "measure":
        measure()
        return True
    return run_tests(Path(__file__).parent, pattern)


if __name__ == "__main__":
    sys.exit(0 if main(*sys.argv[1:]) else 1)
