"""Runs commands through QEMU's guest agent. To look into a running test: python3 -m machine.agent SOCKET SCRIPT."""

import fcntl
import json
import secrets
import socket
import sys
import time
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 600


class CommandFailed(RuntimeError):
    pass


class Agent:
    def __init__(self, path: Path) -> None:
        self.path = path

    def run(self, script: str, stdin: str | bytes = b"", timeout: float = TIMEOUT_SECONDS) -> str:
        request = {"path": "/bin/bash", "arg": ["-e", "-o", "pipefail", "-c", script], "capture-output": True}
        if stdin:
            request["input-data"] = b64encode(stdin.encode() if isinstance(stdin, str) else stdin).decode()
        process = self._call("guest-exec", request)
        deadline = time.monotonic() + timeout
        pause = 0.05
        while not (status := self._call("guest-exec-status", process))["exited"]:
            if time.monotonic() > deadline:
                raise TimeoutError(f"`{script}` did not finish in {timeout} s")
            time.sleep(pause)
            pause = min(1.5 * pause, 1)
        output, errors = (b64decode(status.get(key, "")).decode(errors="replace") for key in ("out-data", "err-data"))
        if status.get("exitcode") != 0:
            ending = f"signal {status['signal']}" if "signal" in status else f"status {status['exitcode']}"
            raise CommandFailed(f"`{script}` ended with {ending}:\n{output}{errors}")
        if status.get("out-truncated"):
            raise RuntimeError(f"`{script}` printed more than the guest agent can return")
        return output

    def _call(self, command: str, arguments: dict[str, Any]) -> dict[str, Any]:
        request_id = secrets.token_hex(8)
        # QEMU serves one connection at a time.
        with open(f"{self.path}.lock", "w") as lock, socket.socket(socket.AF_UNIX) as channel:
            fcntl.flock(lock, fcntl.LOCK_EX)
            channel.settimeout(TIMEOUT_SECONDS)
            channel.connect(str(self.path))
            channel.sendall(json.dumps({"execute": command, "arguments": arguments, "id": request_id}).encode())
            with channel.makefile() as lines:
                # An interrupted caller may have left its reply behind.
                line = next((line for line in lines if request_id in line), None)
        if line is None:
            raise ConnectionError(f"the machine at {self.path} has stopped")
        reply = json.loads(line)
        if "error" in reply:
            raise RuntimeError(f"{command} failed: {reply['error']['desc']}")
        return dict(reply["return"])


if __name__ == "__main__":
    print(Agent(Path(sys.argv[1])).run(sys.argv[2]), end="")
