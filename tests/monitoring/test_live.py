"""Injects faults into a cluster that a real Prometheus scrapes, and sees the alerts arrive at Alertmanager."""

import os
import re
import subprocess
import tempfile
import unittest
from itertools import cycle
from pathlib import Path
from string import Template
from urllib.request import urlopen

from . import prometheus
from .hosts import Hosts
from .programs import Servers, run, until
from .shipped import RULES, boards, find_all

DAEMONS = 8
PATTERN = 0xA5
# This is the rule of OSD_FULL in docs/reference/health.md.
FULL_BYTES = 8 << 20
# A cache on a file has no SMART data, so this query runs on another metric with the same labels.
WEAR, WEAR_STAND_IN = "ashlar_osd_cache_wear_ratio", "ashlar_osd_cache_size_bytes"


class Live(unittest.TestCase):
    def test_alerts_and_boards(self) -> None:
        self.assertEqual(os.getppid(), 1, "this test uses fixed ports; tests/monitoring/run isolates it")
        self.servers = Servers(Path(self.enterContext(tempfile.TemporaryDirectory())))
        self.addCleanup(self.servers.kill)
        self.hosts = Hosts(self.servers)
        try:
            self.start()
            self.lose_a_peer()
            self.rot_a_disk()
            self.kill_a_host()
            self.fill_the_pool()
            self.check_pages()
            self.check_rules()
            self.check_boards()
            self.lose_the_quorum()
        except Exception:
            self.servers.print_logs()
            raise

    def expect_alerts(self, *expected: str, ignored: str = "") -> None:
        """Waits until Alertmanager has exactly these alerts."""

        def delivered() -> list[str]:
            keys = ("alertname", "code", "subject", "volume")
            alerts = (labels for labels in prometheus.delivered_alerts() if labels["alertname"] != ignored)
            return [" ".join(labels[key] for key in keys if key in labels) for labels in alerts]

        until(lambda: self.assertCountEqual(delivered(), expected))
        print("Alertmanager has:", ", ".join(expected) or "no alert", flush=True)

    def start(self) -> None:
        self.hosts.create()
        self.assertNotEqual(self.hosts.ashlar("doctor", host=2)["status"], "error")
        self.volume = self.hosts.attach("db", "1GiB")
        run("qemu-io", "-f", "raw", "-c", f"write -P {PATTERN} 0 1M", self.volume)
        until(lambda: self.hosts.tenant("volume create web --size 1GiB"))
        prometheus.start(self.servers)
        until(lambda: self.assertEqual(len(prometheus.history("up == 1")), DAEMONS))
        self.hosts.tenant("volume list")
        run("qemu-io", "-f", "raw", "-c", "write 4M 1M", "-c", "read 4M 1M", self.volume)
        self.read_through_the_cache()
        self.expect_alerts()

    def read_through_the_cache(self) -> None:
        """A rate needs a sample from before the reads. They span many chunks, so that osd.1 serves some."""
        until(lambda: self.assertTrue(prometheus.history("ashlar_osd_cache_hit_blocks_total")))
        commands = (f"--cmd={verb} {at}M 4k" for verb in ("write", "read") for at in range(8, 1024, 16))
        run("qemu-io", "-f", "raw", *commands, self.volume)

    def lose_a_peer(self) -> None:
        """Removes the mirror and the schedule afterwards, since the later faults would raise their alerts too."""
        west = self.servers.directory / "west"
        run("ashlar", "up", "--cluster", west, "--osds=1", "--mirror-listen=127.0.0.1:7381")
        token = self.hosts.ashlar("mirror peer token west")["token"]
        run("ashlar", "mirror", "peer", "add", "east", token, "--cluster", west)
        self.hosts.ashlar("volume create mail --size 8MiB")
        self.hosts.ashlar("schedule create hourly --volumes mail --every 1h --keep-last 1")
        self.hosts.ashlar("mirror enable mail --peer west --wait")
        run("ashlar", "down", "--cluster", west)
        self.expect_alerts("AshlarMirrorInterrupted MIRROR_PEER_UNREACHABLE west")
        self.hosts.ashlar("schedule delete hourly")
        self.hosts.ashlar("mirror disable mail")
        self.expect_alerts()

    def rot_a_disk(self) -> None:
        self.hosts.rot(2, PATTERN)
        self.assertGreater(self.hosts.ashlar("scrub --deep --wait")["repaired_blocks"], 0)
        self.expect_alerts("AshlarDiskFailing DISK_MEDIA_ERRORS osd.2")
        self.hosts.ashlar("health mute DISK_MEDIA_ERRORS --for 1h")
        self.expect_alerts()

    def kill_a_host(self) -> None:
        """The host has the leader, so the health metrics also move to another target."""
        self.hosts.ashlar("mds transfer-leader 3")
        until(lambda: self.assertTrue(prometheus.history('ashlar_health_status{instance="mds.3"}')))
        self.servers.kill("host-3")
        self.expect_alerts("AshlarHostDown HOST_DOWN host-3")
        self.hosts.start(3, "mds", "osd-3")
        self.expect_alerts()
        until(lambda: self.hosts.ashlar("health"))

    def fill_the_pool(self) -> None:
        def fill() -> None:
            with self.assertRaisesRegex(AssertionError, "No space left"):
                run("qemu-io", "-f", "raw", *(f"--cmd=write {next(offsets)}M 1M" for _ in range(128)), self.volume)
            self.assertLess(min(osd["space"]["free"] for osd in self.hosts.ashlar("osd list")), FULL_BYTES)

        # Writes begin to fail while PGs still hold space for their next writes, which they return after a second.
        offsets = cycle(range(1024))
        until(fill)
        self.expect_alerts("AshlarStorageFull POOL_FULL default", "AshlarVolumeErrors db")

    def lose_the_quorum(self) -> None:
        self.servers.kill("host-2-mds")
        self.servers.kill("host-3-mds")
        # The alert about the failed writes ends by itself after five minutes.
        self.expect_alerts(
            "AshlarMetadataUnavailable", "AshlarStorageFull POOL_FULL default", ignored="AshlarVolumeErrors"
        )

    def check_pages(self) -> None:
        targets = prometheus.api("targets")["activeTargets"]
        self.assertEqual(len(targets), DAEMONS)
        for target in targets:
            with self.subTest(target["labels"]["instance"]), urlopen(target["scrapeUrl"]) as page:
                subprocess.run(["promtool", "check", "metrics"], input=page.read(), check=True)

    def check_rules(self) -> None:
        """promtool's series are made up, so only a real cluster shows that the rules name existing metrics."""
        for metric in set(find_all(r"\b(?:ashlar|process)_\w+", RULES)):
            with self.subTest(metric):
                self.assertTrue(prometheus.history(metric))
        self.assertEqual(
            {rule["health"] for group in prometheus.api("rules")["groups"] for rule in group["rules"]}, {"ok"}
        )
        fired = {series["metric"]["alertname"] for series in prometheus.history('ALERTS{alertstate="firing"}')}
        expected = ("MirrorInterrupted", "DiskFailing", "HostDown", "StorageFull", "VolumeErrors")
        self.assertEqual(fired, {f"Ashlar{name}" for name in expected})

    def check_boards(self) -> None:
        for board in boards():
            values = {"__rate_interval": "1m"}
            for variable in board["templating"]["list"]:
                if variable["type"] == "query":
                    query = Template(variable["query"]).substitute(values)
                    selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", query).groups()
                    values[variable["name"]] = "|".join(
                        prometheus.api(f"label/{label}/values", **{"match[]": selector})
                    )
            targets = [target for panel in board["panels"] for target in panel["targets"]]
            for target in targets:
                with self.subTest(target["expr"]):
                    query = Template(target["expr"]).substitute(values)
                    found = prometheus.history(query.replace(WEAR, WEAR_STAND_IN))
                    self.assertTrue(found, "the query has no data")
                    for label in re.findall(r"{{(\w+)}}", target.get("legendFormat", "")):
                        self.assertIn(label, found[0]["metric"])
            print(f"{board['title']}: ran {len(targets)} queries", flush=True)
