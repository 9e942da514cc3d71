"""Cinder's plugin for tempest leaves out 23 of its 125 tests of roles, for bugs of Cinder. With this folder in PYTHONPATH they run."""

import os
from typing import Any

from tempest.lib import decorators
from tempest.lib.common.cred_client import V3CredsClient

decorators.skip_because = lambda *_, **__: lambda test: test

assign_in_project = V3CredsClient.assign_user_role


def assign_user_role(client: V3CredsClient, user: dict[str, Any], project: dict[str, Any], role_name: str) -> None:
    """The built-in identity service makes an administrator only of a user who has `admin` for the system."""
    assign_in_project(client, user, project, role_name)
    if role_name == "admin":
        client.assign_user_role_on_system(user, role_name)


if os.environ["OS_AUTH_URL"].endswith("/identity/v3"):
    V3CredsClient.assign_user_role = assign_user_role
