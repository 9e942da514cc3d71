"""Controls the local cluster, whose two gateways stand for two hosts."""

import os
import select
import signal
import subprocess
from pathlib import Path

from cloud.processes import TIMEOUT_SECONDS

CLUSTER = Path.home() / ".ashlar"
PID_FILES = {"gateway.1": CLUSTER / "run/gateway.pid", "gateway.2": CLUSTER / "run/gateway.2.pid"}


def ashlar(*arguments: str) -> str:
    return subprocess.check_output(["ashlar", *arguments], text=True, timeout=TIMEOUT_SECONDS).strip()


def attach(volume: str, gateway: str, *options: str) -> Path:
    """Returns the socket. The limit saves CPU time, and keeps requests in flight at each step of a migration."""
    limit = "--limit=total_iops_sec=150"
    return Path(ashlar("volume", "attach", volume, "--vhost-user", "--gateway", gateway, limit, *options))


def allow_migration(allowed: bool) -> None:
    """The tests' QEMU may be older than 10.1, and they never complete a migration without the gateway."""
    setting = "vhost_user_migrate_any = true\n"
    for config in CLUSTER.glob("gateway*/config.toml"):
        config.write_text((setting if allowed else "") + config.read_text().replace(setting, ""))
    ashlar("gateway", "restart")


def kill(gateway: str) -> None:
    """Returns when the gateway's process has ended."""
    process = os.pidfd_open(int(PID_FILES[gateway].read_text().split()[0]))
    signal.pidfd_send_signal(process, signal.SIGKILL)
    select.select([process], [], [], TIMEOUT_SECONDS)
    os.close(process)
