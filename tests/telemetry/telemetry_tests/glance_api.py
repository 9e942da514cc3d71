"""Glance's stock application, with a stand-in for the part of os-brick that needs the kernel's iSCSI initiator.

The stand-in logs in with libiscsi and shows the disk as a file. tests/nova runs os-brick's own connector.
"""

import importlib
import json
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import Any
from unittest.mock import patch

from cloud.processes import TIMEOUT_SECONDS, wait_until
from os_brick.initiator import connector
from os_brick.initiator.connectors.iscsi import ISCSIConnector

INITIATOR = "iqn.2026-12.example:glance"


def properties(_helper: str, ip: str, multipath: bool, _enforce: bool, host: str) -> dict[str, Any]:
    return {"initiator": INITIATOR, "ip": ip, "host": host, "multipath": multipath}


def connect(_self: object, info: dict[str, Any]) -> dict[str, Any]:
    target = {
        "driver": "iscsi",
        "transport": "tcp",
        "portal": info["target_portal"],
        "target": info["target_iqn"],
        "lun": info["target_lun"],
        "initiator-name": INITIATOR,
        "user": info["auth_username"],
        "password-secret": "chap",
    }
    server = ["qemu-nbd", "--format=raw", f"--object=secret,id=chap,data={info['auth_password']}"]
    server += ["--read-only"] if info["access_mode"] == "ro" else []
    path = Path(tempfile.mkdtemp(dir=Path.home()), "disk")
    mount = subprocess.Popen(["nbdfuse", path, "--socket-activation", *server, f"json:{json.dumps({'file': target})}"])
    wait_until("the iSCSI login", lambda: path.exists() or mount.poll() is not None)
    assert mount.returncode is None, "the iSCSI login failed"
    return {"path": str(path), "mount": mount}


def disconnect(_self: object, _info: object, device: dict[str, Any], **_options: object) -> None:
    subprocess.run(["umount", Path(device["path"]).parent], check=True)
    device["mount"].wait(TIMEOUT_SECONDS)


patch.object(connector, "get_connector_properties", properties).start()
patch.multiple(ISCSIConnector, connect_volume=connect, disconnect_volume=disconnect).start()
# The store resolves the host's name, and the test has no name server.
patch.object(socket, "gethostname", lambda: "localhost").start()
application = importlib.import_module("glance.wsgi.api").application
