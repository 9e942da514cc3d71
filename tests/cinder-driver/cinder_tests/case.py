"""Drives Cinder's API as its clients do. Every test must leave the driver's project in Ashlar empty."""

import re
import subprocess
import unittest
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

from . import initiator, stack
from .initiator import Json
from .stack import backend, cinder, site

FINAL = ("available", "in-use", "reserved", "gone", "error", "error_deleting", "error_extending", "error_managing")
HOST = "cinder@ashlar#default"


def post(kind: str, path: str = "", /, **body: object) -> str:
    return str(cinder.post(path or f"/{kind}s", json={kind: body}).json()[kind]["id"])


def show(kind: str, resource: str) -> Json:
    reply = cinder.get(f"/{kind}s/{resource}", raise_exc=False)
    return {"status": "gone"} if reply.status_code == 404 else dict(reply.json()[kind])


def act(volume: str, action: str, **arguments: object) -> None:
    cinder.post(f"/volumes/{volume}/action", json={action: arguments})


def backing(volume: str) -> Json:
    """Returns the volume's record in Ashlar's API."""
    [found] = backend.get(f"/volumes/detail?name=volume-{volume}").json()["volumes"]
    return dict(found)


def in_cluster(volume: str) -> Json:
    return dict(stack.ashlar("volume", "show", f"volume-{backing(volume)['id']}"))


def volume_type(specs: Json | None = None, qos: Json | None = None) -> str:
    extra_specs = {"pool_name": "default"} if specs is None else specs
    made = post("volume_type", "/types", name=str(uuid.uuid4()), extra_specs=extra_specs)
    if qos:
        cinder.get(f"/qos-specs/{post('qos_specs', '/qos-specs', name=made, **qos)}/associate?vol_type_id={made}")
    return made


def qemu_io(connection: Json, command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(("qemu-io", "-c", command, initiator.image_name(connection)), capture_output=True, text=True)


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self._log_start = len(site.log("cinder-volume"))
        before = stack.leftovers()
        self.addCleanup(lambda: self.assertEqual(stack.leftovers(), before))

    def expect(self, kind: str, resource: str, status: str = "available") -> Json:
        seen: Json = {}

        def is_final() -> bool:
            seen.update(show(kind, resource))
            return seen["status"] in FINAL

        site.wait(f"{kind} {resource}", is_final)
        self.assertEqual(seen["status"], status)
        return seen

    def expect_log(self, text: str) -> None:
        """Waits until cinder-volume has finished a request with this error."""
        line = re.compile(f"Exception during message handling: .*{re.escape(text)}")
        site.wait(f"{text!r} in the log", lambda: line.search(site.log("cinder-volume"), self._log_start))

    def begin(self, kind: str, path: str = "", /, **body: object) -> str:
        resource = post(kind, path, **body)
        self.addCleanup(self.delete, kind, resource)
        return resource

    def create(self, kind: str, path: str = "", /, **body: object) -> str:
        return str(self.expect(kind, self.begin(kind, path, **body))["id"])

    def volume(self, size: int = 1, **body: object) -> str:
        return self.create("volume", size=size, **body)

    def group(self, member_type: str, is_consistent: bool = True) -> str:
        specs = {"consistent_group_snapshot_enabled": "<is> True"} if is_consistent else {}
        group_type = post("group_type", name=str(uuid.uuid4()), group_specs=specs)
        return self.create("group", group_type=group_type, volume_types=[member_type])

    def member(self, group: str, member_type: str) -> str:
        """Creates a volume that is deleted with its group."""
        return str(self.expect("volume", post("volume", size=1, group_id=group, volume_type=member_type))["id"])

    def begin_group_copy(self, **source: str) -> str:
        group: str = cinder.post("/groups/action", json={"create-from-src": source}).json()["group"]["id"]
        self.addCleanup(self.delete, "group", group)
        return group

    def delete(self, kind: str, resource: str) -> None:
        if kind == "group":
            cinder.post(f"/groups/{resource}/action", json={"delete": {"delete-volumes": True}}, raise_exc=False)
        else:
            cinder.delete(f"/{kind}s/{resource}", raise_exc=False)
        self.expect(kind, resource, "gone")

    def attach(self, volume: str, host: str = "one", server: str | None = None) -> Json:
        """Returns the connection's properties."""
        request = {"volume_uuid": volume, "connector": initiator.connector(host) | {"mountpoint": "/dev/vdb"}}
        if server:
            request["instance_uuid"] = server
        attachment = cinder.post("/attachments", json={"attachment": request}).json()["attachment"]
        connection: Json = attachment["connection_info"]
        self.addCleanup(self.detach, connection)
        cinder.post(f"/attachments/{attachment['id']}/action", json={"os-complete": None})
        return connection

    def detach(self, connection: Json) -> None:
        as_nova = {"X-Service-Token": cinder.get_token()}
        reply = cinder.delete(f"/attachments/{connection['attachment_id']}", headers=as_nova, raise_exc=False)
        self.assertIn(reply.status_code, (200, 404), reply.text)

    @contextmanager
    def connected(self, volume: str) -> Iterator[Json]:
        """Uses the older calls, which leave no attachment in Cinder."""
        host = initiator.connector("one")
        reply = cinder.post(f"/volumes/{volume}/action", json={"os-initialize_connection": {"connector": host}})
        yield reply.json()["connection_info"]["data"]
        act(volume, "os-terminate_connection", connector=host)

    def io(self, connection: Json, command: str) -> None:
        result = qemu_io(connection, command)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)

    def assert_locked_out(self, connection: Json) -> None:
        self.assertIn("Failed to log in", qemu_io(connection, "write 0 4k").stderr)

    def write(self, volume: str, pattern: int) -> None:
        with self.connected(volume) as connection:
            self.io(connection, f"write -P {pattern} 0 64k")

    def assert_holds(self, volume: str, pattern: int) -> None:
        with self.connected(volume) as connection:
            self.io(connection, f"read -P {pattern} 0 64k")
