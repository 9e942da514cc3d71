"""Keeps one volume for each front end of host-1's gateway under verified writes."""

import json
import re
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager

from checks import eventually
from container import Container
from loads import BLOCKS, STRIDE, Disk, Load, disk_of, iscsi, nbd, nvme, running
from testbed import NBD_PORT
from vhost_client import VhostClient

ISCSI_PORTAL, NVME_PORTAL = "10.0.0.1:3260", "10.0.0.1:4420"


@contextmanager
def _vhost_user(host: Container, path: str) -> Iterator[Disk]:
    with closing(VhostClient(host.root / path.lstrip("/"))) as client:
        yield disk_of(client.read, client.write)


def verified_writes(host: Container) -> AbstractContextManager[list[Load]]:
    """The NBD and vhost-user clients fail if their connections are closed. ublk would need a kernel module."""
    tables = f'[iscsi]\\nlisten = "{ISCSI_PORTAL}"\\n[nvme]\\nlisten = "{NVME_PORTAL}"\\n'
    host.type(f"printf '{tables}' >>/etc/ashlar/gateway.toml && systemctl restart ashlar-gateway")

    def attach(name: str, options: str = "") -> str:
        host.type(f"ashlar volume create over-{name} --size {BLOCKS * STRIDE}")
        return eventually(lambda: host.type(f"ashlar volume attach over-{name} --gateway {host.name} {options}"))

    def find(pattern: str, printed: str) -> str:
        found = re.search(pattern, printed)
        assert found, printed
        return found[0]

    attach("nbd")
    path = find(r"/\S+\.sock", attach("vhost", "--vhost-user"))
    url = find(r"iscsi://\S+", attach("iscsi", "--iscsi"))
    attach("nvme", "--nvme")
    (subsystem,) = json.loads(host.run("ashlar nvme subsystems --json"))
    eventually(
        lambda: host.run(f"test -S {path} && qemu-io -r -f raw -c 'read 0 4k' nbd://127.0.0.1:{NBD_PORT}/over-nbd")
    )
    return running(
        Load("NBD", lambda: nbd(NBD_PORT, "over-nbd"), may_reconnect=False),
        Load("vhost-user", lambda: _vhost_user(host, path), may_reconnect=False),
        Load("iSCSI", lambda: iscsi(url), may_reconnect=False),
        Load("NVMe/TCP", lambda: nvme(NVME_PORTAL, subsystem["nqn"]), may_reconnect=True),
    )
