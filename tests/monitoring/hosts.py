"""A cluster of three hosts, each with a directory and a loopback address of its own."""

import json
import mmap
import shlex
from pathlib import Path
from typing import Any

from .programs import Servers, run, until

BLOCK = 4096


class Hosts:
    """Host N has mds.N and osd.N. The first one also has the gateway, the API and a flash cache."""

    def __init__(self, servers: Servers) -> None:
        self.servers = servers

    def directory(self, host: int) -> Path:
        return self.servers.directory / f"host-{host}"

    def ashlar(self, line: str, host: int = 1) -> Any:
        return json.loads(run("ashlar", *shlex.split(line), "--json", "--cluster", self.directory(host)))

    def tenant(self, line: str) -> None:
        run("sh", "-c", f'. "$0" && ashlar --api {line}', self.directory(1) / "openrc")

    def start(self, host: int, *daemons: str) -> None:
        for daemon in daemons:
            config = self.directory(host) / f"{daemon}.toml"
            self.servers.start(f"host-{host}-{daemon}", "ashlar", daemon.split("-")[0], "--config", config)

    def create(self) -> None:
        run("ashlar", "init", "--address=127.0.0.1", "--name=host-1", "--dir", self.directory(1))
        self.start(1, "mds")
        for host in (2, 3):
            token = self.ashlar(f"host add host-{host} --roles mds,osd")["token"]
            run("ashlar", "join", token, f"--storage-address=127.0.0.{host}", "--dir", self.directory(host))
            self.ashlar(f"mds add {host} 127.0.0.{host}:7400", host)
            self.start(host, "mds")
        for host in (1, 2, 3):
            cache = f"--cache '{self.directory(host)}/cache' --cache-size 32MiB" if host == 1 else ""
            self.ashlar(f"osd create --size 128MiB --disk '{self.directory(host)}/disk' {cache}", host)
            self.start(host, f"osd-{host}")
        until(self.require_started)
        self.ashlar("pool create default --replicas 3")
        with (self.directory(1) / "api.toml").open("a") as config:
            config.write('\n[mirror]\nlisten = "127.0.0.1:7380"\n')
        self.start(1, "gateway", "api")
        until(lambda: self.ashlar("health"))

    def require_started(self) -> None:
        osds, nodes = self.ashlar("osd list"), self.ashlar("mds list")
        assert all(osd["up"] for osd in osds) and all(node["votes"] for node in nodes), (osds, nodes)

    def attach(self, volume: str, size: str) -> str:
        self.ashlar(f"volume create {volume} --size {size}")
        return str(until(lambda: self.ashlar(f"volume attach {volume}"))["uri"])

    def rot(self, host: int, pattern: int) -> None:
        """Flips a bit in each block of the running OSD's disk that is filled with `pattern`."""
        with (self.directory(host) / "disk").open("r+b") as file, mmap.mmap(file.fileno(), 0) as disk:
            blocks = [at for at in range(0, len(disk), BLOCK) if disk[at : at + BLOCK] == bytes([pattern]) * BLOCK]
            assert blocks, "the pattern is not on the disk"
            for at in blocks:
                disk[at] ^= 1
            disk.flush()
