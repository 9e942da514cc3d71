"""What Nova's hosts do with a volume over iSCSI, by os-brick's own code. In the place of open-iscsi and the kernel is a stand-in that logs in with libiscsi."""

import re
import subprocess
import tempfile
import unittest

import os_brick
from os_brick.initiator.connectors.iscsi import ISCSIConnector
from oslo_concurrency import lockutils, processutils
from oslo_config import cfg

from clients import SDK

STORAGE = SDK.block_storage


def setUpModule():
    lockutils.set_defaults(tempfile.mkdtemp())
    os_brick.setup(cfg.CONF)


class Host:
    """A host with open-iscsi, as os-brick sees it."""

    def __init__(self, name):
        self.name, self.initiator = name, f'iqn.2026-12.example:{name}'
        # Both by (portal, target): the settings, and the disk's identifier once it is logged in.
        self.nodes, self.sessions = {}, {}

    def connector(self, multipath):
        """os-brick's, and what it tells the API of the host."""
        connector = ISCSIConnector('', execute=self.execute, use_multipath=multipath)
        connector._linuxscsi = self
        known = ISCSIConnector.get_connector_properties('', execute=self.execute)
        return connector, {'host': self.name, 'ip': '127.0.0.1', 'multipath': multipath, **known}

    def execute(self, *command, **_):
        match command:
            case ('cat', '/etc/iscsi/initiatorname.iscsi'):
                return f'InitiatorName={self.initiator}\n', ''
            case ('iscsiadm', '-m', 'session'):
                return ''.join(f'tcp: [{n}] {portal},1 {target} (non-flash)\n' for n, (portal, target) in enumerate(self.sessions)), ''
            case ('iscsiadm', '-m', 'node'):
                return ''.join(f'{portal},1 {target}\n' for portal, target in self.nodes), ''
            case ('iscsiadm', '-m', 'node', '-T', target, '-p', portal, *what):
                return '', self.on_node((portal, target), *what) or ''
        raise AssertionError(f'os-brick asks for {command}')

    def on_node(self, node, *what):
        match what:
            case ():
                return None if node in self.nodes else 'iscsiadm: No records found'
            case (*_, '--op', 'new'):
                self.nodes[node] = {}
            case ('--op', 'update', '-n', key, '-v', value):
                self.nodes[node][key] = value
            case ('--login',):
                self.sessions[node] = self.log_in(*node)
            case ('--logout',):
                self.sessions.pop(node, None)
            case ('--op', 'delete'):
                self.nodes.pop(node, None)
            case _:
                raise AssertionError(f'os-brick asks for {what}')

    def log_in(self, portal, target):
        node, who = self.nodes[portal, target], ''
        if node.get('node.session.auth.authmethod') == 'CHAP':
            who = f"{node['node.session.auth.username']}%{node['node.session.auth.password']}@"
        url = f'iscsi://{who}{portal}/{target}/0'
        done = subprocess.run(['iscsi-inq', '-i', self.initiator, '-e', '1', '-c', '131', url], capture_output=True, text=True, errors='replace', check=False)
        if done.returncode != 0:
            raise processutils.ProcessExecutionError(done.stdout, done.stderr, exit_code=24)
        return re.search(r'Designator:\[ASHLAR +(\w+)', done.stdout)[1]

    # What the kernel would show of the disks: `sdN` is that of session N.

    def is_multipath_running(self, **_):
        return True

    def lun_for_addressing(self, lun, _):
        return lun

    def get_hctl(self, session, lun):
        return session, '0', '0', lun

    def scan_iscsi(self, *_):
        pass

    def device_name_by_hctl(self, session, _):
        return f'sd{session}'

    def get_sysfs_wwn(self, names, _=None):
        [wwn] = {list(self.sessions.values())[int(name.removeprefix('sd'))] for name in names}
        return wwn

    def find_sysfs_multipath_dm(self, names):
        return 'dm-0' if len(names) == len(self.nodes) else None

    def multipath_add_wwid(self, _):
        return True

    def multipath_add_path(self, _):
        pass

    def wait_for_mpath_device(self, _):
        pass

    def remove_connection(self, *_):
        pass


class OSBrick(unittest.TestCase):
    def test_a_host_logs_in_by_what_the_api_says_and_by_nothing_else(self):
        volume = STORAGE.create_volume(name='brick', size=1)
        STORAGE.wait_for_status(volume, interval=0.05, wait=60)
        identifiers = set()
        for multipath in False, True:
            host = Host(f'host{int(multipath)}')
            connector, known = host.connector(multipath)
            attachment = STORAGE.create_attachment(volume.id, connector=known)
            info = attachment.connection_info
            self.assertEqual((info['driver_volume_type'], info['auth_method'], info['target_lun']), ('iscsi', 'CHAP', 0))
            portals = info['target_portals']
            self.assertEqual((len(portals), portals[0]), (2, info['target_portal']))

            device = connector.connect_volume(info)
            STORAGE.complete_attachment(attachment)
            self.assertEqual({portal for portal, _ in host.sessions}, set(portals if multipath else portals[:1]))
            self.assertEqual(device['path'], '/dev/dm-0' if multipath else '/dev/sd0')
            identifiers.add(device['scsi_wwn'])

            stranger = Host('stranger')
            stranger.nodes = host.nodes
            self.assertRaises(processutils.ProcessExecutionError, stranger.log_in, portals[0], info['target_iqn'])
            guesser = Host(host.name)
            guesser.nodes = {node: {**settings, 'node.session.auth.password': 'another-secret'} for node, settings in host.nodes.items()}
            self.assertRaises(processutils.ProcessExecutionError, guesser.log_in, portals[0], info['target_iqn'])

            nodes = dict(host.nodes)
            connector.disconnect_volume(info, device)
            self.assertEqual((host.sessions, host.nodes), ({}, {}))
            STORAGE.delete_attachment(attachment)
            host.nodes = nodes
            self.assertRaises(processutils.ProcessExecutionError, host.log_in, portals[0], info['target_iqn'])
        self.assertEqual(len(identifiers), 1)
        STORAGE.delete_volume(volume)
