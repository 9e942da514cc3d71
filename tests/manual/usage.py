"""Checks that every `ashlar` command and option in the manual exists. It only ever runs `ashlar help`."""

import re
import subprocess
import sys
from collections.abc import Iterator
from functools import cache

from . import pages

# The binary's name at the start of a shell command, and its arguments.
INVOCATION = re.compile(r"(?:^|[$|;&(]|\bsudo(?: -u \S+)?|\bssh \S+)\s*ashlar +(?!ashlar )([^|;&#)]*)")
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*")
DEFINITION = re.compile(r"^(?:  -\w, | {2,6})(--[a-z0-9-]+)", re.MULTILINE)
WORD = re.compile(r"[a-z][a-z-]*")


@cache
def help_text(*command: str) -> str:
    """Returns the command's help, which is empty if there is no such command."""
    result = subprocess.run(["ashlar", "help", *command], capture_output=True, text=True, timeout=60)
    return result.stdout if result.returncode == 0 else ""


def has_subcommands(*command: str) -> bool:
    return re.search(r"[<\[]COMMAND[>\]]", help_text(*command)) is not None


def invocations(text: str) -> Iterator[str]:
    """Yields the arguments of each command, including short mentions such as `volume attach --force`."""
    for line in pages.code(text):
        yield from INVOCATION.findall(line)
        short = re.match(r"([a-z-]+)(?: [a-z-]+)* --[^|;&#)]*", line)
        if short and help_text(short[1]):
            yield short[0]


def unknown(arguments: str) -> list[str]:
    """Returns the subcommand or the options that the binary lacks."""
    command: list[str] = []
    for word in arguments.split():
        if not (WORD.fullmatch(word) and has_subcommands(*command)):
            break
        command.append(word)
        if not help_text(*command):
            return [word]
    options = DEFINITION.findall(help_text(*command))
    return [option for option in OPTION.findall(arguments) if option not in options]


def main() -> None:
    # The command reference is generated from the help texts.
    paths = [path for path in pages.files(pages.ROOT) if path.suffix == ".md" and path.name != "cli.md"]
    found = [(path, arguments) for path in paths for arguments in invocations(path.read_text())]
    problems = [
        f"{path.relative_to(pages.ROOT)}: `ashlar {arguments.strip()}`: {word} does not exist"
        for path, arguments in found
        for word in unknown(arguments)
    ]
    if problems:
        sys.exit("\n".join(problems))
    print(f"The commands and options of {len(found)} examples exist.")


if __name__ == "__main__":
    main()
