"""The image cache with a real Glance and real OSDs."""

import os
import subprocess
import unittest

from cloud import ashlar, services
from keystoneauth1.exceptions import BadRequest

from . import stack
from .stack import api, site


def cached():
    return [(one["image"], one["state"], one["clones"]) for one in ashlar.command("image-cache", "list")]


class ImageCache(unittest.TestCase):
    def setUp(self):
        ashlar.command("image-cache", "clear")
        self.data = os.urandom(8 << 20)
        self.image = services.upload_image(self.data, "raw")
        self.stored = site.directory / "files" / self.image

    def check_and_delete(self, volume):
        self.assertTrue(stack.read(volume, len(self.data) + 4096) == self.data + bytes(4096), "the data differs")
        api.delete(f"/volumes/{volume}")

    def test_the_second_volume_needs_no_download_and_outlives_the_cache(self):
        first = stack.create("volume", size=2, imageRef=self.image)
        self.stored.unlink()
        second = stack.create("volume", size=1, imageRef=self.image)
        self.assertEqual(cached(), [(self.image, "ready", 2)])
        stack.follow("The image cache", IMAGE=self.image)
        self.assertEqual(cached(), [])
        self.check_and_delete(first)
        self.check_and_delete(second)

    def test_an_image_that_became_private_is_refused_to_other_projects(self):
        keystone = services.client(services.KEYSTONE)
        project = keystone.post("/projects", json={"project": {"name": "other"}}).json()["project"]["id"]
        [role] = keystone.get("/roles?name=member").json()["roles"]
        keystone.put(f"/projects/{project}/users/{keystone.get_user_id()}/roles/{role['id']}")
        other = services.client(ashlar.VOLUMES, services.ADMIN | {"project_name": "other"})
        request = {"volume": {"size": 1, "imageRef": self.image}}
        stack.wait_until_available("volume", other.post("/volumes", json=request).json()["volume"]["id"])
        services.client(services.GLANCE).patch(
            f"/v2/images/{self.image}",
            json=[{"op": "replace", "path": "/visibility", "value": "private"}],
            headers={"Content-Type": "application/openstack-images-v2.1-json-patch"},
        )
        self.assertEqual(cached(), [(self.image, "ready", 1)])
        self.assertRaises(BadRequest, other.post, "/volumes", json=request)

    def test_the_api_is_killed_during_the_download(self):
        def copies():
            return [one for one in ashlar.command("volume", "list") if one["name"].startswith("image-cache-")]

        site.wait("earlier copies to be deleted", lambda: not copies())
        # Glance stalls when it has read the first half from this pipe.
        self.stored.unlink()
        os.mkfifo(self.stored)
        volume = stack.begin("volume", size=1, imageRef=self.image)
        with self.stored.open("wb") as pipe:
            pipe.write(self.data[: 4 << 20])
            site.wait("the copy to be attached", lambda: [one for one in copies() if one["state"] == "attached"])
            self.stored.unlink()
            self.stored.write_bytes(self.data)
            stack.restart_api()
        stack.wait_until_available("volume", volume)
        self.assertEqual(cached(), [(self.image, "ready", 1)])
        self.assertEqual(stack.metric("image_cache_bytes"), 1 << 30)
        site.wait("the partial copy to be deleted", lambda: len(copies()) == 1)
        self.check_and_delete(volume)

    def test_cached_images_do_not_keep_a_pool(self):
        ashlar.command("pool", "create", "spare", "--replicas=3")
        api.post("/types", json={"volume_type": {"name": "spare", "extra_specs": {"pool_name": "spare"}}})
        volume = stack.create("volume", size=1, imageRef=self.image, volume_type="spare")
        for refused in ("pool delete spare", "image-cache clear --pool typo", "image-cache clear --image typo"):
            self.assertRaises(subprocess.CalledProcessError, ashlar.command, *refused.split())
        self.assertEqual(ashlar.command("image-cache", "clear", "--pool=default"), {"deleted": []})
        self.assertEqual(cached(), [(self.image, "ready", 1)])
        api.delete(f"/volumes/{volume}")
        ashlar.command("pool", "delete", "spare")
        self.assertEqual(cached(), [])
