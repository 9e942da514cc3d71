"""Starts a cluster with today's binary, which serves nothing below level 7 until `upgrade finish` has raised it."""

import time
from functools import partial

import binaries
from api_client import administrator
from checks import eventually, require, require_preserved
from cluster import Cluster
from host import Host
from polling import retry

OLDEST_SERVED = 7
REMEDY = "ashlar upgrade finish"
# Reads and changes, of which none may get through.
REFUSED = ("volume list", "pool list", "volume create refused --size 1MiB")


def require_level(host: Host, level: int) -> None:
    require_preserved("`upgrade status`", eventually(lambda: host.json("upgrade", "status")), {"level": level})


def require_refused(host: Host, level: int) -> None:
    require_level(host, level)
    for command in REFUSED:
        result = host.run(*command.split())
        require(result.returncode == 1 and REMEDY in result.stderr, f"at level {level}, `{command}` gives {result}")


def start_without_service(cluster: Cluster, level: int) -> None:
    """Starts a cluster that is below level 7, and leaves it there."""
    result = cluster.run("up")
    require(
        result.returncode == 0 and REMEDY in result.stdout + result.stderr, f"at level {level}, `up` gives {result}"
    )
    require_refused(cluster, level)


def start(cluster: Cluster, level: int) -> None:
    """Starts a cluster that must be at `level`, and raises it only if it would not serve otherwise."""
    if level >= OLDEST_SERVED:
        cluster.up()
        require_level(cluster, level)
    else:
        start_without_service(cluster, level)
        cluster.finish_upgrade()
        _wait_for_daemons(cluster)


def _wait_for_daemons(cluster: Cluster) -> None:
    """They must come up without another `ashlar up`."""
    for noun in ("osd", "gateway"):
        eventually(partial(_require_up, cluster, noun))
    cluster.wait_in_sync()
    retry(lambda: administrator(cluster), binaries.TIMEOUT_SECONDS, lambda: time.sleep(0.1), (AssertionError, OSError))


def _require_up(cluster: Cluster, noun: str) -> None:
    daemons = cluster.json(noun, "list")
    require(daemons and all(daemon["up"] for daemon in daemons), f"not all of `{noun} list` are up: {daemons}")
