"""Counts the network round trips of a guest's requests on five hosts, in an ordinary pool and in a local one."""

import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import mean

from cloud.processes import Site

from .cluster import Host
from .guest import BLOCK, VOLUME_BYTES, Guest, scattered
from .links import Links

LOCATIONS = tuple(f"rack-{number}" for number in range(1, 6))
NEAR_MS, FAR_MS = 2, 10
POOLS = {"ordinary": "", "local": "--local --local-after 1s"}


def install(hosts: list[Host], processes: Site) -> None:
    first, *others = hosts
    names = ",".join(host.name for host in others)
    created = first.ashlar(f"init --name {first.name} --hosts {names} --mds-nodes 1 --dir {first.directory}")
    first.start("mds")
    for host, invited in zip(others, created["hosts"], strict=True):
        host.ashlar(f"join {invited['token']} --dir {host.directory}")
    for host in hosts:
        host.ashlar(f"osd create --disk {host.directory}/disk --size 1GiB")
        host.start("osd")
    first.start("gateway")
    processes.wait("the OSDs", lambda: all(osd["up"] for osd in first.ashlar("status")["osds"]))


def round_trips(guest: Guest, links: Links) -> list[float]:
    """Of writes and of reads. Chunks differ in their paths, so these are slopes of the mean latency."""
    slopes = []
    offsets = scattered(BLOCK, 100)
    for job in (guest.write, guest.read):
        samples: dict[int, list[float]] = {NEAR_MS: [], FAR_MS: []}
        job(BLOCK, offsets)
        for round_trip in (NEAR_MS, FAR_MS) * 3:
            links.set_round_trip(round_trip)
            samples[round_trip] += job(BLOCK, offsets)
        slopes.append(1000 * (mean(samples[FAR_MS]) - mean(samples[NEAR_MS])) / (FAR_MS - NEAR_MS))
    guest.verify()
    return slopes


def measure(logs: Path) -> dict[str, list[float]]:
    logs.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        processes = Site(Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/run"))), logs)
        links = Links(stack, LOCATIONS)
        hosts = [Host(number, location, processes, stack) for number, location in enumerate(LOCATIONS, 1)]
        install(hosts, processes)
        ashlar = hosts[0].ashlar
        for pool, options in POOLS.items():
            ashlar(f"pool create {pool} --replicas 3 {options}")
            ashlar(f"volume create {pool} --size {VOLUME_BYTES} --pool {pool}")
            ashlar(f"volume attach {pool} --gateway {hosts[0].name}")
        processes.wait("the data", lambda: ashlar("volume show local").get("local", {}).get("primary_percent") == 100)
        return {pool: round_trips(Guest(pool, hosts[0].directory / "nbd.sock"), links) for pool in POOLS}
