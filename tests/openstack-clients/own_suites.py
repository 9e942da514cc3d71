"""The functional tests that openstacksdk, openstackclient and cinderclient bring along: own_suites.py FOLDER, for a clouds.yaml. They are written for DevStack."""

import os
import pathlib
import shlex
import sys
import unittest

import clients
import yaml
from tempest.lib import exceptions

SUITES = 'openstack.tests.functional.block_storage.v3', 'openstackclient.tests.functional.volume.v3', 'cinderclient.tests.functional'
LEFT_OUT = {
    'test_attachment': 'starts a server',
    'test_volume_type_create_list': "expects DevStack's type lvmdriver-1",
}


def cloud(who):
    auth = {'auth_url': os.environ['OS_AUTH_URL'], 'user_domain_name': 'Default', **who}
    if 'project_name' in who:
        auth['project_domain_name'] = 'Default'
    return {'auth': auth, 'region_name': os.environ['OS_REGION_NAME']}


def write_clouds(path):
    admin = {'username': os.environ['OS_USERNAME'], 'password': os.environ['OS_PASSWORD']}
    clouds = {
        'devstack': clients.other_project('demo'),
        'devstack-alt': clients.other_project('alt_demo'),
        'devstack-admin': admin | {'project_name': os.environ['OS_PROJECT_NAME']},
        'devstack-system-admin': admin | {'system_scope': 'all'},
    }
    path.write_text(yaml.dump({'clouds': {name: cloud(who) for name, who in clouds.items()}}))


def execute(command, *, fail_ok=False):
    """In this process, where a command takes a tenth of the time."""
    code, out, err = clients.capture(clients.in_process, shlex.split(command)[1:])
    if code and not fail_ok:
        raise exceptions.CommandFailed(code, command, out, err)
    return out


def each(suite):
    for test in suite:
        yield from each(test) if isinstance(test, unittest.TestSuite) else [test]


def run(package):
    tests = each(unittest.TestLoader().discover(package))
    wanted = [test for test in tests if test.id().rsplit('.', 1)[1] not in LEFT_OUT]
    result = unittest.TextTestRunner(buffer=True).run(unittest.TestSuite(wanted))
    failed, skipped = len(result.failures) + len(result.errors), len(result.skipped)
    return result.testsRun - failed - skipped, failed, skipped


def main():
    clouds = pathlib.Path(sys.argv[1], 'clouds.yaml')
    write_clouds(clouds)
    # cinderclient's tests go by an openrc; the others would mix it into the clouds that they name.
    openrc = {key: os.environ.pop(key) for key in list(os.environ) if key.startswith('OS_')}
    os.environ['OS_CLIENT_CONFIG_FILE'] = str(clouds)
    from openstackclient.tests.functional import base

    base.execute = execute
    results = [run(package) for package in SUITES[:2]]
    os.environ.update(openrc, OS_CINDERCLIENT_EXEC_DIR=os.path.join(sys.prefix, 'bin'))
    results.append(run(SUITES[2]))
    passed, failed, skipped = map(sum, zip(*results))
    print(f'{passed} passed, {failed} failed, {skipped} skipped')
    sys.exit(failed > 0 or any(passed == 0 for passed, _, _ in results))


main()
