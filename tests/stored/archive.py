"""A capture's file: the directories of stopped hosts, and a record of what must be found in them.

The record is the attributes of the objects that stored the data (tests/release), as JSON. An object's class may name
attributes to leave out in UNRECORDED, and may have a method `reopen(stack)`, which restores them after loading.
"""

import hashlib
import importlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import clock
from checks import require

CAPTURES = Path(__file__).with_name("captures")
# The clusters hold absolute paths. tests/stored/namespaces puts a temporary directory behind this one.
ROOT = Path("/run/capture")
RECORD, CONTENTS = ROOT / "record.json", ROOT / "contents"
LEFT_OUT = ("./*/ashlar", "./*/cluster/logs/*", "./*/lun.raw", "./*/claim.raw")
# This window spans all files, so that a block's replicas and its expected contents are stored once.
ZSTD = "zstd --long=30"
DOWNTIME_SECONDS = 60


def save(name: str, stored: object) -> None:
    """Packs ROOT, where no daemon may be running."""
    CONTENTS.mkdir()
    record = {"stopped_at": round(clock.now()), "stored": _encode(stored, {})}
    RECORD.write_text(json.dumps(record, indent=1))
    options = ("--sparse", "--sort=name", "--numeric-owner", "--no-wildcards-match-slash", "--warning=no-file-ignored")
    _tar(name, f"{ZSTD} -12", "--create", *options, *(f"--exclude={pattern}" for pattern in LEFT_OUT), ".")


@contextmanager
def opened(name: str) -> Iterator[tuple[Any, ExitStack]]:
    """Yields what was saved, with today's binary installed and the clock just after the capture, and its cleanup."""
    with ExitStack() as stack:
        stack.callback(_empty_root)
        _tar(name, ZSTD, "--extract", "--no-same-owner", "--same-permissions")
        record = json.loads(RECORD.read_text())
        clock.set_to(record["stopped_at"] + DOWNTIME_SECONDS)
        objects: dict[int, Any] = {}
        stored = _decode(record["stored"], objects)
        for instance in objects.values():
            if hasattr(instance, "reopen"):
                instance.reopen(stack)
        yield stored, stack


def _tar(name: str, compressor: str, *arguments: str) -> None:
    file = CAPTURES / f"{name}.tar.zst"
    subprocess.run(["tar", "--file", file, "--use-compress-program", compressor, "-C", ROOT, *arguments], check=True)


def _empty_root() -> None:
    shutil.rmtree(ROOT)
    ROOT.mkdir()


def _encode(value: Any, numbers: dict[int, int]) -> Any:
    """Each JSON object of the result is tagged with its type. `numbers` has the objects that were met before."""
    match value:
        case None | bool() | int() | float() | str():
            return value
        case list():
            return [_encode(item, numbers) for item in value]
        case tuple():
            return {"tuple": _encode(list(value), numbers)}
        case dict() if all(isinstance(key, str) for key in value):
            return {"dict": {key: _encode(item, numbers) for key, item in value.items()}}
        case dict():
            return {"pairs": [_encode(list(pair), numbers) for pair in value.items()]}
        case Path():
            return {"path": str(value)}
        case bytes():
            digest = hashlib.sha256(value).hexdigest()
            (CONTENTS / digest).write_bytes(value)
            return {"contents": digest}
    if id(value) in numbers:
        return {"object": numbers[id(value)]}
    number = numbers[id(value)] = len(numbers)
    kind, left_out = type(value), getattr(value, "UNRECORDED", ())
    attributes = {key: _encode(item, numbers) for key, item in vars(value).items() if key not in left_out}
    return {"object": number, "class": f"{kind.__module__}.{kind.__name__}", "attributes": attributes}


def _decode(value: Any, objects: dict[int, Any]) -> Any:
    match value:
        case list():
            return [_decode(item, objects) for item in value]
        case {"tuple": items}:
            return tuple(_decode(items, objects))
        case {"dict": items}:
            return {key: _decode(item, objects) for key, item in items.items()}
        case {"pairs": pairs}:
            return dict(_decode(pairs, objects))
        case {"path": path}:
            return Path(path)
        case {"contents": digest}:
            contents = (CONTENTS / digest).read_bytes()
            require(hashlib.sha256(contents).hexdigest() == digest, f"the recorded contents {digest} are damaged")
            return contents
        case {"object": number, "class": name, "attributes": attributes}:
            module, _, kind = name.rpartition(".")
            instance = objects[number] = object.__new__(getattr(importlib.import_module(module), kind))
            vars(instance).update({key: _decode(item, objects) for key, item in attributes.items()})
            return instance
        case {"object": number}:
            return objects[number]
    return value
