"""Volumes from images that servers boot from, and images of volumes, with each of the three clients. The image service is a stand-in, glance.py."""

import pathlib
import random
import subprocess
import tempfile
import unittest
import uuid

from cinderclient import client
from clients import LATEST, SDK, ask, attached, cinder, nbd_url, osc, session_of_nova, until, write

STORAGE = SDK.block_storage
MIB = 1 << 20


def qemu_img(*words):
    done = subprocess.run(['qemu-img', *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f'{words}: {done.stdout}{done.stderr}'


class Images(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder, self.server = pathlib.Path(folder.name), str(uuid.uuid4())
        # With a hole, which a qcow2 image leaves out, text, which it can compress, and an end within a block of the volume.
        noise = random.Random(self.id()).randbytes
        self.raw = self.folder / 'disk.raw'
        self.raw.write_bytes(noise(2 * MIB) + bytes(3 * MIB) + noise(MIB // 2).hex().encode() + noise(MIB + 512))

    def qcow2(self, *options):
        path = self.folder / 'disk.qcow2'
        qemu_img('convert', '-f', 'raw', '-O', 'qcow2', *options, self.raw, path)
        return path

    def image(self, name, path):
        image = SDK.image.create_image(
            name, filename=str(path), disk_format=path.suffix[1:], container_format='bare', min_disk=1, hw_disk_bus='scsi', validate_checksum=True,
        )
        self.addCleanup(SDK.image.delete_image, image)
        return image.id

    def assert_tells_of(self, image_id, metadata):
        """Nova builds the server by this, and doesn't ask for the image."""
        image = SDK.image.get_image(image_id)
        wanted = {
            'image_id': image.id, 'image_name': image.name, 'checksum': image.checksum, 'size': str(image.size), 'disk_format': image.disk_format,
            'container_format': 'bare', 'min_disk': '1', 'min_ram': '0', 'hw_disk_bus': 'scsi',
        }
        self.assertEqual({key: metadata.get(key) for key in wanted}, wanted)

    def assert_reserved(self, volume_id):
        self.assertEqual(STORAGE.get_volume(volume_id).status, 'reserved')

    def boot_and_end(self, volume_id, attachment_id):
        """The server finds the image on its root disk, and zeroes after it. The volume ends with the server."""
        volume = STORAGE.get_volume(volume_id)
        self.assertEqual((volume.status, [(used['server_id'], used['device']) for used in volume.attachments]), ('in-use', [(self.server, '/dev/vda')]))
        qemu_img('compare', '-f', 'raw', '-F', 'raw', self.raw, nbd_url(STORAGE.get_attachment(attachment_id)))
        # Only Nova may take a volume from a server.
        client.Client(LATEST, session=session_of_nova(self)).attachments.delete(attachment_id)
        STORAGE.delete_volume(volume)
        STORAGE.wait_for_delete(volume, interval=0.05, wait=60)

    def test_openstacksdk_makes_a_boot_volume_of_a_raw_image(self):
        image = self.image('sdk-image', self.raw)
        volume = STORAGE.wait_for_status(STORAGE.create_volume(name='sdk-root', size=1, image_id=image), interval=0.05, wait=60)
        self.assertEqual((volume.status, volume.is_bootable), ('available', True))
        self.assert_tells_of(image, volume.volume_image_metadata)
        attachment = STORAGE.create_attachment(volume.id, instance=self.server)
        self.assert_reserved(volume.id)
        STORAGE.update_attachment(attachment.id, connector={'host': 'host1', 'mountpoint': '/dev/vda'})
        STORAGE.complete_attachment(attachment)
        self.boot_and_end(volume.id, attachment.id)

    def test_openstackclient_makes_a_boot_volume_of_a_qcow2_image(self):
        # Compressed, as distributions publish theirs.
        image = ask(f"image create --file {self.qcow2('-c')} --disk-format qcow2 --min-disk 1 --property hw_disk_bus=scsi osc-image")['id']
        self.addCleanup(osc, 'image delete osc-image')
        volume = ask('volume create --image osc-image --size 1 osc-root')['id']
        until(lambda: ask('volume show osc-root')['status'], 'available')
        shown = ask('volume show osc-root')
        self.assertIs(shown['bootable'], True)
        self.assert_tells_of(image, shown['volume_image_metadata'])
        # `volume attachment create` would look for the server at a Nova.
        attachment = STORAGE.create_attachment(volume, instance=self.server).id
        self.assert_reserved(volume)
        ask(f'volume attachment set --host host1 --mountpoint /dev/vda {attachment}')
        osc(f'volume attachment complete {attachment}')
        self.boot_and_end(volume, attachment)

    def test_cinderclient_makes_a_boot_volume_of_an_image_that_it_names(self):
        image = self.image('cc-image', self.qcow2())
        # It sends the name as it is: the API looks it up.
        volume = cinder('create 1 --image cc-image --name cc-root')['id']
        until(lambda: cinder('show cc-root')['status'], 'available')
        self.assertEqual(cinder('show cc-root')['bootable'], 'true')
        self.assert_tells_of(image, cinder('image-metadata-show cc-root'))
        attachment = cinder(f'attachment-create cc-root {self.server}')['id']
        self.assert_reserved(volume)
        cinder(f'attachment-update --host host1 --mountpoint /dev/vda {attachment}')
        cinder(f'attachment-complete {attachment}')
        self.boot_and_end(volume, attachment)

    def test_an_image_of_a_volume_holds_what_that_held(self):
        volume = cinder(f"create 1 --image-id {self.image('cc-first', self.raw)}")['id']
        until(lambda: cinder(f'show {volume}')['status'], 'available')
        # So that it differs from the image that it was made of.
        write(volume, 7)
        # A raw one would be a whole GiB.
        image = cinder(f'upload-to-image --disk-format qcow2 {volume} cc-second')['image_id']
        self.addCleanup(SDK.image.delete_image, image)
        until(lambda: cinder(f'show {volume}')['status'], 'available')
        shown = SDK.image.get_image(image)
        self.assertEqual((shown.status, shown.name, shown.virtual_size, shown.hw_disk_bus), ('active', 'cc-second', 1024 * MIB, 'scsi'))
        saved = self.folder / 'saved.qcow2'
        osc(f'image save --file {saved} cc-second')
        qemu_img('check', '-f', 'qcow2', saved)
        with attached(volume) as url:
            qemu_img('compare', '-f', 'qcow2', '-F', 'raw', saved, url)
        cinder(f'delete {volume}')
        until(lambda: cinder(f'show {volume}'), None)


if __name__ == '__main__':
    unittest.main()
