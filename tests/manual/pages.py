"""Finds the repository's files, and parses as much Markdown as the manual uses."""

import os
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FENCE = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
INDENTED = re.compile(r"(?<=\n\n)(?: {4}.*\n)+")
SPAN = re.compile(r"`([^`]+)`")
_GENERATED = {".git", "target", "corpus", "artifacts", "node_modules", "__pycache__", ".mypy_cache", ".ruff_cache"}


def files(root: Path) -> Iterator[Path]:
    """Walks the tree instead of asking git, because ./check works in a copy."""
    for directory, subdirectories, names in os.walk(root):
        subdirectories[:] = sorted(set(subdirectories) - _GENERATED)
        yield from filter(Path.is_file, (Path(directory, name) for name in sorted(names)))


def prose(text: str) -> str:
    """Returns the text without its code blocks."""
    return INDENTED.sub("", FENCE.sub("", text))


def code(text: str) -> Iterator[str]:
    """Yields each inline code span, and each logical line of a code block."""
    for block in [body for _, body in FENCE.findall(text)] + INDENTED.findall(FENCE.sub("", text)):
        yield from block.replace("\\\n", " ").splitlines()
    yield from (span.replace("\n", " ") for span in SPAN.findall(prose(text)))


def slug(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def anchors(text: str) -> set[str]:
    """Returns the anchors that GitHub gives the headings."""
    slugs = Counter(slug(heading) for heading in re.findall(r"^#+ (.*)", prose(text), re.MULTILINE))
    return {f"{name}-{index}" if index else name for name, count in slugs.items() for index in range(count)}
