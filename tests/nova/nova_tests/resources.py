"""Volumes and servers, as a member of a project uses them."""

import json
import re
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Self
from xml.etree import ElementTree

from cloud import ashlar
from keystoneauth1.adapter import Adapter
from keystoneauth1.exceptions import NotFound
from machine.guest import Machine

from .console import EXTENT_BYTES, Console, Disk
from .stack import FLAVOR, admin_nova, hosts, nova, site, volumes


def show(service: Adapter, kind: str, identifier: str) -> Any:
    with suppress(NotFound):
        return service.get(f"/{kind}s/{identifier}").json()[kind]
    return {"status": "deleted"}


def wait_for_status(service: Adapter, kind: str, identifier: str, status: str) -> None:
    def is_reached() -> bool:
        record = show(service, kind, identifier)
        if record["status"].lower().startswith("error") and status != "deleted":
            raise AssertionError(f"the {kind} has failed: {record}")
        return record["status"] == status and not record.get("OS-EXT-STS:task_state")

    site.wait(f"{kind} {identifier} to be {status}", is_reached)


def create(kind: str, **fields: object) -> str:
    """Creates a volume, snapshot or backup, and returns its id once it is available."""
    identifier: str = volumes.post(f"/{kind}s", json={kind: fields}).json()[kind]["id"]
    wait_for_status(volumes, kind, identifier, "available")
    return identifier


@dataclass(frozen=True)
class Volume:
    id: str

    @classmethod
    def create(cls, size: int = 1, **fields: str) -> Self:
        return cls(create("volume", size=size, **fields))

    def show(self) -> Any:
        return show(volumes, "volume", self.id)

    def attachments(self) -> list[Any]:
        rows = volumes.get(f"/attachments?volume_id={self.id}").json()["attachments"]
        return [show(volumes, "attachment", row["id"]) for row in rows]

    def target(self) -> Any:
        [target] = (row for row in ashlar.command("iscsi", "targets") if self.id in row["volume"])
        return target

    def read(self, offset: int, passphrase: str = "") -> bytes:
        """Reads an extent of a detached volume over NBD, which involves neither Nova nor iSCSI."""
        request = {"volume_uuid": self.id, "connector": {"host": "test"}, "mode": "ro"}
        attachment = volumes.post("/attachments", json={"attachment": request}).json()["attachment"]
        info = attachment["connection_info"]
        source = {"driver": "nbd", "host": info["hosts"][0], "port": info["ports"][0], "export": info["name"]}
        if passphrase:
            source = {"driver": "luks", "key-secret": "key", "file": source}
        extent = json.dumps({"driver": "raw", "offset": offset, "size": EXTENT_BYTES, "file": source})
        copy = site.directory / "extent"
        secret = f"--object=secret,id=key,data={passphrase}"
        subprocess.check_call(("qemu-img", "convert", secret, f"json:{extent}", copy))
        volumes.delete(f"/attachments/{attachment['id']}")
        return copy.read_bytes()


@dataclass(frozen=True)
class Server:
    id: str

    @classmethod
    def boot(cls, volume: Volume, host: Machine) -> Self:
        """Only an administrator may name a host, so each host is an availability zone."""
        disk = {"uuid": volume.id, "source_type": "volume", "destination_type": "volume", "boot_index": 0}
        request = {
            "name": "second",
            "flavorRef": FLAVOR,
            "networks": "none",
            "availability_zone": host.name,
            "block_device_mapping_v2": [disk | {"delete_on_termination": True}],
        }
        server = cls(nova.post("/servers", json={"server": request}).json()["server"]["id"])
        server.wait_until_active()
        return server

    def wait_until_active(self) -> None:
        wait_for_status(admin_nova, "server", self.id, "ACTIVE")

    def act(self, action: str, **arguments: object) -> None:
        nova.post(f"/servers/{self.id}/action", json={action: arguments})
        self.wait_until_active()

    def delete(self) -> None:
        nova.delete(f"/servers/{self.id}")
        wait_for_status(nova, "server", self.id, "deleted")

    def host(self) -> Machine:
        return hosts[show(admin_nova, "server", self.id)["OS-EXT-SRV-ATTR:host"]]

    def other_host(self) -> Machine:
        [other] = set(hosts.values()) - {self.host()}
        return other

    def root(self) -> Volume:
        rows = nova.get(f"/servers/{self.id}/os-volume_attachments").json()["volumeAttachments"]
        return Volume(min(rows, key=lambda row: row["device"])["volumeId"])

    def attach(self, volume: Volume) -> Disk:
        request = {"volumeAttachment": {"volumeId": volume.id}}
        self._wait_for_action(nova.post(f"/servers/{self.id}/os-volume_attachments", json=request))
        return self.disk(volume)

    def detach(self, volume: Volume) -> None:
        self._wait_for_action(nova.delete(f"/servers/{self.id}/os-volume_attachments/{volume.id}"))

    def extend(self, volume: Volume, size: int) -> None:
        """Asks only Ashlar, and waits until Nova has handled its event."""

        def extensions() -> set[str]:
            rows = nova.get(f"/servers/{self.id}/os-instance-actions").json()["instanceActions"]
            return {row["request_id"] for row in rows if row["action"] == "extend_volume"}

        earlier = extensions()
        volumes.post(f"/volumes/{volume.id}/action", json={"os-extend": {"new_size": size}})
        site.wait("Ashlar to notify Nova", lambda: extensions() - earlier)
        self._wait_for_request((extensions() - earlier).pop())

    def console(self) -> Console:
        source = self._device("serial/source")
        console = Console((source["host"], int(source["service"])))
        console.wait_for_boot()
        return console

    def disk(self, volume: Volume) -> Disk:
        return self.console().disks()[volume.id]

    def host_device(self, volume: Volume) -> str:
        return self._device(f"disk[serial='{volume.id}']/source")["dev"]

    def wait_for_two_paths(self, volume: Volume) -> None:
        host, command = self.host(), f"dmsetup status {self.host_device(volume)}"
        site.wait("two active paths", lambda: len(re.findall(r"\d+:\d+ A ", host.run(command))) == 2)

    def _device(self, path: str) -> dict[str, str]:
        # This file has what `virsh dumpxml` prints, which is slow to start.
        name = show(admin_nova, "server", self.id)["OS-EXT-SRV-ATTR:instance_name"]
        status = ElementTree.fromstring(self.host().run(f"cat /run/libvirt/qemu/{name}.xml"))
        [element] = status.findall(f"domain/devices/{path}")
        return element.attrib

    def _wait_for_action(self, response: Any) -> None:
        self._wait_for_request(response.headers["x-openstack-request-id"])

    def _wait_for_request(self, request: str) -> None:
        def events() -> Any:
            action = admin_nova.get(f"/servers/{self.id}/os-instance-actions/{request}").json()["instanceAction"]
            return [event for event in action["events"] if event["result"]]

        site.wait(f"the compute host to finish {request}", events)
        for event in events():
            if event["result"] != "Success":
                raise AssertionError(f"{event['event']} failed: {event['details']}\n{event['traceback']}")
