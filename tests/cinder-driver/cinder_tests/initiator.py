"""Reaches volumes with QEMU's iSCSI initiator, because the kernel's does not work in a network namespace."""

import json
import os
import subprocess
import tempfile
from typing import Any

Json = dict[str, Any]

CONTROLLER = "controller"


def connector(host: str) -> Json:
    return {"host": host, "initiator": f"iqn.2026-01.org.example:{host}", "multipath": True}


def image_name(connection: Json) -> str:
    """Returns QEMU's name for the volume. Ashlar uses the initiator's name as the CHAP user."""
    user, password = connection["auth_username"], connection["auth_password"]
    target = {
        "portal": connection["target_portal"],
        "target": connection["target_iqn"],
        "lun": connection["target_lun"],
    }
    login = {"initiator-name": user, "user": user, "password": password}
    return "json:" + json.dumps({"driver": "raw", "file": {"driver": "iscsi", "transport": "tcp", **target, **login}})


class CopyingConnector:
    """Replaces os-brick's connector. Cinder gets a sparse copy of the volume, which is written back if it changed."""

    def connect_volume(self, connection: Json) -> Json:
        handle, path = tempfile.mkstemp(dir=os.environ["HOME"])
        os.close(handle)
        subprocess.check_call(("qemu-img", "convert", image_name(connection), path))
        os.utime(path, (0, 0))
        return {"type": "block", "path": path}

    def check_valid_device(self, path: str, run_as_root: bool) -> bool:
        return os.path.isfile(path)

    def disconnect_volume(self, connection: Json, device: Json, **options: bool) -> None:
        if os.path.getmtime(device["path"]):
            subprocess.check_call(("qemu-img", "convert", "-n", "-f", "raw", device["path"], image_name(connection)))
        os.remove(device["path"])
