"""The two binaries under test, and how to run one in isolation from the user's own clusters."""

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

import clock

# Only a hang should reach this timeout, also with a debug build on a busy machine.
TIMEOUT_SECONDS = 180


def released() -> Path:
    return _from_environment("ASHLAR_RELEASED")


def release() -> str:
    """Returns the version of the released binary."""
    version = os.environ.get("ASHLAR_RELEASE")
    if not version:
        raise RuntimeError("ASHLAR_RELEASE is not set; set it to the version of $ASHLAR_RELEASED, such as 0.2.0")
    return version


def release_has(version: str) -> bool:
    """Returns whether the release that stores the data is `version` or a later one."""
    return [int(part) for part in release().split(".")] >= [int(part) for part in version.split(".")]


def current() -> Path:
    return _from_environment("ASHLAR_PROGRAM")


def _from_environment(variable: str) -> Path:
    value = os.environ.get(variable)
    if not value:
        raise RuntimeError(f"{variable} is not set; set it to the path of an ashlar binary")
    if not (os.path.isfile(value) and os.access(value, os.X_OK)):
        raise RuntimeError(f"{variable} is {value}, which is not an executable file")
    return Path(value).resolve()


def environment(home: Path, variables: Mapping[str, str] | None = None) -> dict[str, str]:
    """Inherits no variable that could point the binary at another cluster or cloud."""
    # ./check recognises the daemons of a step by the second variable when it has to stop them.
    inherited = {name: os.environ[name] for name in ("PATH", "ASHLAR_CHECK_STEP") if name in os.environ}
    return {**inherited, **clock.variables(), "HOME": str(home), **(variables or {})}


def run(
    binary: Path, arguments: Sequence[str], home: Path, variables: Mapping[str, str] | None = None, stdin: str = ""
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [str(binary), *arguments],
        env=environment(home, variables),
        cwd=home,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
