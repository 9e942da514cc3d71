"""Hashes of the files that a step depends on."""

import hashlib
import json
import os
import subprocess
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from .model import Files, Step

BUILD_SETTINGS = ("Cargo.toml", "Cargo.lock", ".cargo/")
NOT_SOURCES = ("tests/", "seeds/")
"""Directories of a package that do not go into its library or binaries."""
VARIABLES = ("RUSTFLAGS", "CARGO_PROFILE_", "CARGO_INCREMENTAL", "ASHLAR_TEST_")
"""Prefixes of environment variables that change what is built or tested."""
SUPPLIED = {
    "tests/kubernetes/": "ASHLAR_TEST_CSI_SIDECARS",
    "tests/nvme/": "ASHLAR_TEST_BLKTESTS",
    "tests/proxmox/": "ASHLAR_TEST_PROXMOX",
}
"""The variables that only one suite reads, by its directory. Setting one keeps the passes of all other steps."""


@dataclass(frozen=True)
class Package:
    directory: str
    """Relative to the repository, with a trailing slash."""
    dependencies: tuple[str, ...]
    """The packages of the workspace that it needs outside its tests."""


@dataclass(frozen=True)
class Sources:
    """The state of the repository and of the toolchain."""

    files: dict[str, str]
    """The hash of each file, by its path."""
    packages: dict[str, Package]
    toolchain: str
    supplied: dict[str, str] = field(default_factory=dict)
    """The values of the variables in `SUPPLIED` that are set, by the suite's directory."""

    def closure(self, names: tuple[str, ...]) -> set[str]:
        return {found for name in names for found in (name, *self.closure(self.packages[name].dependencies))}

    def package_of(self, path: str) -> str | None:
        """The package that the file is a source of. Packages are nested, so the longest directory wins."""
        owners = [name for name, package in self.packages.items() if path.startswith(package.directory)]
        owner = max(owners, key=lambda name: len(self.packages[name].directory), default=None)
        if owner is None or path.removeprefix(self.packages[owner].directory).startswith(NOT_SOURCES):
            return None
        return owner

    @cached_property
    def owners(self) -> dict[str, str | None]:
        return {path: self.package_of(path) for path in self.files}

    def paths_of(self, files: Files) -> set[str]:
        packages = self.closure(files.packages)
        prefixes = files.paths + (BUILD_SETTINGS if packages else ())
        return {path for path, owner in self.owners.items() if path.startswith(prefixes) or owner in packages}

    def hash_of(self, files: Files) -> str:
        return digest([(path, self.files[path]) for path in sorted(self.paths_of(files))])

    def of_inputs(self, step: Step) -> str:
        supplied = [value for suite, value in self.supplied.items() if step.command[0].startswith(suite)]
        return digest((self.hash_of(step.inputs), step.command, step.environment, self.toolchain, *supplied))

    def of_watched(self, step: Step) -> str:
        return self.hash_of(step.watches) if step.watches else self.of_inputs(step)


def digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:24]


def hash_files(tree: Path) -> dict[str, str]:
    hashes = {}
    for directory, children, names in os.walk(tree):
        children[:] = [child for child in children if child not in (".git", "target", "__pycache__", "node_modules")]
        for path in (Path(directory, name) for name in names):
            if path.is_file():
                hashes[str(path.relative_to(tree))] = hashlib.sha256(path.read_bytes()).hexdigest()
    return hashes


def read_packages(tree: Path) -> dict[str, Package]:
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version", "1"]
    metadata = json.loads(subprocess.check_output(command, cwd=tree))
    return {
        package["name"]: Package(
            f"{Path(package['manifest_path']).parent.relative_to(metadata['workspace_root'])}/",
            tuple(on["name"] for on in package["dependencies"] if "path" in on and on["kind"] != "dev"),
        )
        for package in metadata["packages"]
    }


def read_sources(tree: Path) -> Sources:
    compiler = subprocess.check_output(["rustc", "-vV"], cwd=tree, text=True)
    variables = {name: value for name, value in os.environ.items() if name.startswith(VARIABLES)}
    supplied = {suite: variables.pop(name) for suite, name in SUPPLIED.items() if name in variables}
    return Sources(hash_files(tree), read_packages(tree), digest((compiler, variables)), supplied)
