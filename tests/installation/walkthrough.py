"""Runs the code blocks of a page whose first line names hosts, such as `# On host-2 and host-3`."""

import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

from checks import require
from container import Container
from shell import run

BLOCK = re.compile(r"^ *```sh\n *# On (every host|host-\d)([^\n]*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)


def commands_of(page: str, hosts: list[Container]) -> Iterator[tuple[Container, str]]:
    text = Path(page).read_text().replace("amd64", run("dpkg", "--print-architecture").strip())
    blocks = BLOCK.findall(text)
    require(blocks, f"{page} has no commands for hosts")
    for first, others, body in blocks:
        lines = textwrap.dedent(body).replace("\\\n", "").splitlines()
        for host in hosts:
            if first == "every host" or host.name in first + others:
                yield from ((host, line) for line in lines if line and not line.startswith("#"))


def follow(page: str, hosts: list[Container]) -> list[tuple[Container, str]]:
    """Returns the commands as typed. Each TOKEN is the next one that an earlier command printed."""
    tokens: list[str] = []
    typed = []
    for host, command in commands_of(page, hosts):
        if "TOKEN" in command:
            require(tokens, f"no command has printed a token for {host.name}")
            command = command.replace("TOKEN", tokens.pop(0))
        tokens += re.findall(r"\bashlar\d-[\w-]+", host.type(command))
        typed.append((host, command))
    return typed
