"""OpenStack's clients for the tests beside this file. The command lines run in this process: starting one takes seconds, each further command a fifth of one."""

import contextlib
import io
import json
import logging
import os
import shlex
import subprocess
import sys
import time
import uuid

# Before they are loaded: what they log then would make a handler that shows everything from there on.
logging.getLogger().addHandler(logging.NullHandler())

import openstack  # noqa: E402
from cinderclient import shell as cinder_shell  # noqa: E402
from keystoneauth1 import service_token, session  # noqa: E402
from keystoneauth1.identity import v3  # noqa: E402
from openstackclient import shell as openstack_shell  # noqa: E402

LATEST = '3.71'
PATIENCE_SECONDS = 60
SDK = openstack.connect()


def capture(shell, words):
    """The exit status, stdout and stderr."""
    out, err = io.StringIO(), io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        try:
            code = shell(words)
        except SystemExit as end:
            code = end.code
        except Exception as error:
            code = error
    return code, out.getvalue(), err.getvalue()


def run(shell, command, who):
    """What a command prints. Fails with what it says on stderr."""
    who = [f"--os-{key.replace('_', '-')}={value}" for key, value in (who or {}).items()]
    code, out, err = capture(shell, ['--os-volume-api-version', LATEST, *who, *shlex.split(command)])
    assert not code, f'{command}: {code} {err}'
    return out


def osc(command, who=None):
    # Within a process it goes on as who it was first.
    return run(process if who else in_process, command, who)


def in_process(words):
    return openstack_shell.OpenStackShell().run(words)


def process(words):
    # The environment names a project, and a token is for that or for the whole system.
    is_of_system = any(word.startswith('--os-system-scope') for word in words)
    env = {key: value for key, value in os.environ.items() if not (is_of_system and key.startswith('OS_PROJECT_'))}
    done = subprocess.run([os.path.join(sys.prefix, 'bin', 'openstack'), *words], capture_output=True, text=True, check=False, env=env)
    sys.stdout.write(done.stdout)
    sys.stderr.write(done.stderr)
    return done.returncode


def ask(command, who=None):
    """What `openstack` shows or lists."""
    return json.loads(osc(f'{command} -f json', who))


def cinder(command, who=None):
    """What `cinder` shows of one thing, or the first two columns of a list."""
    rows = run(lambda words: cinder_shell.OpenStackCinderShell().main(words), command, who).splitlines()
    cells = [[cell.strip() for cell in row.split('|')] for row in rows if row.startswith('|')]
    return {row[1]: row[2] for row in cells[1:]}


def until(question, wanted):
    """Asks until the answer is the wanted one. `None`: until nobody knows any more."""
    end = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            answer = question()
        except AssertionError:
            if wanted is None:
                return
            raise
        if answer == wanted:
            return
        assert time.monotonic() < end and 'error' not in str(answer), f'{answer} instead of {wanted}'
        time.sleep(0.05)


@contextlib.contextmanager
def attached(volume_id):
    """The URL at which a host reaches a volume."""
    storage = SDK.block_storage
    connector = {'host': 'host1', 'ip': '127.0.0.1', 'platform': 'x86_64', 'os_type': 'linux', 'multipath': False}
    attachment = storage.create_attachment(volume_id, connector=connector)
    storage.complete_attachment(attachment)
    yield nbd_url(attachment)
    storage.delete_attachment(attachment)


def nbd_url(attachment):
    to = attachment.connection_info
    assert to['driver_volume_type'] == 'nbd', to
    return f"nbd://{to['hosts'][0]}:{to['ports'][0]}/{to['name']}"


def write(volume_id, value):
    qemu_io(volume_id, f'write -P {value} 1M 64k')


def read(volume_id, value):
    """Fails unless it holds what was written."""
    qemu_io(volume_id, f'read -P {value} 1M 64k')


def qemu_io(volume_id, command):
    with attached(volume_id) as url:
        done = subprocess.run(['qemu-io', '-f', 'raw', '-c', command, url], capture_output=True, text=True, check=False)
        said = done.stdout + done.stderr
        assert done.returncode == 0 and 'verification failed' not in said, f'{command}: {said}'


def session_of_nova(test):
    """It sends the user's token, and its own beside it."""
    name, password = f'nova-{uuid.uuid4()}', 'compute'
    user = SDK.identity.create_user(name=name, domain_id='default', password=password)
    test.addCleanup(SDK.identity.delete_user, user)
    SDK.identity.assign_project_role_to_user(SDK.current_project_id, user, SDK.identity.find_role('service'))
    own = v3.Password(os.environ['OS_AUTH_URL'], user_id=user.id, password=password, project_id=SDK.current_project_id)
    return session.Session(auth=service_token.ServiceTokenAuthWrapper(SDK.session.auth, own))


def other_project(name='somebody'):
    """How somebody else signs in, who is there from the first call on."""
    password = 'else'
    if SDK.identity.find_project(name) is None:
        project = SDK.identity.create_project(name=name, domain_id='default')
        user = SDK.identity.create_user(name=name, domain_id='default', password=password)
        SDK.identity.assign_project_role_to_user(project, user, SDK.identity.find_role('member'))
    return {'username': name, 'password': password, 'project_name': name}
