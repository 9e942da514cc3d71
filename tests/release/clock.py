"""The wall clock of the binaries under test. The captured clusters of tests/stored live in the past."""

import subprocess
import time

_offset_seconds = 0
_variables: dict[str, str] = {}


def now() -> float:
    return time.time() + _offset_seconds


def set_to(moment: float) -> None:
    """Takes effect for the binaries that are started afterwards. The clock runs on from `moment`."""
    global _offset_seconds
    _offset_seconds = round(moment - time.time())
    # The `faketime` wrapper itself would wait for the daemons to end.
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
    _variables.update(LD_PRELOAD=library, FAKETIME=f"{_offset_seconds:+}", FAKETIME_DONT_FAKE_MONOTONIC="1")


def variables() -> dict[str, str]:
    """Returns the environment variables that give a process this clock, and none while it is the machine's."""
    return dict(_variables)
