"""Prints the `sh` blocks of some sections as one script. Usage: examples PAGE HEADING..."""

import sys

from .pages import FENCE, ROOT


def main(page: str, *headings: str) -> None:
    text = (ROOT / page).read_text()
    print("set -euxo pipefail")
    for heading in headings:
        section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
        blocks = [body for language, body in FENCE.findall(section) if language == "sh"]
        if not blocks:
            sys.exit(f'{page} has no sh block under "{heading}"')
        print(*blocks, sep="")


if __name__ == "__main__":
    main(*sys.argv[1:])
