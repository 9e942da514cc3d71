"""The two binaries under test, and how to run one in isolation from the user's own clusters."""

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

# Only a hang should reach this timeout, also with a debug build on a busy machine.
TIMEOUT_SECONDS = 180


def released() -> Path:
    return _from_environment("ASHLAR_RELEASED")


def current() -> Path:
    return _from_environment("ASHLAR_PROGRAM")


def _from_environment(variable: str) -> Path:
    value = os.environ.get(variable)
    if not value:
        raise RuntimeError(f"{variable} is not set; set it to the path of an ashlar binary")
    if not (os.path.isfile(value) and os.access(value, os.X_OK)):
        raise RuntimeError(f"{variable} is {value}, which is not an executable file")
    return Path(value).resolve()


def run(
    binary: Path, arguments: Sequence[str], home: Path, variables: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """Runs the binary in `home`. It inherits no variable that could point it at another cluster or cloud."""
    # ./check recognises the daemons of a step by the second variable when it has to stop them.
    inherited = {name: os.environ[name] for name in ("PATH", "ASHLAR_CHECK_STEP") if name in os.environ}
    return subprocess.run(
        [str(binary), *arguments],
        env={**inherited, "HOME": str(home), **(variables or {})},
        cwd=home,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
