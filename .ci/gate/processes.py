"""Runs one command, and leaves none of its processes or temporary files behind."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

MARKER = "ASHLAR_CHECK_STEP"
"""Daemons leave their process group and session, so the processes of a step are recognised by this variable."""

# `nice` counts only within a session where the kernel groups by session, so the group's own priority is lowered too.
LOWEST_PRIORITY = ("sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@"', "sh")

GRACE_SECONDS = 5

interrupted = threading.Event()
"""Set on SIGINT or SIGTERM. All commands then stop."""


def run(
    command: tuple[str, ...],
    tree: Path,
    environment: dict[str, str],
    log: Path,
    is_background: bool,
    deadline: float,
) -> int | None:
    """Returns the exit status, or None if the command was stopped. Output goes to the log, and unless the command
    runs in the background, to the terminal as well."""
    # The name is short because tests create Unix sockets below it. It has the permissions of /tmp, which it replaces.
    scratch = tempfile.mkdtemp(prefix="ck")
    os.chmod(scratch, 0o1777)
    environment = {**environment, "TMPDIR": scratch, MARKER: scratch}
    prefix = LOWEST_PRIORITY if is_background else ("env",)
    with log.open("wb") as output, log.open("rb") as written:
        child = subprocess.Popen(
            [*prefix, *command],
            cwd=tree,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            # In the foreground it keeps the terminal, for which sudo remembers a password.
            start_new_session=is_background,
        )
        try:
            while True:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    child.wait(0.2)
                status = child.poll()
                if not is_background:
                    sys.stdout.buffer.write(written.read())
                    sys.stdout.flush()
                if interrupted.is_set():
                    return None
                if status is not None or time.monotonic() >= deadline:
                    return status
        finally:
            # A command that is asked to stop can still release its loop devices and mounts.
            was_running = child.poll() is None
            child.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(GRACE_SECONDS)
            child.kill()
            child.wait()
            kill_marked(scratch)
            # A step that failed may have left logs to look at.
            if was_running or child.returncode == 0 or not os.listdir(scratch):
                remove(scratch)


def kill_marked(value: str) -> None:
    wanted = f"{MARKER}={value}".encode()
    # A process may start another during a scan, and exit before the scan reaches it. So one clean scan is not enough.
    clean_scans = 0
    for _ in range(50):
        found = [int(name) for name in os.listdir("/proc") if name.isdigit() and wanted in variables_of(name)]
        clean_scans = 0 if found else clean_scans + 1
        if clean_scans == 2:
            return
        for pid in found:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        if found:
            time.sleep(0.05)


def variables_of(pid: str) -> list[bytes]:
    """The environment reads as empty or truncated during an `execve`, so this waits for the call to finish."""
    deadline = time.monotonic() + GRACE_SECONDS
    with contextlib.suppress(OSError):
        while True:
            variables = Path("/proc", pid, "environ").read_bytes()
            if len(variables) == environment_size(pid) or time.monotonic() >= deadline:
                return variables.split(b"\0")
            time.sleep(0.001)
    return []


def environment_size(pid: str) -> int | None:
    """Returns None while the process loads a program."""
    # The numbers are those of proc_pid_stat(5). Field 2 is the name, which may contain spaces and parentheses.
    fields = dict(enumerate(Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split(), start=3))
    memory, code_start, start, end = (int(fields[number]) for number in (23, 26, 50, 51))
    return None if memory and not code_start else end - start


def remove(directory: str) -> None:
    """Tests that were killed may have left file systems mounted below the directory."""
    mounts = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
    for mount in reversed(mounts):
        if mount.startswith(f"{directory}/"):
            subprocess.run(["umount", "--lazy", mount], check=False)
    shutil.rmtree(directory, ignore_errors=True)
