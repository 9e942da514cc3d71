"""NVMe/TCP subsystems: one that two hosts share under a reservation, and one with keys."""

import random
from collections.abc import Callable
from typing import Any, TypeVar

from checks import BLOCK, eventually, require, require_preserved, require_same_bytes
from cluster import Cluster
from nvme_client import CONNECT_INVALID_HOST, RESERVATION_CONFLICT, Queue, StatusError, io_queue

T = TypeVar("T")
HOLDER, STANDBY, UNLISTED = (f"nqn.2026-01.test.release:{name}" for name in ("holder", "standby", "unlisted"))
KEYS = {HOLDER: 0x1122334455667788, STANDBY: 0x0102030405060708}
LENGTH = 2 * BLOCK


class NvmeData:
    """The constructor registers both hosts and reserves the volume, with the running gateway."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        for volume in ("reserved", "keyed"):
            cluster.json("volume", "create", volume, "--size", "1MiB")
        cluster.json("volume", "attach", "keyed", "--nvme", "--host-nqn", HOLDER, "--dhchap-mutual", "--tls")
        for host in KEYS:
            self._nqn = cluster.json("volume", "attach", "reserved", "--nvme", "--shared", "--host-nqn", host)["nqn"]
        self._run(HOLDER, lambda queue: queue.register(KEYS[HOLDER]))
        self._run(STANDBY, lambda queue: queue.register(KEYS[STANDBY]))
        self._run(HOLDER, lambda queue: queue.reserve(KEYS[HOLDER]))
        self._write(HOLDER)
        self._reports = self._shown()
        self._require_holder(HOLDER, STANDBY)

    def _shown(self) -> dict[str, Any]:
        # `ashlar up` picks another port if this one is taken while the gateway is down.
        subsystems = [{**subsystem, "portals": []} for subsystem in self._cluster.json("nvme", "subsystems")]
        return {"subsystems": subsystems, "reservations": self._cluster.json("nvme", "reservations")}

    def _run(self, host: str, commands: Callable[[Queue], T]) -> T:
        """Retries, because a gateway that has just started may not know its subsystems yet."""
        return eventually(lambda: self._run_once(host, commands))

    def _run_once(self, host: str, commands: Callable[[Queue], T]) -> T:
        (subsystem,) = (it for it in self._cluster.json("nvme", "subsystems") if it["volume"] == "reserved")
        require(subsystem["portals"], "the subsystem has no portal")
        try:
            with io_queue(subsystem["portals"][0], self._nqn, host) as queue:
                return commands(queue)
        except ConnectionError as error:
            raise AssertionError(f"the gateway does not serve {self._nqn}") from error

    def _write(self, host: str) -> None:
        self._contents = random.Random(host).randbytes(LENGTH)
        self._run(host, lambda queue: queue.write(self._contents))

    def _require_write_refused(self, host: str, expected: int) -> None:
        def is_refused() -> bool:
            try:
                self._run_once(host, lambda queue: queue.write(bytes(LENGTH)))
            except StatusError as error:
                if error.status != expected:
                    raise
                return True
            return False

        # Only other errors are retried, so a single write that succeeds fails the test.
        require(eventually(is_refused), f"{host} could write to the reserved volume")

    def _require_holder(self, holder: str, other: str) -> None:
        (reservation,) = self._cluster.json("nvme", "reservations", "reserved")
        holders = [(it["host_nqn"], int(it["key"], 16)) for it in reservation["registrants"] if it["holder"]]
        require_preserved("the holders of the reservation", holders, [(holder, KEYS[holder])])
        self._run(holder, lambda queue: queue.write(queue.read(LENGTH)))
        self._require_write_refused(other, RESERVATION_CONFLICT)
        self._require_write_refused(UNLISTED, CONNECT_INVALID_HOST)
        require_same_bytes("the reserved volume", self._run(other, lambda queue: queue.read(LENGTH)), self._contents)

    def verify(self) -> None:
        require_preserved("`nvme`", self._shown(), self._reports)
        self._require_holder(HOLDER, STANDBY)

    def continue_working(self) -> None:
        """The standby host preempts the holder, which needs both stored keys."""
        self._run(STANDBY, lambda queue: queue.reserve(KEYS[STANDBY], preempted_key=KEYS[HOLDER]))
        self._write(STANDBY)
        self._require_holder(STANDBY, HOLDER)
