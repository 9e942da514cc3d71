"""The faults that the checker lacks, because they would not undo themselves. Its own go on meanwhile."""

import errno
import random
import time
from collections.abc import Callable
from typing import TypeVar

from checks import require, require_same_bytes
from nbd_client import MIB, NbdClient, RequestError

from .progress import FatalError, say, until
from .site import OSD_MIB, Site

T = TypeVar("T")
# This is the rule of DAEMON_CRASHING in docs/reference/health.md.
QUIET_SECONDS = 15 * 60
# By then, libfaketime has read the new offset in every daemon.
CLOCK_DELAY_SECONDS = 2.5
FULL = {"OSD_FULL", "POOL_FULL"}
NEARLY_FULL = {"OSD_NEARLY_FULL", "POOL_NEARLY_FULL"}


def step_clock(site: Site, seconds: int) -> None:
    """Steps the wall clock of all daemons of the site while they run."""
    say(f"{site.name}: stepping the clock by {seconds:+} s")
    site.step_clock(seconds)
    time.sleep(CLOCK_DELAY_SECONDS)

    def require_leader_follows() -> None:
        # This sets the default, only so that the audit trail has an entry with the leader's time.
        site.ashlar("config set osd_out_after 600")
        offset = site.ashlar("audit list --last 1")[0]["at"] - time.time()
        require(abs(offset - site.clock_offset) < 60, f"{site.name}: the leader's clock is off by {offset:.0f} s")

    # The leader reads its clock only once a second.
    until(require_leader_follows)
    site.tally["clock steps"] += 1


def disturb_clock(site: Site, seconds: int) -> None:
    """A step excuses no error. The manual asks only that the schedules be resumed after a long step back."""
    step_clock(site, seconds)
    if seconds < 0:
        until(lambda: [site.ashlar(f"schedule resume {it['name']}") for it in site.ashlar("schedule list")])


def fill(site: Site, generator: random.Random, seconds: float) -> None:
    """Fills the OSDs under all other work of the site, and frees them again."""
    seed, written = generator.random(), 0
    say(f"{site.name}: filling the pool")

    def data(index: int) -> bytes:
        return random.Random(f"{seed} {index}").randbytes(MIB)

    def codes() -> set[str]:
        return {it["code"] for problem in site.problems() for it in (problem, *problem["symptoms"])}

    def connected(work: Callable[[NbdClient], T]) -> T:
        """The checker may kill the gateway."""

        def attempt() -> T:
            try:
                with NbdClient(site.cluster.nbd_port, "filler") as disk:
                    return work(disk)
            except ConnectionError as error:
                raise AssertionError(f"{site.name}: the gateway does not serve the filler") from error
            except AssertionError as error:
                raise FatalError(f"{site.name}: {error}") from error

        return until(attempt)

    def top_up(disk: NbdClient) -> None:
        """Other work frees space all the time, so the pool stays full only while this is repeated."""
        nonlocal written
        try:
            while written < OSD_MIB:
                disk.write(written * MIB, data(written))
                written += 1
        except RequestError as error:
            if error.code == errno.ENOSPC:
                return
            raise
        raise FatalError(f"{site.name}: the pool has taken more data than its OSDs hold")

    def require_reported() -> None:
        connected(top_up)
        found = codes()
        require(found & FULL, f"{site.name}: writes fail with ENOSPC, but health reports {found or 'nothing'}")

    def verify(disk: NbdClient) -> None:
        """Frees each part at once, so that the checker's commands do not wait for the whole comparison."""
        nonlocal written
        while written:
            offset = (written - 1) * MIB
            require_same_bytes("filler", disk.read(offset, MIB), data(written - 1), offset)
            written -= 1
            disk.trim(offset, MIB)

    def filler() -> object:
        return site.listed("volume list", "filler")

    site.insist(f"volume create filler --size {OSD_MIB}MiB --pool default", filler)
    site.insist("volume attach filler")
    begin = time.monotonic()
    until(require_reported)
    say(f"{site.name}: the pool is full after {written} MiB, and stays so for {seconds:.1f} s")
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(0.3)
        connected(top_up)
    connected(verify)
    site.insist("volume detach filler", lambda: not site.listed("volume list", "filler")["attachments"])
    site.insist("volume delete filler --now", lambda: not filler())
    until(lambda: require(not codes() & (FULL | NEARLY_FULL), f"{site.name}: the pool is not freed"))
    site.full_times.append((begin, time.monotonic()))
    site.tally["full pools"] += 1


def require_recovered(site: Site) -> bool:
    """Allows one warning: that a daemon which the checker kills keeps crashing. Returns whether there is one."""
    # Health names a gateway and an API instance by more than their kind.
    killed = tuple(daemon for daemon in site.daemons if daemon not in site.spared)
    problems = site.problems()
    others = [it for it in problems if it["code"] != "DAEMON_CRASHING" or not it["subject"].startswith(killed)]
    require(not others, f"{site.name}: health reports {[(it['code'], it['what']) for it in others]}")
    return bool(problems)


def require_healthy(site: Site) -> None:
    """Nothing is muted. A warning about the kills must end by itself, once the clock shows the quiet time as over."""
    site.back_up_master_key()
    if until(lambda: require_recovered(site)) or site.clock_offset < site.highest_clock_offset:
        step_clock(site, site.highest_clock_offset - site.clock_offset + QUIET_SECONDS)
    until(lambda: require(site.ashlar("health")["healthy"], f"{site.name} is not healthy"))
    say(f"{site.name}: healthy")
