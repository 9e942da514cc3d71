"""The course of a soak: phases that begin and end in the same idle state, each made of rounds of faults."""

import random
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from checks import require
from mirror_data import MirrorData

from . import faults, usage
from .churn import Churn
from .disks import writing
from .resident import SIZE, Resident
from .site import OSD_COUNT, Site
from .tasks import Repeating, say, until

# A shorter run has no warm-up, and does too little work for a leak to exceed the slack.
LEAK_CHECK_MINUTES = 10
WARM_UP_SHARE = 1 / 5
CLOCK_STEPS = (10 * 60, 2 * 3600)


class Soak:
    """East loses every kind of daemon. West loses only one OSD, so that a daemon of every kind lives through it all."""

    def __init__(self, east: Site, west: Site, seed: int) -> None:
        self._seed, self._generator = seed, random.Random(seed)
        self._sites = east, west
        for site in self._sites:
            site.create()
        MirrorData.pair(east.cluster, west.cluster)
        self._residents = [
            Resident(site, peer, self._random(site, "db")) for site, peer in ((east, west), (west, east))
        ]
        self._churns = [Churn(site, self._random(site, "churn")) for site in self._sites]
        self._stored = {site: until(partial(self._first_stored, site)) for site in self._sites}
        self._rounds = 0

    def _random(self, site: Site, purpose: str) -> random.Random:
        """Each thread has its own generator, so that its choices do not depend on timing."""
        return random.Random(f"{self._seed} {site.name} {purpose}")

    @staticmethod
    def _first_stored(site: Site) -> usage.Stored:
        stored = usage.stored(site)
        expected = {"default live": OSD_COUNT * SIZE}
        for osd in stored.used:
            expected |= {f"{osd} data": SIZE, f"{osd} garbage": 0}
        require(all(stored.exact[key] == value for key, value in expected.items()), f"{site.name} stores {stored}")
        return stored

    def run(self, minutes: float) -> None:
        begin = time.monotonic()
        checks_leaks = minutes >= LEAK_CHECK_MINUTES
        if checks_leaks:
            say("warming up, which fills the daemons' caches and opens their connections")
            self._phase(begin + minutes * 60 * WARM_UP_SHARE)
        before = {site: usage.survivors(site) for site in self._sites}
        self._phase(begin + minutes * 60)
        for site in self._sites:
            if checks_leaks:
                until(partial(self._require_no_process_leaks, site, before[site]))
            for daemon, now in usage.survivors(site).items():
                say(f"{site.name}: {usage.describe(daemon, before[site][daemon], now)}")
        if not checks_leaks:
            say(f"memory and descriptors were not checked, which takes a run of {LEAK_CHECK_MINUTES} minutes or more")

    @staticmethod
    def _require_no_process_leaks(site: Site, before: dict[str, usage.Process]) -> None:
        leaks = usage.process_leaks(before, usage.survivors(site))
        require(not leaks, f"{site.name}: {'; '.join(leaks)}")

    def _require_nothing_left(self, site: Site) -> None:
        leaks = usage.stored_leaks(self._stored[site], usage.stored(site))
        require(not leaks, f"{site.name}: {'; '.join(leaks)}")

    def _phase(self, end: float) -> None:
        """Runs at least one round, and starts others until `end`. Then it verifies and removes what they have made."""
        with ExitStack() as load:
            for resident, churn in zip(self._residents, self._churns, strict=True):
                resident.protect()
                writes = self._random(resident.site, f"writes after round {self._rounds}")
                load.enter_context(writing(resident.site, resident.name, resident.history, writes))
                load.enter_context(Repeating(churn.live))
            self._round()
            while time.monotonic() < end:
                self._round()
        for resident in self._residents:
            resident.verify_all()
        for site in self._sites:
            scrub = site.ashlar("scrub --deep --wait")
            require(scrub["chunks"] and not scrub["mismatches"] and not scrub["bad_blocks"], f"{site.name}: {scrub}")
            faults.require_healthy(site)
        for resident in self._residents:
            resident.unprotect()
        for site in self._sites:
            until(partial(self._require_nothing_left, site))
            say(f"{site.name}: the layers and the space are back where they began")
            faults.require_healthy(site)
            site.require_same_processes()
            site.require_no_panics()

    def _round(self) -> None:
        """Injects each kind of fault once, in random order, and then checks copies and health under the load."""
        generator, (east, west) = self._generator, self._residents
        self._rounds += 1
        say(f"round {self._rounds}")
        # The sites take turns, so that both have met each of these in a warm-up of two rounds.
        filled, stepped = self._residents[self._rounds % 2], self._sites[(self._rounds + 1) % 2]
        step = generator.choice(CLOCK_STEPS)
        # mds.1 and osd.1 are never killed, so that they show what the failures of their peers leave behind.
        victims = ((east, f"osd.{generator.choice((2, 3))}"), (east, "gateway"), (east, "api"), (west, "osd.3"))
        events: list[Callable[[], None]] = [
            *(partial(faults.kill, resident, daemon, generator.uniform(0, 4)) for resident, daemon in victims),
            partial(faults.kill_leader, east, generator.choice((2, 3)), generator.uniform(0, 4)),
            partial(faults.disturb_clock, stepped, step),
            partial(faults.disturb_clock, stepped, -step),
            partial(faults.fill, filled, random.Random(generator.random()), generator.uniform(2, 10)),
        ]
        generator.shuffle(events)
        for event in events:
            event()
            for site in self._sites:
                site.require_same_processes()
        for resident in self._residents:
            resident.verify_some()
            until(partial(faults.require_recovered, resident.site))
