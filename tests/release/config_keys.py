"""The keys of the configuration files, as the binary lists them when it refuses an unknown key."""

import re
from collections.abc import Iterator
from pathlib import Path

import binaries

DAEMON_FILES = ("mds.toml", "osd.toml", "gateway.toml", "api.toml", "csi.toml")
FILES = (*DAEMON_FILES, "cluster.toml", "host.toml")
UNKNOWN = "no_such_key"


def collect(binary: Path, home: Path) -> set[str]:
    return {f"config {file} {key}" for file in FILES for key in _keys(binary, home, file, [])}


def _keys(binary: Path, home: Path, file: str, table: list[str]) -> Iterator[str]:
    """Yields the dotted keys in a table, in which "key[]" is an array of tables. Other values yield nothing."""
    text = f"{UNKNOWN} = 0"
    for key in reversed(table):
        text = f"{key[:-2]} = [{{ {text} }}]" if key.endswith("[]") else f"{key} = {{ {text} }}"
    directory = home / f"probe-{file}"
    directory.mkdir(exist_ok=True)
    (directory / file).write_text(text)
    if file in DAEMON_FILES:
        arguments = [Path(file).stem, "--config", str(directory / file), "--print-config"]
    else:
        arguments = ["status", "--cluster", str(directory)]
    _, _, expected = binaries.run(binary, arguments, home).stderr.partition(f"`{UNKNOWN}`")
    for key in re.findall(r"`(\w+)`", expected):
        yield ".".join([*table, key])
        for nested in (key, f"{key}[]"):
            yield from _keys(binary, home, file, [*table, nested])
