"""The recorded interface of the release. As a program, this prints the interface of $ASHLAR_RELEASED:

ASHLAR_RELEASED=/path/to/ashlar python3 -B .ci/release/interface.py > .ci/release/interface.txt
"""

import tempfile
from collections.abc import Iterable
from pathlib import Path

import binaries
import config_keys
import environment
import json_tour
import routes
from api_data import ApiData
from block_data import BlockData
from checks import require
from cluster import temporary_cluster
from command_line import CommandLine
from json_keys import Recorder

RECORDED = Path(__file__).with_name("interface.txt")


def recorded(*kinds: str) -> set[str]:
    """Returns the recorded items whose first word is one of `kinds`."""
    items = {line for line in RECORDED.read_text().splitlines() if line.split()[0] in kinds}
    for kind in kinds:
        require(any(item.startswith(f"{kind} ") for item in items), f"{RECORDED.name} has no items of the kind {kind}")
    return items


def require_subset(released: Iterable[str], current: Iterable[str]) -> None:
    missing = sorted(set(released) - set(current))
    require(not missing, "\n  ".join(["these parts of the released interface are missing:", *missing]))


def collect_from_cluster(binary: Path) -> set[str]:
    """Returns the routes, environment variables and JSON keys, which only a running cluster shows."""
    with temporary_cluster(binary) as cluster:
        record = Recorder(cluster)
        record.add("up", cluster.create())
        blocks = BlockData(cluster)
        data = ApiData(cluster)
        items = routes.collect(data.admin) | environment.collect(cluster, data)
        json_tour.run(record, blocks.iscsi)
        return items | record.items


def main() -> None:
    binary = binaries.released()
    with tempfile.TemporaryDirectory() as home:
        items = CommandLine(binary, Path(home)).discover() | config_keys.collect(binary, Path(home))
    print(*sorted(items | collect_from_cluster(binary)), sep="\n")


if __name__ == "__main__":
    main()
