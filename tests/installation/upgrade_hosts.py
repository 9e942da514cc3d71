"""`ashlar upgrade start` on systemd hosts that run the last release. tests/installation/upgrade runs these tests."""

import json
import os
import re
import shutil
import signal
import time
import unittest
from collections.abc import Callable
from typing import Any

from checks import eventually, require
from container import Container
from dashboard_client import DashboardClient, password_of
from front_ends import verified_writes
from loads import Load, wait_for_writes
from polling import retry
from testbed import (
    booted_hosts,
    daemons,
    form_cluster,
    join_tokens,
    provide_newer_package,
    three_hosts,
    wait_until_healthy,
)
from walkthrough import follow

RELEASED, NEW = "/opt/released.deb", "./ashlar_*.deb"
UPGRADE_SECONDS = 900


def provide_release(hosts: list[Container]) -> None:
    for host in hosts:
        shutil.copy(os.environ["ASHLAR_RELEASED_PACKAGE"], host.root / RELEASED.lstrip("/"))


def status(admin: Container) -> Any:
    return json.loads(admin.run("ashlar upgrade status --json 2>/dev/null"))


def until(admin: Container, is_reached: Callable[[Any], object]) -> Any:
    """Logs each wait of the upgrade, and returns the upgrade."""
    shown = ""

    def check() -> Any:
        nonlocal shown
        upgrade = status(admin)["upgrade"]
        if (line := f"{upgrade['state']} on {upgrade['coordinator']}: {waits_for(upgrade)}") != shown:
            print(time.strftime("%T"), shown := line, flush=True)
        require(is_reached(upgrade), f"the upgrade is {upgrade}")
        return upgrade

    return retry(check, UPGRADE_SECONDS, lambda: time.sleep(1))


def waits_for(upgrade: Any) -> str:
    return str((upgrade["waiting"] or {}).get("what", ""))


def restarts(hosts: list[Container]) -> list[str]:
    """The units that the agents have restarted, in order. The containers share a clock."""
    journals = (host.run("journalctl --unit=ashlar-agent --output=short-unix") for host in hosts)
    found = (match for journal in journals for match in re.findall(r"^(\S+) .*restarting (.+) for the", journal, re.M))
    return [re.sub(r"ashlar-|@\d+", "", units) for _, units in sorted(found)]


