"""The three offices, each with `openstack --os-system-scope all`: everybody does his own, and is refused what is another's."""

import os
import unittest

from clients import ask, osc

BUILT_IN = os.environ['OS_AUTH_URL'].endswith('/identity/v3')


class Offices(unittest.TestCase):
    def holder(self, office):
        """How somebody signs in who holds it."""
        # A Keystone knows no such role yet.
        if office not in [row['Name'] for row in ask('role list')]:
            ask(f'role create {office}')
        ask(f'user create --password secret of-{office}')
        self.addCleanup(osc, f'user delete of-{office}')
        osc(f'role add --user of-{office} --system all {office}')
        return {'username': f'of-{office}', 'password': 'secret', 'system_scope': 'all'}

    def refused(self, who, command):
        with self.assertRaisesRegex(AssertionError, '403'):
            osc(command, who)

    def test_each_does_his_own_with_volumes(self):
        volume = ask('volume create --size 1 office-volume')['id']
        self.addCleanup(osc, f'volume delete {volume}')
        system, auditor = self.holder('system_administrator'), self.holder('auditor')
        ask('volume type create office-type', system)
        self.addCleanup(osc, 'volume type delete office-type')
        osc(f'volume set --property seen=yes {volume}', system)
        self.assertIn(volume, [row['ID'] for row in ask('volume list', auditor)])
        self.assertTrue(ask('volume service list', auditor))
        self.refused(auditor, f'volume set --name mine {volume}')
        self.refused(auditor, 'volume type delete office-type')
        self.refused(self.holder('security_administrator'), 'volume list')

    @unittest.skipUnless(BUILT_IN, 'who administers the users of a Keystone is its own affair')
    def test_each_does_his_own_with_users(self):
        security, system, auditor = map(self.holder, ('security_administrator', 'system_administrator', 'auditor'))
        ask('project create office-project', security)
        self.addCleanup(osc, 'project delete office-project')
        osc('quota set --volumes 7 office-project', system)
        quota = {row['Resource']: row['Limit'] for row in ask('quota show --volume office-project', auditor)}
        self.assertEqual(quota['volumes'], 7)
        held = [row['Role'] for row in ask('role assignment list --names --system all', auditor)]
        self.assertIn('security_administrator', held)
        self.refused(system, 'user list')
        self.refused(auditor, 'project delete office-project')
        # This command says nothing when it is refused.
        osc('role add --user of-security_administrator --system all admin', security)
        held = ask('role assignment list --names --system all --user of-security_administrator')
        self.assertEqual([row['Role'] for row in held], ['security_administrator'])


if __name__ == '__main__':
    unittest.main()
