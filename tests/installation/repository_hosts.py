"""systemd hosts install from the repositories. tests/installation/repositories runs these tests."""

import os
import re
import shutil
import unittest
from pathlib import Path
from unittest import mock

from checks import eventually, require_same_bytes
from container import Container
from nbd_client import MIB, NbdClient
from publisher import Publisher, publisher
from shell import artifact, run
from testbed import NBD_PORT, booted_hosts, daemons, form_cluster, three_hosts, wait_until_healthy
from writer import Writer

UPDATE = "apt-get update --error-on=any"
DNF = "dnf --assumeyes --releasever=1 --refresh"


def add_source(host: Container, repository: Publisher) -> None:
    shutil.copy(repository.site / "ashlar.sources", host.root / "etc/apt/sources.list.d")
    # The root has the settings of this machine's apt.
    (host.root / "etc/apt/apt.conf.d/99zz-direct").write_text('Acquire::http::Proxy "DIRECT";\n')


class Apt(unittest.TestCase):
    def test_only_what_was_signed_is_installed(self) -> None:
        with booted_hosts(1) as (host,), publisher() as repository:
            repository.publish(artifact("ashlar_*.deb"))
            add_source(host, repository)
            with repository.replaced("apt/dists/stable/InRelease", b"Label: Ashlar", b"Label: Ashlaz"):
                self.assertIn("BADSIG", host.type(UPDATE, succeeds=False))

            indexes = repository.site / "apt/dists/stable/main"
            shutil.copytree(indexes, repository.directory / "indexes")
            for index in filter(Path.is_file, indexes.rglob("*")):
                index.write_bytes(index.read_bytes().swapcase())
            self.assertIn("Hash Sum mismatch", host.type(UPDATE, succeeds=False))
            shutil.copytree(repository.directory / "indexes", indexes, dirs_exist_ok=True)

            self.assertNotRegex(host.type(UPDATE), r"(?m)^[WN]: ")
            with repository.replaced("apt/pool/*.deb", b"100644", b"100664"):
                self.assertIn("Hash Sum mismatch", host.type("apt-get install ashlar", succeeds=False))
            host.run("test ! -e /usr/bin/ashlar")
            host.type("apt-get install ashlar")
            self.assertIn("io_uring is available", host.type("ashlar doctor"))

    def test_upgrade_from_the_release_under_writes(self) -> None:
        if not (released := os.environ["ASHLAR_RELEASED_PACKAGE"]):
            print(reason := "SKIPPED: the upgrade through apt, since this checkout lacks the release's commit")
            self.skipTest(reason)
        with three_hosts() as hosts, publisher("10.0.0.1") as repository:
            repository.publish(Path(released))
            for host in hosts:
                add_source(host, repository)
                host.type(UPDATE)
            form_cluster(hosts, "ashlar")
            release = Path(released).name.split("_")[1]
            self.assertIn(f"ashlar {release}", hosts[0].type("ashlar --version"))
            repository.publish(artifact("ashlar_*.deb"))
            version = artifact("ashlar_*.deb").name.split("_")[1]

            # upgrade_hosts.py covers `ashlar upgrade start`.
            by_hand = Path("docs/guide/upgrade.md").read_text().split("## By hand")[1].split("\n## ")[0]
            with Writer(NBD_PORT, "disk1", bytes(MIB)) as writer:
                for host in hosts:
                    before = daemons(host)
                    host.type(f"{UPDATE} && apt-get upgrade")
                    self.assertIn(f"ashlar {version}", host.type("ashlar --version"))
                    self.assertEqual(daemons(host), dict.fromkeys(before, "/usr/bin/ashlar (deleted)"))
                    writer.wait_for_writes()
                for host in hosts:
                    for command in re.findall(r"^    (.+)$", by_hand, re.MULTILINE):
                        (hosts[0] if "HOST" in command else host).type(command.replace("HOST", host.name))
                        writer.wait_for_writes()
                    wait_until_healthy(hosts[0])
                    self.assertEqual(set(daemons(host).values()), {"/usr/bin/ashlar"})
            with NbdClient(NBD_PORT, "disk1") as disk:
                require_same_bytes("disk1", disk.read(0, MIB), bytes(writer.contents))
            self.assertIn(f" {release} ", hosts[0].type("apt-cache madison ashlar"), "a rollback needs it")