class Upgrades(unittest.TestCase):
    def require_upgraded(self, hosts: list[Container]) -> None:
        upgrade = status(hosts[0])["upgrade"]
        self.assertEqual((upgrade["state"], upgrade["remaining"], upgrade["skipped"]), ("completed", 0, []))
        self.assertEqual(json.loads(hosts[0].run("ashlar host maintenance list --json")), [])
        for host in hosts:
            self.assertEqual(set(daemons(host).values()), {"/usr/bin/ashlar"}, host.name)
            self.assertNotIn("Failed with result", host.run("journalctl --boot --unit='ashlar-*' _PID=1"))
            eventually(lambda: host.run("test ! -e /etc/ashlar/credentials/upgrade.pem"))  # noqa: B023

    def test_three_hosts(self) -> None:
        with three_hosts() as hosts:
            provide_release(hosts)
            form_cluster(hosts, RELEASED)
            with verified_writes(hosts[0]) as loads:
                self.follow_the_manual(hosts)
                wait_for_writes(loads)
                self.upgrade_in_the_dashboard_with_faults(hosts, loads)

    def follow_the_manual(self, hosts: list[Container]) -> None:
        admin = hosts[0]
        self.assertIn("ashlar upgrade start", admin.type(f"apt install {NEW}"))
        self.assertEqual(status(admin)["level"], 7)
        refusal = admin.type("ashlar upgrade start", succeeds=False)
        self.assertIn("is not installed on host-2, host-3", refusal)
        self.assertIsNone(status(admin)["upgrade"])

        follow("docs/guide/upgrade.md", hosts)
        self.require_upgraded(hosts)
        self.assertEqual(restarts(hosts), [unit for unit in ("mds", "osd", "api", "gateway") for _ in hosts])
        levels = status(admin)
        self.assertEqual(levels["level"], levels["newest"])
        self.assertIn("Nothing to restart", admin.type("ashlar upgrade start"))
        self.close_open_attachments(admin)
        wait_until_healthy(admin)

    def close_open_attachments(self, admin: Container) -> None:
        """The release has opened them to every host. The targets stay open, because a secret cuts off their guests."""

        def advice() -> dict[str, str]:
            problems = json.loads(admin.run("ashlar health --json 2>/dev/null || true"))["problems"]
            return {it["subject"]: it["command"] for it in problems if it["code"] == "ATTACHMENT_OPEN"}

        over_nbd, targets = ["disk1", "over-nbd"], ["over-iscsi", "over-nvme"]
        eventually(lambda: self.assertCountEqual(advice(), over_nbd + targets))
        for volume in over_nbd:
            admin.type(advice()[volume])
        eventually(lambda: self.assertCountEqual(advice(), targets))
        admin.type("ashlar health mute ATTACHMENT_OPEN --for 1d")

    def upgrade_in_the_dashboard_with_faults(self, hosts: list[Container], loads: list[Load]) -> None:
        """The package is a new build of the same version, which only the agents can tell."""
        admin = hosts[0]
        provide_newer_package(hosts)
        for host in hosts:
            host.type("apt install /opt/newer.deb")
        dashboard = eventually(lambda: DashboardClient(admin, password_of(admin)))
        eventually(
            lambda: self.assertEqual([len(it["outdated"]) for it in dashboard.get("/upgrade")["hosts"]], [4] * 3)
        )
        eventually(lambda: dashboard.post("/upgrade", version=dashboard.get("/upgrade")["available"]))
        self.assertIn("is running", admin.type("ashlar upgrade start", succeeds=False))
        self.assertIn("under way", admin.type("ashlar upgrade finish", succeeds=False))

        until(admin, lambda upgrade: upgrade["remaining"] < 12)
        dashboard.post("/upgrade/pause")
        self.assertIn("has been paused", admin.type("ashlar upgrade status"))
        dashboard.post("/upgrade/cancel")
        admin.type("ashlar upgrade start --no-wait")
        admin.type("ashlar upgrade pause")
        dashboard.post("/upgrade/resume")

        # The clients' host has to stay up, so another one must be the coordinator. A new leader could change that, so
        # the metadata nodes go first.
        until(admin, lambda upgrade: upgrade["remaining"] <= 9)
        admin.type("systemctl stop ashlar-agent")
        upgrade = until(admin, lambda upgrade: upgrade["coordinator"] in ("host-2", "host-3"))
        admin.type("systemctl start ashlar-agent")
        (lost,) = (host for host in hosts if host.name == upgrade["coordinator"])
        lost.power_off(signal.SIGKILL)
        until(admin, lambda upgrade: upgrade["coordinator"] != lost.name and lost.name in waits_for(upgrade))
        wait_for_writes(loads)
        self.assertIn(lost.name, eventually(lambda: dashboard.get("/upgrade"))["upgrade"]["waiting"]["what"])

        admin.type("cp /etc/ashlar/gateway.toml /root && echo nonsense >>/etc/ashlar/gateway.toml")
        lost.boot()
        until(admin, lambda upgrade: "the gateway refused to restart" in waits_for(upgrade))
        wait_for_writes(loads)
        admin.type("cp /root/gateway.toml /etc/ashlar")
        admin.type("ashlar upgrade resume")
        upgrade = status(admin)["upgrade"]
        self.assertEqual((upgrade["state"], upgrade["skipped"]), ("completed", []))
        for host in hosts:
            self.assertEqual(set(daemons(host).values()), {"/usr/bin/ashlar"}, host.name)
        wait_until_healthy(admin)

    def test_two_sites_with_a_witness_and_a_hypervisor(self) -> None:
        with booted_hosts(6) as hosts:
            admin, witness, hypervisor = hosts[0], hosts[4], hosts[5]
            self.form_two_sites(hosts)
            with verified_writes(admin):
                for host in hosts:
                    host.type(f"apt install {NEW}")
                hypervisor.type("systemctl enable --now ashlar-agent")
                admin.type("ashlar upgrade start --no-wait")

                upgrade = until(admin, lambda upgrade: "on host-5 to restart" in waits_for(upgrade))
                self.assertIn("`systemctl restart ashlar-mds`", upgrade["waiting"]["advice"])
                health = "ashlar health || true"
                eventually(lambda: self.assertRegex(admin.run(health), r"UPGRADE_STALLED(?s:.*)host-5"))
                admin.type(health)
                witness.type("systemctl enable --now ashlar-agent")

                until(admin, lambda upgrade: upgrade["state"] == "completed")
                self.require_upgraded(hosts)
                expected = ["mds"] * 5 + ["osd"] * 4 + ["api"] * 4 + ["gateway"] * 5
                self.assertEqual(restarts(hosts), expected)
                self.assertNotIn("UPGRADE_STALLED", admin.type(health))
                admin.type("ashlar upgrade finish")

    def form_two_sites(self, hosts: list[Container]) -> None:
        admin, stores, witness, hypervisor = hosts[0], hosts[1:4], hosts[4], hosts[5]
        provide_release(hosts)
        for host in hosts:
            host.type(f"apt install {RELEASED}")
        options = "--hosts host-2,host-3,host-4 --witness host-5 --mds-nodes 5 --zone east"
        of_witness, *tokens = join_tokens(admin.type(f"ashlar init --address 10.0.0.1 {options} --start"))
        for host, token, zone in zip(stores, tokens, ("west", "east", "west"), strict=True):
            host.type(f"ashlar join {token} --zone {zone} --start")
        witness.type(f"ashlar join {of_witness} --witness --start")
        for host in (admin, *stores):
            host.type(f"ashlar osd create --disk {host.disk} --start")
        admin.type("ashlar pool create default --stretch")
        admin.type("ashlar pool create guests --stretch")
        (token,) = join_tokens(admin.type("ashlar host add host-6 --roles hypervisor --pool guests"))
        hypervisor.type(f"ashlar join {token} --zone west --start")
        admin.type("ashlar site status")
