"""Measures the latency, the traffic and the failover of a stretched pool, and prints Markdown tables."""

import argparse
import logging
import os
import shutil
import signal
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from cloud.processes import Site

from . import locality
from .cluster import Cluster
from .guest import BLOCK, MIB, scattered
from .links import EAST, WEST, WITNESS, Links
from .traffic import COLUMNS, Meter

OTHER = {EAST: WEST, WEST: EAST}
NEAR_MS, FAR_MS = ROUND_TRIPS_MS = (2, 10)
SAMPLE_SECONDS = 5
# The leader takes the shortest round trip of each 5 s, so the timeouts follow a longer one within this time.
REVIEW_SECONDS = 10
# Long enough for a second change of the leader, which follows a failover by 5 s.
OUTAGE_SECONDS = 10
MISSED_BLOCKS = 16 * MIB // BLOCK
# The size, the queue depth and the number of writes.
JOBS = ((BLOCK, 1, 400), (BLOCK, 32, 2000), (16 * BLOCK, 1, 100), (16 * BLOCK, 8, 200))
# The name, the ends of the links that are cut, and the site that writes.
FAILURES = (
    ("west lost", (WEST,), EAST),
    ("east lost", (EAST,), WEST),
    ("link cut", (EAST, WEST), EAST),
)

IdleRates = dict[str, list[float]]


def row(*cells: str | float) -> None:
    texts = (f"{cell:z.2f}" if isinstance(cell, float) else str(cell) for cell in cells)
    print(f"| {' | '.join(texts)} |")


def table(title: str, *columns: str) -> None:
    print(f"\n{title}\n")
    row(*columns)
    row(*["---"] * len(columns))


def measure_idle(links: Links) -> IdleRates:
    table("Idle traffic, KiB/s", "link", *COLUMNS)
    meters = {ends: Meter(links, *ends) for ends in links.paths}
    time.sleep(SAMPLE_SECONDS)
    rates = {ends: meter.per_second() for ends, meter in meters.items()}
    for ends in ((EAST, WEST), (EAST, WITNESS), (WEST, WITNESS)):
        row(" to ".join(ends), *(rate / 1024 for rate in rates[ends]))
    return {site: rates[site, other] for site, other in OTHER.items()}


def measure_latency(cluster: Cluster, links: Links) -> None:
    """The slope of the latency over the round trip counts round trips, whatever the daemons and the relay add."""
    table("Median latency of 4 KiB at QD1, ms", "job", f"at {NEAR_MS} ms", f"at {FAR_MS} ms", "round trips")
    for site, guest in cluster.guests.items():
        offsets = scattered(BLOCK, 40)
        for name, job in (("write", guest.write), ("read", guest.read)):
            samples: dict[int, list[float]] = {NEAR_MS: [], FAR_MS: []}
            # Alternating spreads other load on the machine over both.
            for round_trip in ROUND_TRIPS_MS * 5:
                links.set_round_trip(round_trip)
                samples[round_trip] += job(BLOCK, offsets)
            near, far = (1000 * median(latencies) for latencies in samples.values())
            row(f"{name} from {site}", near, far, (far - near) / (FAR_MS - NEAR_MS))


def measure_write_traffic(cluster: Cluster, links: Links, idle: IdleRates) -> None:
    table("Bytes between the sites per written byte, less the idle traffic", "job", "round trip, ms", *COLUMNS)
    for round_trip in ROUND_TRIPS_MS:
        links.set_round_trip(round_trip)
        for site, guest in cluster.guests.items():
            for size, depth, count in JOBS:
                offsets, meter = scattered(size, count), Meter(links, site, OTHER[site])
                guest.write(size, offsets, depth)
                name = f"{size // 1024} KiB write, QD{depth}, from {site}"
                row(name, round_trip, *meter.per_byte(size * count, idle[site]))


