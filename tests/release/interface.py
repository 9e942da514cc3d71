"""The recorded interface of the release. As a program, this prints the interface of $ASHLAR_RELEASED:

ASHLAR_RELEASE=VERSION ASHLAR_RELEASED=/path/to/ashlar PYTHONPATH=tests python3 -B tests/release/interface.py
"""

import tempfile
import time
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

import binaries
import config_keys
import environment
import json_tour
import json_tour_0_2
import metric_names
import routes
from checks import eventually, require
from cluster import Cluster, temporary_cluster
from command_line import CommandLine
from disks import connect
from json_keys import Recorder
from released_cluster import ReleasedCluster

# Some metrics appear only after a daemon's next report, so a recording waits this long for them.
RECORDING_SECONDS = 40
LISTS = Path(__file__).with_name("interfaces")


def recorded(*kinds: str) -> set[str]:
    """Returns the recorded items whose first word is one of `kinds`."""
    file = LISTS / f"{binaries.release()}.txt"
    items = {line for line in file.read_text().splitlines() if line.split()[0] in kinds}
    for kind in kinds:
        require(any(item.startswith(f"{kind} ") for item in items), f"{file.name} has no items of the kind {kind}")
    return items


def of_earlier_releases() -> set[str]:
    files = (file for file in LISTS.iterdir() if binaries.release_has(file.stem) and file.stem != binaries.release())
    return {line for file in files for line in file.read_text().splitlines()}


def require_subset(released: Iterable[str], current: Iterable[str]) -> None:
    missing = sorted(set(released) - set(current))
    require(not missing, "\n  ".join(["these parts of the released interface are missing:", *missing]))


def collect_from_cluster(binary: Path, is_recording: bool = False) -> set[str]:
    """Returns the routes, variables, JSON keys and metrics of the release's features, from a running cluster."""
    with temporary_cluster(binary) as cluster, ExitStack() as peers:
        record = Recorder(cluster)
        record.add("up", cluster.create())
        stored = ReleasedCluster(cluster, peers)
        items = routes.collect(stored.api.admin) | environment.collect(cluster, stored.api)
        if binaries.release_has("0.2.0"):
            items |= routes.collect_administration(stored.api.admin) | _collect_metrics(cluster, is_recording)
            json_tour_0_2.run(record, stored.peer)
        json_tour.run(record, stored.blocks.iscsi)
        return items | record.items


def _collect_metrics(cluster: Cluster, is_recording: bool) -> set[str]:
    """Scrapes until all recorded metrics have appeared. An open connection adds those of its volume."""
    deadline = time.monotonic() + (RECORDING_SECONDS if is_recording else binaries.TIMEOUT_SECONDS)
    items: set[str] = set()
    with connect(cluster, "replicated") as disk:
        while time.monotonic() < deadline and (is_recording or not items >= recorded("metric")):
            disk.write(0, disk.read(0, 4096))
            items |= eventually(lambda: metric_names.collect(cluster))
            time.sleep(0.5)
    return items


def main() -> None:
    binary = binaries.released()
    with tempfile.TemporaryDirectory() as home:
        items = CommandLine(binary, Path(home)).discover() | config_keys.collect(binary, Path(home))
    print(*sorted(items | collect_from_cluster(binary, is_recording=True)), sep="\n")


if __name__ == "__main__":
    main()