class Dnf(unittest.TestCase):
    """Debian's dnf on Debian. It shows that the signatures and the scripts work, but nothing about a distribution."""

    def test_install_upgrade_remove_and_reinstall(self) -> None:
        self.enterContext(mock.patch.dict(os.environ, ASHLAR_ROOTS=os.environ["ASHLAR_DNF_ROOT"]))
        with booted_hosts(1) as (host,), publisher() as repository:
            repository.publish(artifact("*.rpm"))
            self.declare_base_system(host, repository.directory)
            (host.root / "etc/yum.repos.d").mkdir(exist_ok=True)
            shutil.copy(repository.site / "ashlar.repo", host.root / "etc/yum.repos.d")
            self.refuse_tampering(host, repository)

            host.type(f"{DNF} install ashlar && rpm --verify ashlar")
            host.type("ashlar init --address 10.0.0.1 --start")
            host.type(f"ashlar osd create --disk {host.disk} --start")
            host.type("ashlar pool create default --replicas 1")
            eventually(lambda: host.run("ashlar volume create disk1 --size 1GiB"))
            host.type("ashlar volume attach disk1")
            eventually(lambda: host.run("ashlar status"))
            with Writer(NBD_PORT, "disk1", bytes(MIB)) as writer:
                writer.wait_for_writes()
                before = daemons(host)
                repository.publish(self.newer_package(repository.directory))
                self.assertIn("ashlar upgrade start", host.type(f"{DNF} upgrade ashlar"))
                self.assertEqual(host.run("rpm --query --queryformat '%{VERSION}' ashlar"), "99")
                self.assertEqual(daemons(host), dict.fromkeys(before, "/usr/bin/ashlar (deleted)"))
                writer.wait_for_writes()

            host.type("rpm --erase ashlar")
            self.assertEqual(daemons(host), {})
            host.run("test ! -e /usr/bin/ashlar && test -e /etc/ashlar/host.toml")
            host.type(f"{DNF} install ashlar")
            self.assertEqual(list(daemons(host).values()), ["/usr/bin/ashlar"] * len(before))
            with Writer(NBD_PORT, "disk1", bytes(writer.contents)) as writer:
                writer.wait_for_writes()
            with NbdClient(NBD_PORT, "disk1") as disk:
                require_same_bytes("disk1", disk.read(0, MIB), bytes(writer.contents))

    def refuse_tampering(self, host: Container, repository: Publisher) -> None:
        install = f"{DNF} --setopt=retries=1 install ashlar"
        with repository.replaced("rpm/repodata/repomd.xml", b"<revision>", b"<revision>1"):
            self.assertIn("Bad GPG signature", host.type(install, succeeds=False))
        with repository.replaced("rpm/*.rpm", b"Distributed", b"Disturbated"):
            self.assertRegex(host.type(install, succeeds=False), "(?i)checksum")
        host.run("test ! -e /usr/bin/ashlar")

    def declare_base_system(self, host: Container, work: Path) -> None:
        """rpm does not know what dpkg has installed."""
        needs = run("rpm", "--query", "--package", "--requires", artifact("*.rpm")).splitlines()
        provides = "".join(f"Provides: {need}\n" for need in set(needs) if not need.startswith("rpmlib("))
        header = "Name: base\nVersion: 1\nRelease: 1\nSummary: Debian\nLicense: none\nBuildArch: noarch\n"
        (work / "base.spec").write_text(f"{header}{provides}%description\n%files\n")
        run(
            "rpmbuild", "-bb", "--define", f"_topdir {work}", "--define", f"_rpmdir {host.root}/opt", work / "base.spec"
        )
        host.type("rpm --install /opt/noarch/base-*.rpm")

    def newer_package(self, work: Path) -> Path:
        (work / "newer").mkdir()
        run("tar", "-xf", artifact("*.tar.gz"), "-C", work / "newer", "--strip-components=1")
        run("packaging/rpm", work / "newer", "99", work / "newer.rpm")
        return work / "newer.rpm"