def measure_read_traffic(cluster: Cluster, links: Links) -> None:
    """Reads need only leases from the other site, whose traffic depends on the time and not on the bytes read."""
    table("Traffic from east to west and back while both sites read, KiB/s", "read", *COLUMNS)
    meter, began, blocks = Meter(links, EAST, WEST), time.monotonic(), 0
    while (seconds := time.monotonic() - began) < SAMPLE_SECONDS:
        blocks += sum(len(guest.read(BLOCK, scattered(BLOCK, 500))) for guest in cluster.guests.values())
    row(*(rate / 1024 for rate in (blocks * BLOCK / seconds, *meter.per_second())))


def fail_and_return(cluster: Cluster, links: Links, idle: IdleRates, ends: tuple[str, ...], site: str) -> list[float]:
    guest = cluster.guests[site]
    lost = cluster.hosts_in(ends[0]) if len(ends) == 1 else []
    with ExitStack() as outage:
        with guest.probing() as failover:
            time.sleep(1)
            # The cut comes first: a host that loses power resets no connection.
            outage.enter_context(links.cut(*ends))
            for host in lost:
                host.kill()
            time.sleep(OUTAGE_SECONDS)
        guest.write(BLOCK, scattered(BLOCK, MISSED_BLOCKS), depth=32)
        guest.verify()
        meter = Meter(links, site, OTHER[site])
    with guest.probing() as catch_up:
        for host in lost:
            host.start("mds", "osd", "gateway")
        cluster.wait_for_copies(site)
    traffic = meter.per_byte(BLOCK * (len(failover) + MISSED_BLOCKS + len(catch_up)), idle[site])
    with guest.probing() as failback:
        cluster.settle()
    return [max(failover), max(catch_up + failback), *traffic]


def measure_failures(cluster: Cluster, links: Links, idle: IdleRates) -> None:
    title = "The longest write, and the bytes of the catch-up per written byte, less the idle traffic"
    table(title, "failure", "round trip, ms", "at the failure, s", "at the return, s", *COLUMNS)
    for round_trip in ROUND_TRIPS_MS:
        links.set_round_trip(round_trip)
        time.sleep(REVIEW_SECONDS)
        for name, ends, site in FAILURES:
            row(name, round_trip, *fail_and_return(cluster, links, idle, ends, site))


def measure(copies: int, logs: Path) -> None:
    print(f"\n## {copies}+{copies} copies, with the leader and the primaries in the east; logs in {logs}")
    logs.mkdir(parents=True, exist_ok=True)
    logging.basicConfig(filename=logs / "links.log", format="%(asctime)s %(message)s", level=logging.INFO, force=True)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/run")))
        links = Links(stack)
        links.set_round_trip(FAR_MS)
        cluster = Cluster(copies, Site(directory, logs), stack)
        cluster.settle()
        time.sleep(REVIEW_SECONDS)
        idle = measure_idle(links)
        # The writes come first, because leases are renewed for 10 s after a read.
        measure_write_traffic(cluster, links, idle)
        measure_latency(cluster, links)
        measure_read_traffic(cluster, links)
        measure_failures(cluster, links, idle)
        cluster.verify()
    print("\nBoth volumes have the written data, and all copies agree.")


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/stretched/run", description=__doc__)
    setups = parser.add_mutually_exclusive_group()
    setups.add_argument("--locality", action="store_true", help="count round trips on five hosts in one site instead")
    setups.add_argument("--copies", type=int, choices=(1, 2), help="copies in each site (default: both in turn)")
    parser.add_argument("--logs", type=Path, metavar="DIR", help="directory for logs (default: a new temporary one)")
    arguments = parser.parse_args()
    if os.getpid() != 1:
        parser.error("start it with benches/stretched/run, which keeps it off this machine's network")
    if not shutil.which("ashlar"):
        parser.error("ashlar is not on the PATH")
    # Process 1 ignores the signals that it has no handler for.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    logs = arguments.logs or Path(tempfile.mkdtemp(prefix="ashlar-stretched-"))
    if arguments.locality:
        table("Network round trips of 4 KiB at QD1, with three replicas on five hosts", "pool", "write", "read")
        for pool, round_trips in locality.measure(logs).items():
            row(pool, *round_trips)
        return
    for copies in [arguments.copies] if arguments.copies else [1, 2]:
        measure(copies, logs / f"{copies}+{copies}")


if __name__ == "__main__":
    main()
