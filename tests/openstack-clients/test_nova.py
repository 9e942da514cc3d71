"""What Nova asks through python-cinderclient (nova/volume/cinder.py), with its microversions and the fields that it reads."""

import unittest
import uuid

from clients import SDK, session_of_nova, until
from cinderclient import client, exceptions


class Nova(unittest.TestCase):
    def test_a_server_gets_a_volume_moves_to_another_host_and_lets_go(self):
        nova = session_of_nova(self)
        volumes = client.Client('3.0', session=nova).volumes
        attachments = client.Client('3.44', session=nova).attachments
        server, volume = str(uuid.uuid4()), volumes.create(1, name='', description='').id
        until(lambda: volumes.get(volume).status, 'available')

        def connector(host):
            return {'host': host, 'initiator': f'iqn.2026-12.example:{host}', 'multipath': False, 'mountpoint': '/dev/vdb'}

        def state():
            shown = volumes.get(volume)
            return shown.status, [(used['server_id'], used['attachment_id'], used['device']) for used in shown.attachments]

        source = attachments.create(volume, None, server)['id']
        self.assertEqual(state(), ('reserved', []))
        shown = client.Client('3.69', session=nova).volumes.get(volume)
        self.assertEqual((shown.shared_targets, shown.service_uuid), (False, None))
        way = attachments.update(source, connector('source')).to_dict()['connection_info']
        self.assertEqual(way['driver_volume_type'], 'iscsi')
        attachments.complete(source)
        self.assertEqual(state(), ('in-use', [(server, source, '/dev/vdb')]))

        target = attachments.create(volume, connector('target'), server)['id']
        self.assertEqual(attachments.show(target).connection_info['target_iqn'], way['target_iqn'])
        attachments.complete(target)
        self.assertEqual({found.id for found in attachments.list(search_opts={'instance_id': server})}, {source, target})
        attachments.delete(source)
        self.assertEqual(state(), ('in-use', [(server, target, '/dev/vdb')]))

        with self.assertRaises(exceptions.ClientException) as refusal:
            client.Client('3.44', session=SDK.session).attachments.delete(target)
        self.assertEqual(refusal.exception.code, 409)
        volumes.begin_detaching(volume)
        attachments.delete(target)
        self.assertEqual(state(), ('available', []))
        volumes.delete(volume)


if __name__ == '__main__':
    unittest.main()
