"""The faults. Each returns when the site has recovered from it."""

import errno
import random
import signal
import time

from checks import require, require_same_bytes
from nbd_client import MIB, NbdClient, RequestError

from .disks import wait_for_writes
from .resident import SCHEDULES, Resident
from .site import OSD_MIB, Site
from .tasks import FatalError, pause, say, until

# These are the rules of DAEMON_CRASHING in docs/reference/health.md.
CRASHES_MIN, QUIET_SECONDS = 4, 15 * 60
# By then, libfaketime has read the new offset in every daemon.
CLOCK_DELAY_SECONDS = 2.5
FULL = {"OSD_FULL", "POOL_FULL"}
NEARLY_FULL = {"OSD_NEARLY_FULL", "POOL_NEARLY_FULL"}


def kill(resident: Resident, daemon: str, seconds: float) -> None:
    site = resident.site
    say(f"{site.name}: killing {daemon} for {seconds:.1f} s")
    with site.fault(daemon):
        site.cluster.stop(daemon, signal.SIGKILL)
        site.kills[daemon] += 1
        del site.pids[daemon]
        pause(seconds)
        site.require_same_processes()
        site.cluster.up()
        site.pids[daemon] = site.cluster.pid(daemon)
        wait_for_writes(resident.history)


def kill_leader(resident: Resident, node: int, seconds: float) -> None:
    site = resident.site
    with site.fault("election"):
        until(lambda: site.ashlar(f"mds transfer-leader {node}"))
        kill(resident, f"mds.{node}", seconds)


def step_clock(site: Site, seconds: int) -> None:
    """Steps the wall clock of all daemons of the site while they run."""
    say(f"{site.name}: stepping the clock by {seconds:+} s")
    site.step_clock(seconds)
    pause(CLOCK_DELAY_SECONDS)
    # This sets the default, only so that the audit trail has an entry with the leader's time.
    site.insist("config set osd_out_after 600")
    offset = site.insist("audit list --last 1")[0]["at"] - time.time()
    require(abs(offset - site.clock_offset) < 60, f"{site.name}: the leader's clock is off by {offset:.0f} s")
    site.tally["clock steps"] += 1


def disturb_clock(site: Site, seconds: int) -> None:
    """A step excuses no error. The manual asks only that the schedules be resumed after a long step back."""
    step_clock(site, seconds)
    if seconds < 0:
        for schedule in SCHEDULES:
            site.insist(f"schedule resume {schedule}")


def fill(resident: Resident, generator: random.Random, seconds: float) -> None:
    """Fills the OSDs under all other work of the site, and frees them again."""
    site, seed = resident.site, generator.random()
    say(f"{site.name}: filling the pool")
    written = 0

    def data(index: int) -> bytes:
        return random.Random(f"{seed} {index}").randbytes(MIB)

    def codes() -> set[str]:
        return {it["code"] for problem in site.problems() for it in (problem, *problem["symptoms"])}

    def top_up() -> None:
        """Other work frees space all the time, so the pool stays full only while this is repeated."""
        nonlocal written
        try:
            while written < OSD_MIB:
                disk.write(written * MIB, data(written))
                written += 1
        except RequestError as error:
            if error.code == errno.ENOSPC:
                return
            raise FatalError(f"{site.name}: {error}") from error
        raise FatalError(f"{site.name}: the pool has taken more data than its OSDs hold")

    def require_reported() -> None:
        top_up()
        found = codes()
        require(found & FULL, f"{site.name}: writes fail with ENOSPC, but health reports {found or 'nothing'}")

    site.ashlar(f"volume create filler --size {OSD_MIB}MiB --pool default")
    site.ashlar("volume attach filler")
    with site.fault("full"):
        with NbdClient(site.cluster.nbd_port, "filler") as disk:
            until(require_reported)
            say(f"{site.name}: the pool is full after {written} MiB, and stays so for {seconds:.1f} s")
            end = time.monotonic() + seconds
            while time.monotonic() < end:
                pause(0.3)
                top_up()
            for index in range(written):
                require_same_bytes("filler", disk.read(index * MIB, MIB), data(index), index * MIB)
        site.ashlar("volume detach filler")
        site.ashlar("volume delete filler")
        until(lambda: require(not codes() & (FULL | NEARLY_FULL), f"{site.name}: the pool is not freed"))
        wait_for_writes(resident.history)
    site.tally["full pools"] += 1


def require_recovered(site: Site) -> bool:
    """Allows one warning: that a daemon keeps crashing, if it was killed that often. Returns whether there is one."""
    # Health names a gateway and an API instance by more than their kind.
    killed = tuple(daemon for daemon, kills in site.kills.items() if kills >= CRASHES_MIN)
    problems = site.problems()
    others = [it for it in problems if it["code"] != "DAEMON_CRASHING" or not it["subject"].startswith(killed)]
    require(not others, f"{site.name}: health reports {[(it['code'], it['what']) for it in others]}")
    return bool(problems)


def require_healthy(site: Site) -> None:
    """Nothing is muted. A warning about the kills must end by itself, once the clock shows the quiet time as over."""
    if until(lambda: require_recovered(site)) or site.clock_offset < site.highest_clock_offset:
        step_clock(site, site.highest_clock_offset - site.clock_offset + QUIET_SECONDS)
    until(lambda: require(site.ashlar("health")["healthy"], f"{site.name} is not healthy"))
    say(f"{site.name}: healthy")
