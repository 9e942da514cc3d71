"""Encrypted volumes. Their keys are fetched as the compute service does it: by castellan, with the token of who uses the volume."""

import os
import subprocess
import tempfile
import unittest
from urllib.parse import urlsplit

from castellan.common import exception
from castellan.key_manager.barbican_key_manager import BarbicanKeyManager
from cinderclient import client
from clients import LATEST, SDK, ask, attached, cinder, osc, other_project, until
from oslo_config import cfg
from oslo_context.context import RequestContext

CINDER = client.Client(LATEST, session=SDK.session)


def key_manager():
    conf = cfg.ConfigOpts()
    conf([], default_config_files=[], default_config_dirs=[])
    keys = BarbicanKeyManager(conf)
    conf.set_override('auth_endpoint', os.environ['OS_AUTH_URL'], group='barbican')
    return keys


def context(cloud):
    return RequestContext(auth_token=cloud.session.get_token(), project_id=cloud.current_project_id)


class Castellan(unittest.TestCase):
    keys = key_manager()
    own = context(SDK)

    def make(self, words):
        """The ids of an encrypted volume and of its key."""
        volume = cinder(f'create {words}')['id']
        until(lambda: cinder(f'show {volume}')['status'], 'available')
        told = CINDER.volumes.get_encryption_metadata(volume)
        self.assertEqual((told['provider'], told['cipher'], told['control_location']), ('luks', 'aes-xts-plain64', 'front-end'))
        return volume, told['encryption_key_id']

    def on_host(self, volume, key_id, *command):
        """Runs one of QEMU's tools, with the passphrase that the compute service makes of the volume's key as the secret `key`. `{url}`: what the cluster has,
        `{disk}`: what a server sees."""
        with tempfile.NamedTemporaryFile('w') as passphrase, attached(volume) as url:
            passphrase.write(self.keys.get(self.own, key_id).get_encoded().hex())
            passphrase.flush()
            at = urlsplit(url)
            disk = f'driver=luks,key-secret=key,file.driver=nbd,file.host={at.hostname},file.port={at.port},file.export={at.path[1:]}'
            words = [word.format(url=url, disk=disk) for word in command]
            words += ['--object', f'secret,id=key,file={passphrase.name}']
            done = subprocess.run(words, capture_output=True, text=True, check=False)
        said = done.stdout + done.stderr
        self.assertTrue(done.returncode == 0 and 'verification failed' not in said, said)

    def test_a_host_gets_the_key_of_a_volume_as_long_as_there_is_that(self):
        cinder('type-create encrypted')
        cinder('encryption-type-create encrypted luks --cipher aes-xts-plain64 --key-size 256 --control-location front-end')
        volume, key_id = self.make('1 --volume-type encrypted')
        key = self.keys.get(self.own, key_id)
        self.assertEqual((key.algorithm, key.bit_length, len(key.get_encoded())), ('aes', 256, 32))
        self.on_host(volume, key_id, 'qemu-img', 'create', '-f', 'luks', '-o', 'key-secret=key,iter-time=10', '{url}', '1000M')
        self.on_host(volume, key_id, 'qemu-io', '--image-opts', '-c', 'write -P 7 1M 64k', '{disk}')
        copy, copied_id = self.make(f'1 --source-volid {volume}')
        self.assertNotEqual(copied_id, key_id)
        self.on_host(copy, copied_id, 'qemu-io', '--image-opts', '-c', 'read -P 7 1M 64k', '{disk}')
        cinder(f'delete {volume}')
        until(lambda: cinder(f'show {volume}'), None)
        with self.assertRaises(exception.ManagedObjectNotFoundError):
            self.keys.get(self.own, key_id)
        self.assertEqual(self.keys.get(self.own, copied_id).get_encoded(), key.get_encoded())
        stranger = SDK.connect_as(**other_project())
        with self.assertRaises(exception.KeyManagerError):
            self.keys.get(context(stranger), copied_id)
        cinder(f'delete {copy}')
        until(lambda: cinder(f'show {copy}'), None)
        cinder('type-delete encrypted')

    def test_other_keys_are_made_stored_and_deleted(self):
        made = self.keys.create_key(self.own, 'aes', 512, name='made')
        key = self.keys.get(self.own, made)
        self.assertEqual((key.name, len(key.get_encoded())), ('made', 64))
        stored = self.keys.store(self.own, key)
        self.assertEqual(self.keys.get(self.own, stored).get_encoded(), key.get_encoded())
        self.assertLessEqual({made, stored}, {one.id for one in self.keys.list(self.own, metadata_only=True)})
        for one in made, stored:
            self.keys.delete(self.own, one)
        with self.assertRaises(exception.ManagedObjectNotFoundError):
            self.keys.get(self.own, made)

    def test_people_use_it_by_openstack_secret(self):
        secret = ask('secret store --name door --payload 1234')['Secret href']
        self.assertEqual(ask(f'secret get {secret} --payload'), {'Payload': '1234'})
        self.assertIn(secret, [row['Secret href'] for row in ask('secret list --name door')])
        osc(f'secret delete {secret}')
        self.assertEqual(ask('secret list --name door'), [])


if __name__ == '__main__':
    unittest.main()
