"""Reads and writes an iSCSI target with QEMU's initiator (Debian: qemu-utils and qemu-block-extra)."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from binaries import TIMEOUT_SECONDS
from checks import require


@dataclass(frozen=True)
class IscsiLogin:
    port: int
    target: str
    initiator: str
    user: str
    secret: str

    def write(self, data: bytes, scratch: Path) -> None:
        scratch.write_bytes(data)
        self._convert("-n", "-f", "raw", str(scratch), "--target-image-opts", self._image_options())

    def read(self, scratch: Path) -> bytes:
        self._convert("-O", "raw", "--image-opts", self._image_options(), str(scratch))
        return scratch.read_bytes()

    @contextmanager
    def session(self) -> Iterator[None]:
        """Stays logged in for the duration of a `with` block: qemu-io waits for commands on its input."""
        command = ["qemu-io", *self._secret_object(), "--image-opts", self._image_options()]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as process:
            try:
                yield
            finally:
                process.kill()

    def _secret_object(self) -> tuple[str, str]:
        return "--object", f"secret,id=chap,data={self.secret}"

    def _image_options(self) -> str:
        return (
            f"driver=iscsi,transport=tcp,portal=127.0.0.1:{self.port},target={self.target},lun=0,"
            f"initiator-name={self.initiator},user={self.user},password-secret=chap"
        )

    def _convert(self, *arguments: str) -> None:
        command = ["qemu-img", "convert", *self._secret_object(), *arguments]
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        require(result.returncode == 0, f"qemu-img failed on the iSCSI target: {result.stderr}")
