"""Pods that use one claim of each kind, and the data in them."""

import subprocess

from cloud.processes import TIMEOUT_SECONDS

from .api import PODS, Object, ready_pods
from .images import TOOLS
from .stack import site

# How each claim differs from the one in the manual.
KINDS: dict[str, Object] = {
    "ext4": {},
    "xfs": {"storageClassName": "xfs", "accessModes": ["ReadWriteOncePod"]},
    "block": {"storageClassName": "shared", "accessModes": ["ReadWriteMany"], "volumeMode": "Block"},
}
FILES = "/ext4/file /xfs/file /dev/volume"
# It writes beyond the first MiB, which holds the test's data, and ends the container at the first error.
WRITER = f"""
    while sleep 10; do
        for file in {FILES}; do
            dd if=/dev/urandom of=$file bs=4k seek=256 count=1 conv=notrunc,fsync status=none
        done
        echo >>/rounds
    done
"""


def pod_spec(claim_suffix: str, script: str) -> Object:
    container = {
        "name": "main",
        "image": TOOLS,
        "command": ["sh", "-ec", script],
        "volumeMounts": [{"name": kind, "mountPath": f"/{kind}"} for kind in ("ext4", "xfs")],
        "volumeDevices": [{"name": "block", "devicePath": "/dev/volume"}],
    }
    volumes = [{"name": kind, "persistentVolumeClaim": {"claimName": kind + claim_suffix}} for kind in KINDS]
    return {
        "containers": [container],
        "volumes": volumes,
        "hostNetwork": True,
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 1,
    }


def wait_for(pod: str, node: str) -> None:
    site.wait(f"{pod} on {node}", lambda: any(one["spec"]["nodeName"] == node for one in ready_pods(PODS, pod)))


def execute(pod: str, script: str) -> str:
    command = ("kubectl", "exec", pod, "--", "sh", "-e", "-o", "pipefail", "-c", script)
    return subprocess.check_output(command, text=True, timeout=TIMEOUT_SECONDS)


def write(pod: str) -> list[str]:
    """Puts new data on each volume, and returns what `read` must return from now on."""
    script = f"""for file in {FILES}; do
        head -c 1048576 /dev/urandom >/data
        dd if=/data of=$file bs=1M conv=notrunc,fsync status=none
        md5sum </data
    done"""
    return execute(pod, script).splitlines()


def read(pod: str) -> list[str]:
    script = f"for file in {FILES}; do dd if=$file bs=1M count=1 iflag=direct status=none | md5sum; done"
    return execute(pod, script).splitlines()


def sizes_gib(pod: str) -> list[int]:
    lines = execute(pod, "stat -fc '%b %S' /ext4 /xfs; echo $(blockdev --getsize64 /dev/volume) 1").splitlines()
    return [round(int(count) * int(unit) / 2**30) for count, unit in map(str.split, lines)]
