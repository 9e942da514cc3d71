"""Reads and writes an iSCSI target with QEMU's initiator (Debian: qemu-utils and qemu-block-extra)."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from binaries import TIMEOUT_SECONDS
from checks import require
from nbd_client import MIB


@dataclass(frozen=True)
class IscsiLogin:
    """Gives access to the first MiB of a target."""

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
            f"driver=raw,size={MIB},file.driver=iscsi,file.transport=tcp,file.portal=127.0.0.1:{self.port},"
            f"file.target={self.target},file.lun=0,file.initiator-name={self.initiator},"
            f"file.user={self.user},file.password-secret=chap"
        )

    def _convert(self, *arguments: str) -> None:
        command = ["qemu-img", "convert", *self._secret_object(), *arguments]
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        require(result.returncode == 0, f"qemu-img failed on the iSCSI target: {result.stderr}")
