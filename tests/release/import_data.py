"""A live import that the release leaves half done."""

import subprocess
from contextlib import ExitStack
from typing import Any

from checks import eventually, require, require_preserved
from cluster import Cluster
from disks import payload, require_served, scribble
from move_data import MOVED_SIZE, RATE

VOLUME = "arriving"


class ImportData:
    """The constructor pauses the import, and writes to its volume. The source's server ends with `stack`."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self._cluster = cluster
        self._source, contents = cluster.home / "source.raw", payload(cluster, VOLUME, MOVED_SIZE)
        self._source.write_bytes(contents)
        self.reopen(stack)
        uri = f"nbd://127.0.0.1:{cluster.source_port}/{VOLUME}"
        self.report = eventually(
            lambda: cluster.json("volume", "import", "--live", uri, VOLUME, "--rate", RATE, "--no-wait")
        )
        (self._id,) = (str(job["id"]) for job in cluster.json("job", "list") if job.get("volume") == VOLUME)
        eventually(lambda: require(self._job("show")["position"], "the import has copied nothing"))
        paused = self._job("pause")
        require(paused["position"] < paused["total"], f"the import is not half done: {paused}")
        cluster.json("volume", "attach", VOLUME)
        self._contents = scribble(cluster, VOLUME, contents, "during the import")

    def reopen(self, stack: ExitStack) -> None:
        """Starts the source's server."""
        address = ("--bind", "127.0.0.1", "--port", str(self._cluster.source_port), "--export-name", VOLUME)
        options = ("--read-only", "--persistent", "--shared=0", "--format", "raw")
        stack.callback(stack.enter_context(subprocess.Popen(["qemu-nbd", *options, *address, self._source])).kill)

    def _job(self, verb: str, *arguments: str) -> Any:
        return self._cluster.json("job", verb, self._id, *arguments)

    def verify(self) -> None:
        require_preserved("the import", self._job("show"), {"volume": VOLUME, "paused": True})
        require_served(self._cluster, VOLUME, self._contents)

    def continue_working(self) -> None:
        self._job("rate", "none")
        self._job("resume")
        eventually(lambda: require_preserved(VOLUME, self._cluster.json("volume", "show", VOLUME), {"job": None}))
        # Nothing may depend on the source any more.
        self._source.write_bytes(bytes(MOVED_SIZE))
        require_served(self._cluster, VOLUME, self._contents)
