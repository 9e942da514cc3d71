"""Checks the RPM, the SBOMs and the repository's files without a host. tests/installation/repositories runs this."""

import json
import os
import re
import tempfile
import unittest
from pathlib import Path

from publisher import KEY, publisher
from shell import artifact, run

SBOM = "share/doc/ashlar/sbom.cdx.json"
VALIDATE = """
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_5).validate_str(open(sys.argv[1]).read()))
"""


def contents(directory: Path) -> dict[Path, bytes]:
    return {path.relative_to(directory): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


class Packages(unittest.TestCase):
    root: Path

    @classmethod
    def setUpClass(cls) -> None:
        root = cls.root = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        for name in ("rpm", "tarball"):
            (root / name).mkdir()
        run("dpkg-deb", "--extract", artifact("ashlar_*.deb"), root / "deb")
        run("dpkg-deb", "--extract", artifact("ashlar-proxmox_*.deb"), root / "proxmox")
        run("sh", "-c", 'rpm2archive -n - <"$0" | tar -x -C "$1"', artifact("*.rpm"), root / "rpm")
        run("tar", "-xf", artifact("*.tar.gz"), "-C", root / "tarball", "--strip-components=1")
        run("skopeo", "copy", f"oci-archive:{artifact('*.oci.tar')}", f"oci:{root}/layout:test")
        run("umoci", "unpack", f"--image={root}/layout:test", root / "image")

    def test_rpmlint(self) -> None:
        print(run("rpmlint", "--strict", "--config", "packaging/redhat/rpmlint.toml", artifact("*.rpm")))

    def test_the_rpm_has_the_binary_and_the_units_of_the_debian_package(self) -> None:
        for part in ("etc", "usr/bin", "usr/lib", "usr/libexec", "usr/share/ashlar", "usr/share/man"):
            run("diff", "--recursive", self.root / "deb" / part, self.root / "rpm" / part)

    def components(self, path: str) -> set[str]:
        """Validates an SBOM, and returns its components without their versions."""
        run(f"{os.environ['ASHLAR_CYCLONEDX']}/bin/python", "-c", VALIDATE, self.root / path)
        sbom = json.loads((self.root / path).read_text())
        references = {component["bom-ref"] for component in sbom["components"]}
        reached = {target for edges in sbom.get("dependencies", []) for target in edges["dependsOn"]}
        self.assertEqual(reached, references)
        return {reference.split("@")[0] for reference in references}

    def test_each_package_has_a_valid_sbom(self) -> None:
        found = self.components(f"deb/usr/{SBOM}")
        self.assertLess({"pkg:cargo/tokio", "pkg:cargo/rustls", "pkg:npm/preact", "pkg:npm/uplot"}, found)
        self.assertLess({"pkg:pypi/zensical-ui", "pkg:npm/rxjs"}, found, "the manual's site contains these")
        self.assertFalse({"pkg:cargo/proptest", "pkg:cargo/syn", "pkg:npm/esbuild"} & found, "these are not shipped")
        for path in (f"rpm/usr/{SBOM}", f"tarball/{SBOM}"):
            self.assertEqual(self.components(path), found)
        libraries = {"pkg:deb/debian/glibc", "pkg:deb/debian/openssl", "pkg:deb/debian/rocksdb"}
        self.assertLess(found | libraries, self.components(f"image/rootfs/usr/{SBOM}"))
        self.assertEqual(self.components("proxmox/usr/share/doc/ashlar-proxmox/sbom.cdx.json"), set())

    def test_the_sbom_names_the_rocksdb_that_a_binary_contains(self) -> None:
        (self.root / "static.json").write_text(
            run("packaging/sbom", "/usr/bin/true", run("dpkg", "--print-architecture").strip())
        )
        self.assertLess({"pkg:deb/debian/rocksdb", "pkg:deb/debian/snappy"}, self.components("static.json"))

    def test_a_binary_is_not_labelled_with_another_architecture(self) -> None:
        other = "arm64" if artifact("ashlar_*.deb").stem.endswith("amd64") else "amd64"
        prefix, out = self.root / "tarball", self.root / "out"
        commands = [(f"packaging/{kind}", prefix, "1", out, other) for kind in ("deb", "rpm", "image")]
        for command in (*commands, ("packaging/build", "--arch", other, "--binary", prefix / "bin/ashlar", out)):
            self.assertIn(f"is not a program for {other}", run(*command, succeeds=False))
        self.assertIn("must be amd64 or arm64", run("packaging/build", "--arch", "vax", succeeds=False))


class Repository(unittest.TestCase):
    def setUp(self) -> None:
        self.publisher = self.enterContext(publisher())

    def indexed(self, architecture: str) -> list[str]:
        index = (self.publisher.site / f"apt/dists/stable/main/binary-{architecture}/Packages").read_text()
        return re.findall(r"^Filename: pool/(.+)\.deb$", index, re.MULTILINE)

    def test_versions_and_architectures_are_added_and_withdrawn(self) -> None:
        site, publish, build = self.publisher.site, self.publisher.publish, self.publisher.small_packages
        first = build("1.0", "amd64")
        publish(*first, *build("1.0", "arm64"))
        signed = contents(site / "rpm")[Path("ashlar-1.0-1.x86_64.rpm")]
        publish(*first, *build("1.1", "arm64"), plugin := artifact("ashlar-proxmox_*.deb"))
        self.assertEqual((site / "rpm/ashlar-1.0-1.x86_64.rpm").read_bytes(), signed)
        self.assertCountEqual(self.indexed("amd64"), ["ashlar_1.0_amd64", plugin.stem])
        self.assertCountEqual(self.indexed("arm64"), ["ashlar_1.0_arm64", "ashlar_1.1_arm64", plugin.stem])
        rpms = ["ashlar-1.0-1.aarch64.rpm", "ashlar-1.0-1.x86_64.rpm", "ashlar-1.1-1.aarch64.rpm"]
        self.assertCountEqual([path.name for path in site.glob("rpm/*.rpm")], rpms)

        (site / "apt/pool/ashlar_1.1_arm64.deb").unlink()
        publish()
        self.assertCountEqual(self.indexed("arm64"), ["ashlar_1.0_arm64", plugin.stem])

    def test_mistakes_are_explained_and_change_nothing(self) -> None:
        directory, publish = self.publisher.directory, self.publisher.publish
        packages = self.publisher.small_packages("1.0", "amd64")
        self.assertIn("name at least one package", publish(succeeds=False))
        self.publisher.create_key("certifies@test.invalid", "ed25519", "cert")
        self.assertIn("cannot sign with", publish(*packages, key="certifies@test.invalid", succeeds=False))
        self.assertEqual(contents(self.publisher.site), {})
        publish(*packages)
        before = contents(self.publisher.site)

        (directory / "prefix/share/doc/ashlar/README.md").write_text("Another build.\n")
        newer = self.publisher.small_packages("1.1", "amd64")
        for package, rebuilt in zip(packages, self.publisher.small_packages("1.0", "amd64"), strict=True):
            self.assertIn("give it a new version", publish(*newer, rebuilt, succeeds=False))
            (cut := directory / package.name).write_bytes(package.read_bytes()[:-1000])
            self.assertIn("is damaged", publish(cut, succeeds=False))
        self.assertIn("is not a file", publish(directory / "absent.deb", succeeds=False))
        self.assertIn("neither a .deb nor an .rpm", publish(Path("README.md"), succeeds=False))
        for key, message in (("nobody", "no secret key"), ("test.invalid", "several"), ("certifies", "another key")):
            self.assertIn(message, publish(*newer, key=key, succeeds=False))
        script = (*self.publisher.gnupg, "packaging/repository", "--key", KEY, "--url")
        self.assertIn("--url needs", run(*script, "example", self.publisher.site, succeeds=False))
        self.assertIn("not a directory", run(*script, self.publisher.url, *newer, succeeds=False))
        locked = ("flock", self.publisher.site, *script, self.publisher.url, self.publisher.site)
        self.assertIn("another run", run(*locked, succeeds=False))
        self.assertEqual(contents(self.publisher.site), before)
