"""Commands, flags, flag values and positional arguments.

The help texts only suggest candidates when the list is recorded. Whether a binary has an item is decided by its
argument parser, so the check does not depend on the help's wording or layout. Every probe ends in a request for
help, so no command is carried out.
"""

import os
import re
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import compress
from pathlib import Path
from subprocess import CompletedProcess

import binaries

KINDS = ("command", "switch", "option", "accepts")
# Every command takes these, so they are checked with each command but listed only once.
GLOBAL_ARGUMENTS = ("--cluster=directory", "--api", "--json")
GLOBAL_FLAGS = {"--cluster", "--api", "--json", "--help", "-h"}
INVALID = "?"
# One of these is valid for each positional argument that is not an enumeration.
SAMPLES = ("1", "pg.1.0", "1/0", "1MiB", "weight=1", "00000000-0000-4000-8000-000000000000")
POSITIONALS_MAX = 3

_RATES = [f"{direction}_{unit}_sec" for direction in ("read", "write", "total") for unit in ("iops", "bytes")]
_RATE_SUFFIXES = ("", "_burst", "_burst_length", "_max", "_max_length", "_per_gb", "_per_gb_min")
_QOS_SETTINGS = [
    *(rate + suffix for rate in _RATES for suffix in _RATE_SUFFIXES),
    *("size_iops_sec", "weight", "reserved_iops_sec", "ioWeight"),
    *("maxReadBytes", "maxWriteBytes", "totalRWBytes", "maxReadRequest", "maxWriteRequest", "totalRWRequest"),
]
# The parser accepts these, but neither the help nor its errors enumerate them.
UNLISTED = [
    "option ashlar gateway --try-take-over",
    "switch ashlar gateway --take-over",
    "switch ashlar osd create --force",
    "option ashlar pool set --ec",
    "accepts ashlar pool set --pgs=auto",
    "accepts ashlar pool set --over-commit=none",
    "accepts ashlar job rate 1 none",
    "accepts ashlar what-if --add-osd=host=h,rack=r,zone=z,class=c,size=1TiB",
    "accepts ashlar what-if --lose=host=h",
    *(f"accepts ashlar host add --roles={role}" for role in ("mds", "osd", "gateway", "api", "admin")),
    *(f"accepts ashlar volume {verb} --format={name}" for verb in ("import", "export") for name in ("raw", "qcow2")),
    *(f"accepts ashlar qos set 1 {setting}=1" for setting in _QOS_SETTINGS),
    "command ashlar osd grant-disk",
    *(f"command ashlar mirror {alias}" for alias in ("list", "ls", "show", "promote")),
    *(f"command ashlar {noun} {alias}" for noun in ("volume", "snapshot", "pool", "backup") for alias in ("ls", "rm")),
    "command ashlar attach list",
    "accepts ashlar attach list 1",
    *(f"option ashlar schedule create --{alias}" for alias in ("volume", "keep")),
    *(f"accepts ashlar volume import --format={alias}" for alias in ("vpc", "tar")),
    "command ashlar host rm",
    "option ashlar protection --volume",
    "accepts ashlar host add --roles=hypervisor",
    "accepts ashlar what-if --lose=east",
    "accepts ashlar schedule create --rate=none",
    *(f"accepts ashlar volume {verb} --sector-size=4096" for verb in ("create", "set", "import")),
]


class CommandLine:
    def __init__(self, binary: Path, home: Path) -> None:
        self._binary, self._home = binary, home

    def supported(self, items: Iterable[str]) -> set[str]:
        """Returns those of the items that describe the command line and that this binary has."""
        candidates = [item for item in items if item.split()[0] in KINDS]
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            return set(compress(candidates, pool.map(self._has, candidates)))

    def discover(self) -> set[str]:
        items = {*self._discover([]), *UNLISTED}
        if rejected := items - self.supported(items):
            raise RuntimeError(f"the binary rejects these items: {sorted(rejected)}")
        return items

    def _run(self, *arguments: str) -> CompletedProcess[str]:
        return binaries.run(self._binary, arguments, self._home)

    def _accepts(self, *arguments: str) -> bool:
        return self._run(*arguments, "--help").returncode == 0

    def _has(self, item: str) -> bool:
        kind, _, *words = item.split()
        if kind == "command":
            return self._is_command(words) and self._accepts(*words, *GLOBAL_ARGUMENTS)
        if kind == "accepts":
            return self._accepts(*words)
        return self._flag_kind(words[:-1], words[-1]) == kind

    def _is_command(self, words: list[str]) -> bool:
        # With --help instead, an unknown subcommand could pass as a positional argument.
        return self._run("help", *words).returncode == 0

    def _flag_kind(self, command: list[str], flag: str) -> str | None:
        """Returns "option" if the flag takes a value, "switch" if it takes none, and None if it is unknown."""
        if not flag.startswith("--"):
            return "switch" if self._accepts(*command, flag) else None
        result = self._run(*command, f"{flag}={INVALID}", "--help")
        if result.returncode == 0 or "invalid value" in result.stderr:
            return "option"
        return "switch" if "unexpected value" in result.stderr else None

    def _possible_values(self, *arguments: str) -> list[str]:
        found = re.search(r"\[possible values: (.*?)\]", self._run(*arguments, "--help").stderr)
        return found[1].split(", ") if found else []

    def _discover(self, command: list[str]) -> Iterator[str]:
        text, name = self._run("help", *command).stdout, " ".join(["ashlar", *command])
        yield f"command {name}"
        flags = set(re.findall(r"(?<![\w-])(--[a-z][a-z0-9-]*|-[a-zA-Z]\b)", text))
        for flag in flags - GLOBAL_FLAGS if command else flags:
            if kind := self._flag_kind(command, flag):
                yield f"{kind} {name} {flag}"
                for value in self._possible_values(*command, f"{flag}={INVALID}"):
                    yield f"accepts {name} {flag}={value}"
        words = set(re.findall(r"^ +([a-z][a-z0-9-]*)", text, re.MULTILINE)) - {"help"}
        subcommands = [word for word in words if self._is_command([*command, word])]
        for word in subcommands:
            yield from self._discover([*command, word])
        if not subcommands:
            yield from (f"accepts {name} {' '.join(values)}" for values in self._positionals(command))

    def _positionals(self, command: list[str]) -> Iterator[list[str]]:
        """Yields accepted argument lists of growing length. The arguments' names are only wording of the help."""
        values: list[str] = []
        while len(values) < POSITIONALS_MAX:
            choices = [[value] for value in self._possible_values(*command, *values, INVALID)]
            # `snapshot diff` takes its first two arguments only together.
            samples = ([sample] * count for count in (1, 2) for sample in SAMPLES)
            if not choices:
                sample = next((more for more in samples if self._accepts(*command, *values, *more)), None)
                if sample is None:
                    return
                choices = [sample]
            yield from (values + choice for choice in choices)
            values = values + choices[-1]
