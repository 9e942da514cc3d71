"""The recorded interface of the last release. As a program, this prints the interface of $ASHLAR_RELEASED:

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
import json_tour_sites
import metric_names
import routes
from checks import eventually, require
from cluster import temporary_cluster
from command_line import CommandLine
from disks import connect
from host import Host
from joined_cluster import JoinedCluster
from json_keys import Recorder
from released_cluster import ReleasedCluster

# Some metrics appear only after a daemon's next report, so a recording waits this long for them.
RECORDING_SECONDS = 40
RECORD = Path(__file__).with_name("interface.txt")


def recorded(*kinds: str) -> set[str]:
    """Returns the recorded items whose first word is one of `kinds`."""
    items = {line for line in RECORD.read_text().splitlines() if line.split()[0] in kinds}
    for kind in kinds:
        require(any(item.startswith(f"{kind} ") for item in items), f"{RECORD.name} has no items of the kind {kind}")
    return items


def require_subset(released: Iterable[str], current: Iterable[str]) -> None:
    missing = sorted(set(released) - set(current))
    require(not missing, "\n  ".join(["these parts of the released interface are missing:", *missing]))


def collect_from_cluster(binary: Path, is_recording: bool = False) -> set[str]:
    """Returns the routes, variables, JSON keys and metrics of the release's features, from running clusters."""
    items = _collect_from_sites(binary, is_recording)
    with temporary_cluster(binary) as cluster, ExitStack() as peers:
        record = Recorder(cluster)
        record.add("up", cluster.create())
        stored = ReleasedCluster(cluster, peers)
        items |= routes.collect(stored.api.admin) | environment.collect(cluster, stored.api)
        items |= routes.collect_administration(stored.api.admin)
        expected = None if is_recording else recorded("metric") - _of_sites(recorded("metric"))
        items |= _collect_metrics(cluster, "replicated", expected) | environment.collect_passphrases(stored)
        json_tour.run(record, stored)
        return items | record.items


def _collect_from_sites(binary: Path, is_recording: bool) -> set[str]:
    """Returns the metrics of sites and the JSON keys that only a cluster of `init` and `join` has."""
    with ExitStack() as stack:
        cluster = JoinedCluster(binary, stack)
        cluster.first.json("volume", "create", "open", "--size", "1MiB")
        cluster.first.json("volume", "attach", "open", "--gateway", cluster.first.name)
        expected = None if is_recording else _of_sites(recorded("metric"))
        return _of_sites(_collect_metrics(cluster.first, "open", expected)) | json_tour_sites.run(cluster)


def _of_sites(metrics: set[str]) -> set[str]:
    return {item for item in metrics if " ashlar_site_" in item or " ashlar_witness_" in item}


def _collect_metrics(host: Host, volume: str, expected: set[str] | None) -> set[str]:
    """Scrapes until the expected metrics have appeared, or records. An open connection adds those of its volume."""
    deadline = time.monotonic() + (RECORDING_SECONDS if expected is None else binaries.TIMEOUT_SECONDS)
    items: set[str] = set()
    with connect(host, volume) as disk:
        while time.monotonic() < deadline and (expected is None or not items >= expected):
            disk.write(0, disk.read(0, 4096))
            items |= eventually(lambda: metric_names.collect(host))
            time.sleep(0.5)
    return items


def main() -> None:
    binary = binaries.released()
    with tempfile.TemporaryDirectory() as home:
        items = CommandLine(binary, Path(home)).discover() | config_keys.collect(binary, Path(home))
    print(*sorted(items | collect_from_cluster(binary, is_recording=True)), sep="\n")


if __name__ == "__main__":
    main()
