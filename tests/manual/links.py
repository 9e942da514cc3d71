"""Checks relative links in Markdown, and the pages, sections and decisions that other files cite."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

from . import pages

LINK = re.compile(r"\]\((?!\w+:)([^)\s]+)\)")
CITED_PAGE = re.compile(r"(?<![\w/])(?:\.\./)*((?:docs/[\w/-]+|CONTRIBUTING)\.md(?:#[\w-]+)?)")
CITED_SECTION = re.compile(r'"([\w ]+)\\?" in (docs/[\w/-]+\.md)')
CITED_DECISION = re.compile(r"\b[Dd]ecisions?[ /](\d{3})\b")


def exists(directory: Path, target: str) -> bool:
    name, _, anchor = target.partition("#")
    path = directory / name
    return path.is_file() and anchor in pages.anchors(path.read_text()) if anchor else path.exists()


def broken(root: Path, path: Path) -> Iterator[str]:
    """Yields the references in one file that lead nowhere."""
    text = path.read_text(errors="replace")
    if path.suffix == ".md":
        for link in LINK.findall(pages.SPAN.sub("", pages.prose(text))):
            if not exists(path.parent, path.name + link if link.startswith("#") else link):
                yield link
    else:
        sections = [f"{page}#{pages.slug(heading)}" for heading, page in CITED_SECTION.findall(text)]
        yield from (target for target in CITED_PAGE.findall(text) + sections if not exists(root, target))
    for number in CITED_DECISION.findall(text):
        if not any(root.glob(f"docs/decisions/{number}-*.md")):
            yield f"decision {number}"


def main() -> None:
    # This module's test contains broken references on purpose.
    paths = [path for path in pages.files(pages.ROOT) if path != pages.ROOT / "tests/manual/test_links.py"]
    problems = [
        f"{path.relative_to(pages.ROOT)}: {target} does not exist"
        for path in paths
        for target in broken(pages.ROOT, path)
    ]
    if problems:
        sys.exit("\n".join(problems))
    print(f"The references in {len(paths)} files are valid.")


if __name__ == "__main__":
    main()
