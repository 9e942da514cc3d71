"""`ashlar --api` with an openrc. With `--keystone` this is where it meets a real one."""

import os
import subprocess
import unittest

from clients import ask, other_project


def ashlar(command, who=None):
    env = os.environ | {f'OS_{key.upper()}': value for key, value in (who or {}).items()}
    return subprocess.run([os.environ['ASHLAR_PROGRAM'], *command.split(), '--api'], capture_output=True, text=True, check=False, env=env)


class Ashlar(unittest.TestCase):
    def succeed(self, command, who):
        done = ashlar(command, who)
        self.assertEqual(done.returncode, 0, f'{command}: {done.stderr}')
        return done.stdout

    def test_what_a_tenant_makes_is_of_his_project(self):
        tenant = other_project()
        self.succeed('volume create own --size 1GiB', tenant)
        self.succeed('snapshot create own@monday', tenant)
        self.succeed('volume extend own --size 2GiB', tenant)
        self.assertEqual(ask('volume show own', tenant)['size'], 2)
        self.assertIn('does not exist', ashlar('volume show own').stderr)
        self.succeed('volume delete own --snapshots', tenant)

    def test_a_wrong_password_is_told(self):
        done = ashlar('volume list', {'password': 'wrong'})
        self.assertNotEqual(done.returncode, 0)
        self.assertIn('401 Unauthorized', done.stderr)
