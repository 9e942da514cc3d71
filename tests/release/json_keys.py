"""Turns the `--json` output of commands into lists of key paths."""

import re
from collections.abc import Iterator
from typing import Any

from cluster import Cluster
from host import Host

# Only these keys themselves are recorded: what they hold depends on timing, or has names as its keys.
OPAQUE = re.compile(
    r"\.(barriers|merges|moving\.\w+|latency_us|slow|pg_targets|reasons|change\.args|dropped_messages|states"
    r"|replacement\.waiting|ineffective_schedules|losses)$"
)
# These commands name their job only if it has not finished yet.
UNPREDICTABLE = {f"json ashlar osd {verb} .job" for verb in ("drain", "in", "out", "reweight")}


def key_paths(value: Any, path: str = "") -> Iterator[str]:
    """Yields paths in jq's notation, such as .pools[].name."""
    if OPAQUE.search(path):
        return
    if isinstance(value, list):
        for item in value:
            yield from key_paths(item, f"{path or '.'}[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            nested = f"{path}.{key}" if key.isidentifier() else f'{path}."{key}"'
            yield nested
            yield from key_paths(item, nested)


class HostRecorder:
    """Runs commands on a host and collects the key paths of their output."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self.items: set[str] = set()

    def __call__(self, command: str, arguments: str = "", **variables: str) -> Any:
        return self.add(command, self._host.json(*command.split(), *arguments.split(), **variables))

    def add(self, command: str, output: Any) -> Any:
        self.items |= {f"json ashlar {command} {path}" for path in key_paths(output)} - UNPREDICTABLE
        return output


class Recorder(HostRecorder):
    """Also gives the tours of a cluster of `ashlar up` that cluster."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.cluster = cluster
