"""Glance's Cinder store on the volume API, set up as the manual says."""

import os
import subprocess
import unittest
from typing import Any

from cloud import ashlar, services

from . import stack
from .stack import api, site

glance = services.client(services.GLANCE)
store = services.client(ashlar.VOLUMES, stack.GLANCE_USER)


def image_volumes(image: str) -> list[dict[str, Any]]:
    return list(store.get(f"/volumes/detail?name=image-{image}").json()["volumes"])


def is_cached(image: str) -> bool:
    return any(one["image"] == image for one in ashlar.command("image-cache", "list"))


@unittest.skipUnless(os.access("/dev/fuse", os.W_OK), "the stand-in for the iSCSI initiator needs /dev/fuse")
class CinderStore(unittest.TestCase):
    def setUp(self) -> None:
        self.data = os.urandom(4 << 20)

    def check_and_delete(self, volume: str) -> None:
        self.assertTrue(stack.read(volume, len(self.data) + 4096) == self.data + bytes(4096), "the data differs")
        api.delete(f"/volumes/{volume}")

    def test_a_raw_image_is_stored_downloaded_cloned_and_deleted(self) -> None:
        self.data += b"not a whole sector"
        image = services.upload_image(self.data, "raw", "ashlar")
        self.assertTrue(glance.get(f"/v2/images/{image}/file").content == self.data, "the download differs")
        site.wait("Glance to detach", lambda: [one["status"] for one in image_volumes(image)] == ["available"])
        name = f"volume-{image_volumes(image)[0]['id']}"

        clones = [stack.begin("volume", size=size, imageRef=image) for size in (1, 2, 1)]
        for clone in clones:
            stack.wait_until_available("volume", clone)
            self.assertIn(name, str(ashlar.command("volume", "show", f"volume-{clone}")["origin"]))
        self.assertFalse(is_cached(image))
        self.assertEqual(len(ashlar.command("snapshot", "list", name)), 1)

        glance.delete(f"/v2/images/{image}")
        site.wait("the image volume to be deleted", lambda: not image_volumes(image))
        # Its snapshot is Ashlar's own, and must not earn it a week in the bin.
        binned = [one for one in ashlar.command("bin", "list") if one["name"] == name]
        self.assertEqual([(one["snapshots"], one["purged_when_full"]) for one in binned], [(0, True)])
        for clone in clones:
            self.check_and_delete(clone)

    def test_a_qcow2_image_is_converted(self) -> None:
        raw, qcow2 = site.directory / "image.raw", site.directory / "image.qcow2"
        raw.write_bytes(self.data)
        subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", "qcow2", raw, qcow2], check=True)
        image = services.upload_image(qcow2.read_bytes(), "qcow2", "ashlar")
        self.check_and_delete(stack.create("volume", size=1, imageRef=image))
        self.assertTrue(is_cached(image))

    def test_a_volume_that_only_claims_to_hold_an_image_is_not_cloned(self) -> None:
        image = services.upload_image(self.data, "raw")
        claim = {"glance_image_id": image, "image_owner": glance.get_project_id()}
        other = stack.create("volume", size=1, metadata=claim)
        api.post(f"/volumes/{other}/action", json={"os-update_readonly_flag": {"readonly": True}})
        self.check_and_delete(stack.create("volume", size=1, imageRef=image))
        api.delete(f"/volumes/{other}")
