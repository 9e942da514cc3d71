"""Compares the machine code of each of our crates with its record, because that decides how long a build takes.

The count is taken from the build of `./check`. It includes generic code and futures that a crate compiles for others.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path

RECORD = Path(__file__).with_name("code-size.json")
RENEW = "./check --exec python3 -B .ci/code_size.py --renew"
GROWTH_PERCENT_MAX = 10
SLACK_KIB = 64
"""Lets a small crate gain a few functions."""


def built_crates() -> dict[str, Path]:
    """Asks Cargo, since the target directory also holds older builds and those of the releases."""
    build = ["cargo", "build", "--quiet", "--locked", "--profile=ci", "--workspace", "--tests"]
    output = subprocess.run([*build, "--message-format=json"], check=True, stdout=subprocess.PIPE, text=True).stdout
    crates = {}
    for message in map(json.loads, output.splitlines()):
        if message["reason"] == "compiler-artifact" and message["package_id"].startswith("path+"):
            target = message["target"]
            if not message["profile"]["test"] and (target["kind"] == ["lib"] or target["name"] == "ashlar"):
                crates[target["name"]] = Path(message["filenames"][0])
    return crates


def code_kib(file: Path) -> int:
    sections = subprocess.run(["size", "-A", file], check=True, capture_output=True, text=True).stdout
    return sum(int(line.split()[1]) for line in sections.splitlines() if line.startswith(".text")) // 1024


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--renew", action="store_true", help="write the counts as the new record")
    is_renewal = parser.parse_args().renew
    counts = {name: code_kib(file) for name, file in sorted(built_crates().items())}
    if is_renewal:
        RECORD.write_text(json.dumps(counts, indent=2) + "\n")
    record: dict[str, int] = json.loads(RECORD.read_text())
    print(f"{'KiB of code':24}{'recorded':>10}{'now':>10}")
    for name, count in counts.items():
        print(f"{name:24}{record.get(name, 0):10}{count:10}")
    if counts.keys() != record.keys():
        sys.exit(f"the record has other crates: {', '.join(sorted(counts.keys() ^ record.keys()))}\nRenew it: {RENEW}")
    grown = [name for name in counts if counts[name] > record[name] * (1 + GROWTH_PERCENT_MAX / 100) + SLACK_KIB]
    if grown:
        sys.exit(
            f"more code than recorded: {', '.join(grown)}\n"
            f"See docs/internals/testing.md#build-time. If the growth is needed, renew the record: {RENEW}"
        )


if __name__ == "__main__":
    main()
