"""A cluster as in docs/guide/sites.md, with one network namespace for each host and one volume in each site."""

import json
import subprocess
from contextlib import ExitStack, redirect_stdout
from pathlib import Path
from typing import Any

from cloud.processes import TIMEOUT_SECONDS, Site

from .guest import VOLUME_BYTES, Guest
from .links import EAST, WEST, WITNESS, ip


class Host:
    def __init__(self, number: int, location: str, processes: Site, stack: ExitStack) -> None:
        self.name = f"host-{number}"
        self.address = f"192.0.2.{number}"
        self.location = location
        self.directory = processes.directory / self.name
        self._processes = processes
        self._running: list[str] = []
        self._command = ("ip", "netns", "exec", self.name, "env", f"ASHLAR_CLUSTER={self.directory}", "ashlar")
        ip(f"netns add {self.name}")
        stack.callback(ip, f"netns delete {self.name}")
        ip(f"link add {self.name} master {location} up type veth peer name eth0 netns {self.name}")
        stack.callback(ip, f"link delete {self.name}")
        for line in ("link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up"):
            ip(f"-netns {self.name} {line}")
        stack.callback(self.kill)

    def ashlar(self, line: str) -> Any:
        command = (*self._command, "--json", *line.split())
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)
        if done.returncode != 0:
            raise RuntimeError(f"ashlar {line} failed on {self.name}: {done.stdout}{done.stderr}")
        return json.loads(done.stdout)

    def start(self, *kinds: str) -> None:
        for kind in kinds:
            for config in self.directory.glob(f"{kind}*.toml"):
                name = f"{self.name}-{config.stem}"
                # Its progress message would break the tables.
                with redirect_stdout(None):
                    self._processes.start(name, *self._command, kind, "--config", config)
                self._running.append(name)

    def kill(self) -> None:
        while self._running:
            self._processes.kill(self._running.pop())


class Cluster:
    def __init__(self, copies: int, processes: Site, stack: ExitStack) -> None:
        self._processes = processes
        locations = enumerate([EAST, WEST] * copies + [WITNESS], 1)
        self._hosts = [Host(number, location, processes, stack) for number, location in locations]
        self._install()
        self.guests = {site: Guest(site, self._attach(site)) for site in (EAST, WEST)}

    def hosts_in(self, location: str) -> list[Host]:
        return [host for host in self._hosts if host.location == location]

    def _install(self) -> None:
        first, *others, witness = self._hosts
        names = ",".join(host.name for host in others)
        plan = f"--hosts {names} --witness {witness.name} --mds-nodes {len(self._hosts)}"
        created = first.ashlar(f"init --name {first.name} --zone {EAST} {plan} --dir {first.directory}")
        tokens = {invited["name"]: invited["token"] for invited in created["hosts"]}
        first.start("mds")
        for host in (*others, witness):
            place = "--witness" if host is witness else f"--zone {host.location}"
            host.ashlar(f"join {tokens[host.name]} {place} --dir {host.directory}")
            host.start("mds")
        for host in (first, *others):
            host.ashlar(f"osd create --disk {host.directory}/disk --size 1GiB")
            host.start("osd", "gateway")
        self._processes.wait("the OSDs", lambda: all(osd["up"] for osd in first.ashlar("status")["osds"]))
        first.ashlar("pool create default --stretch")

    def _attach(self, site: str) -> Path:
        host = self.hosts_in(site)[0]
        host.ashlar(f"volume create {site} --size {VOLUME_BYTES}")
        host.ashlar(f"volume attach {site} --gateway {host.name}")
        return host.directory / "nbd.sock"

    def wait_for_copies(self, site: str) -> None:
        def are_in_sync() -> bool:
            pgs = self.hosts_in(site)[0].ashlar("status")["pgs"]
            return bool(pgs["active"] == pgs["total"])

        self._processes.wait("all copies to be in sync", are_in_sync)

    def settle(self) -> None:
        """Waits until all copies are in sync, all nodes vote, and the east has the leader and the primaries."""
        ashlar = self._hosts[0].ashlar

        def is_settled() -> bool:
            status = ashlar("status")
            sites = status["sites"]
            western_osds = (osd["id"] for osd in status["osds"] if osd["zone"] == WEST)
            return bool(
                status["pgs"]["active"] == status["pgs"]["total"]
                and all(site["voters_up"] == len(site["hosts"]) for site in sites["sites"])
                and all(witness["up"] and witness["votes"] for witness in sites["witnesses"])
                and any(status["mds_leader"].startswith(f"{host.address}:") for host in self.hosts_in(EAST))
                and not any(ashlar(f"explain osd {osd}")["leads"] for osd in western_osds)
            )

        self._processes.wait("the cluster to settle", is_settled)

    def verify(self) -> None:
        """The guests read only their own site's copies, so a scrub compares those with the others."""
        for guest in self.guests.values():
            guest.verify()
        scrub = self._hosts[0].ashlar("scrub --deep --wait")
        if not scrub["chunks"] or scrub["mismatches"] or scrub["bad_blocks"] or scrub["degraded_pgs"]:
            raise RuntimeError(f"the scrub did not find all copies equal: {scrub}")
