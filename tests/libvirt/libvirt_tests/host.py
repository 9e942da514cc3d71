"""Runs commands on the KVM host, and takes them from the manual."""

import subprocess
from pathlib import Path

from cloud.processes import TIMEOUT_SECONDS
from manual.pages import FENCE, ROOT

HOME = Path.home()
CLUSTER = HOME / ".ashlar"


def shell(script: str) -> str:
    return subprocess.check_output(["bash", "-euo", "pipefail", "-c", script], text=True, timeout=TIMEOUT_SECONDS)


def section(heading: str) -> str:
    return (ROOT / "docs/guide/libvirt.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]


def follow(heading: str) -> None:
    ((_, commands),) = FENCE.findall(section(heading))
    shell(commands)
