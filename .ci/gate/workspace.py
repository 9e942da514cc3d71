"""The copy of the checkout in which everything is built.

Cargo decides what to rebuild by the times of files, and its incremental cache is tied to their directory. Two
checkouts therefore cannot share a target directory safely, and a fresh clone would rebuild everything. So every
checkout is first copied to one place, where a file is replaced only if its contents differ.
"""

import fcntl
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import IO

NOT_COPIED = (
    "/target",
    "/tests/fuzz/target",
    "/tests/fuzz/corpus",
    "/tests/fuzz/artifacts",
    "__pycache__",
    ".*_cache",
    "node_modules",
)


@dataclass(frozen=True)
class Workspace:
    checkout: Path
    cache: Path

    @staticmethod
    def of_this_checkout() -> "Workspace":
        caches = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
        return Workspace(Path(__file__).resolve().parents[2], caches / "ashlar")

    @property
    def tree(self) -> Path:
        return self.cache / "tree"

    @property
    def programs(self) -> Path:
        return self.cache / "target" / "ci"

    @property
    def logs(self) -> Path:
        return self.cache / "logs"

    def environment(self) -> dict[str, str]:
        path = os.pathsep.join((str(self.programs), str(self.cache / "tools" / "bin"), os.environ["PATH"]))
        cargo = {"CARGO_TARGET_DIR": str(self.programs.parent), "RUSTC_WRAPPER": str(self.tree / ".ci" / "rustc")}
        return {**os.environ, "PATH": path, **cargo}

    def lock(self) -> IO[str]:
        """Waits for other runs. The lock lasts until the returned file is closed."""
        self.logs.mkdir(parents=True, exist_ok=True)
        file = (self.cache / "lock").open("w")
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print(f"check: waiting for another run that uses {self.cache}", flush=True)
            fcntl.flock(file, fcntl.LOCK_EX)
        return file

    def copy_in(self) -> None:
        options = ["--recursive", "--links", "--perms", "--checksum", "--delete"]
        # The rules are perishable, so that an excluded file does not keep a directory that the checkout no longer has.
        excludes = [f"--filter=-p {pattern}" for pattern in NOT_COPIED]
        subprocess.run(["rsync", *options, *excludes, f"{self.checkout}/", str(self.tree)], check=True)

    def copy_out(self, path: str) -> None:
        destination = self.checkout / path
        destination.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(self.tree / path, destination)
