"""Prepares and checks resources through the volume API."""

import functools
import subprocess
import tempfile
import unittest
from typing import Any

from cloud import ashlar, services

from .browser import Horizon
from .stack import MEMBER, site

Json = dict[str, Any]

VOLUMES = ("/project/volumes/", "volumes")
IMAGE_BYTE = 7

admin = services.client(ashlar.VOLUMES, additional_headers=ashlar.VERSION)
member = services.client(ashlar.VOLUMES, MEMBER, additional_headers=ashlar.VERSION)


@functools.cache
def image() -> str:
    return services.upload_image(bytes([IMAGE_BYTE]) * 65536, "raw")


@functools.cache
def horizon(is_admin: bool) -> Horizon:
    return Horizon(services.ADMIN if is_admin else MEMBER)


def named(kind: str, name: str) -> str:
    [found] = (row for row in admin.get(f"/{kind}s?all_tenants=1").json()[f"{kind}s"] if row["name"] == name)
    return str(found["id"])


def volume_type(name: str, **specs: str) -> str:
    request = {"volume_type": {"name": name, "extra_specs": specs}}
    return str(admin.post("/types", json=request).json()["volume_type"]["id"])


class Case(unittest.TestCase):
    def expect(self, kind: str, resource: str, status: str = "available", **wanted: object) -> Json:
        """Waits until no task changes the resource, and compares its fields."""
        seen: Json = {}

        def is_final() -> bool:
            reply = admin.get(f"/{kind}s/{resource}", raise_exc=False)
            seen.update({"status": "gone"} if reply.status_code == 404 else reply.json()[kind])
            return seen["status"] in (status, "available", "gone") or "error" in seen["status"]

        site.wait(f"{kind} {resource}", is_final)
        self.assertEqual({key: seen[key] for key in ("status", *wanted)}, {"status": status, **wanted})
        return seen

    def created(self, kind: str, name: str, **wanted: object) -> str:
        """Returns the id of a resource that a client has just created."""
        resource = named(kind, name)
        if kind == "volume":
            self.addCleanup(admin.delete, f"/volumes/{resource}?cascade=true", raise_exc=False)
        self.expect(kind, resource, "available", **wanted)
        return resource

    def volume(self, name: str, **properties: str) -> str:
        member.post("/volumes", json={"volume": {"name": name, "size": 1, **properties}})
        return self.created("volume", name)

    def assert_holds_image(self, volume: str) -> None:
        with tempfile.TemporaryDirectory(dir=site.directory) as directory:
            ashlar.command("volume", "export", f"volume-{volume}", f"{directory}/copy.qcow2")
            self.assert_is_image(f"{directory}/copy.qcow2")

    def assert_is_image(self, path: str) -> None:
        subprocess.check_output(("qemu-io", "-f", "qcow2", "-c", f"read -P {IMAGE_BYTE} 0 64k", path))


class BrowserCase(Case):
    is_admin = False

    def setUp(self) -> None:
        self.ui = horizon(self.is_admin)
        self.ui.page.goto("about:blank")

    def tearDown(self) -> None:
        (site.logs / f"{self.id()}.html").write_text(self.ui.page.content())
