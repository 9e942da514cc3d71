"""Runs the CSI controller and calls it."""

import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import binaries
from api_client import openrc
from checks import eventually, require
from cluster import Cluster
from csi_calls import call, encode


class Controller:
    def __init__(self, path: Path) -> None:
        self._path = path

    def call(self, method: str, request: Mapping[int, Any]) -> bytes:
        """Makes a call that must succeed."""
        reply = call(str(self._path), f"Controller/{method}", encode(request), binaries.TIMEOUT_SECONDS)
        require(reply is not None, f"the CSI call {method} failed")
        return reply or b""


@contextmanager
def controller(cluster: Cluster, binary: Path) -> Iterator[Controller]:
    """Serves the project of the cluster's openrc for the duration of a `with` block."""
    config, path = cluster.home / "csi.toml", cluster.home / "csi.sock"
    config.write_text(f'socket = "{path}"\ncontroller = true\n')
    command = [str(binary), "csi", "--config", str(config), "--log-file", str(cluster.directory / "logs" / "csi.log")]
    with subprocess.Popen(command, env=binaries.environment(cluster.home, openrc(cluster))) as process:
        try:
            served = Controller(path)
            eventually(lambda: served.call("ListVolumes", {}))
            yield served
        finally:
            process.kill()
