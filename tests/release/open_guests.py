"""Guests on attachments that 0.4.0 has opened to every host, which level 8 no longer does by default."""

import json
import shlex
from contextlib import AbstractContextManager
from typing import Any

from checks import eventually, require
from cluster import Cluster
from loads import BLOCKS, STRIDE, Load, iscsi, nbd, nvme, running

OVER_NBD, TARGETS = "open-nbd", {"open-iscsi", "open-nvme"}


class OpenGuests:
    """The constructor attaches a volume over each protocol, with the installed binary and without options."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._attach(OVER_NBD)
        self._url = self._attach("open-iscsi", "--iscsi")["uri"]
        self._nqn = self._attach("open-nvme", "--nvme")["nqn"]

    def _attach(self, volume: str, *options: str) -> Any:
        self._cluster.json("volume", "create", volume, "--size", str(BLOCKS * STRIDE))
        return self._cluster.json("volume", "attach", volume, *options)

    def _portal(self) -> str:
        (subsystem,) = (it for it in self._cluster.json("nvme", "subsystems") if it["nqn"] == self._nqn)
        return str(subsystem["portals"][0])

    def connected(self) -> AbstractContextManager[list[Load]]:
        """The guests write for the duration of a `with` block, and fail at their first error."""
        return running(
            Load("NBD", lambda: nbd(self._cluster.nbd_port, OVER_NBD), may_reconnect=False),
            Load("iSCSI", lambda: iscsi(self._url), may_reconnect=False),
            Load("NVMe/TCP", lambda: nvme(self._portal(), self._nqn), may_reconnect=False),
        )

    def reported(self) -> dict[str, str]:
        """Returns the attachments that health names as open, each with the command that closes it."""
        problems = json.loads(self._cluster.run("health", "--json").stdout)["problems"]
        return {it["subject"]: it["command"] for it in problems if it["code"] == "ATTACHMENT_OPEN" and it["subject"]}

    def close_all_but(self, spared: set[str]) -> set[str]:
        """Runs the commands that health prints, and returns the attachments that they have closed."""
        closed: set[str] = set()

        def close() -> None:
            reported = self.reported()
            for name in reported.keys() - spared - closed:
                self._cluster.json(*shlex.split(reported[name])[1:])
                closed.add(name)
            require(reported.keys() == spared, f"health names {sorted(reported)} instead of {sorted(spared)}")

        eventually(close)
        return closed

    def require_targets_closed(self) -> None:
        for name, connection in (("iSCSI", iscsi(self._url)), ("NVMe/TCP", nvme(self._portal(), self._nqn))):
            try:
                with connection as disk:
                    disk.holds(0, 0)
            except (AssertionError, ConnectionError):
                continue
            raise AssertionError(f"the {name} target still admits a host without a secret")
