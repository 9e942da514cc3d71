"""The life of a cluster that is installed by following the manual."""

import json
import re
import unittest
from pathlib import Path

from checks import eventually, require_same_bytes
from container import DISK_LINK, Container
from dashboard_client import DashboardClient, password_of
from nbd_client import MIB, NbdClient
from testbed import NBD_PORT, booted_hosts, daemons, provide_newer_package, three_hosts, wait_until_healthy
from walkthrough import follow
from writer import Writer

WRITTEN_BY_README = bytes([7]) * MIB
KEPT = "/etc/ashlar /var/lib/ashlar"


class Hosts(unittest.TestCase):
    def test_install_page(self) -> None:
        with three_hosts() as hosts:
            follow("docs/guide/install.md", hosts)
            wait_until_healthy(hosts[0])
            with Writer(NBD_PORT, "disk1", self.read(MIB)) as writer:
                writer.wait_for_writes()
            self.verify(writer)

    def test_readme_upgrade_reboot_and_purge(self) -> None:
        with three_hosts() as self.hosts:
            self.admin = self.hosts[0]
            typed = follow("README.md", self.hosts)
            self.assertLessEqual(len(typed), 12)
            wait_until_healthy(self.admin)
            require_same_bytes("disk1", self.read(MIB), WRITTEN_BY_README)
            self.check_protection_from_guests()
            self.wait_for_api()
            self.use_dashboard_without_first_host()
            with Writer(NBD_PORT, "disk1", WRITTEN_BY_README + bytes(15 * MIB)) as writer:
                self.repeat_setup(typed)
                self.upgrade(writer)
                self.reboot_in_maintenance(self.hosts[2], writer)
            self.verify(writer)
            self.reboot_all_with_a_late_disk(self.hosts[1])
            self.verify(writer)
            self.purge_and_reinstall()
            self.verify(writer)
            self.purge_data()

    def read(self, length: int) -> bytes:
        with NbdClient(NBD_PORT, "disk1") as disk:
            return b"".join(disk.read(offset, MIB) for offset in range(0, length, MIB))

    def verify(self, writer: Writer) -> None:
        require_same_bytes("disk1", self.read(len(writer.contents)), bytes(writer.contents))

    def check_protection_from_guests(self) -> None:
        self.assertEqual(self.admin.run("systemctl show --value -p CPUWeight ashlar.slice").strip(), "1000")
        for unit in ("ashlar-mds", "ashlar-osd@1", "ashlar-gateway"):
            shown = self.admin.run(f"systemctl show -p ControlGroup -p OOMScoreAdjust {unit}")
            self.assertIn("/ashlar.slice/", shown)
            self.assertIn("OOMScoreAdjust=-900", shown)

    def wait_for_api(self) -> None:
        eventually(lambda: self.admin.run(". /var/lib/ashlar/openrc; ashlar volume list --api"))

    def use_dashboard_without_first_host(self) -> None:
        password, second = password_of(self.admin), self.hosts[1]
        for host in self.hosts:
            dashboard = DashboardClient(host, password)
            self.assertIn("app.js", dashboard.front_page())
            self.assertIn(dashboard.url, second.run("ashlar status"))
        self.admin.power_off()
        eventually(lambda: DashboardClient(second, password).post("/hosts", name="host-4"))
        self.assertIn("host-4", second.type("ashlar host list"))
        second.type("ashlar status")
        self.admin.boot()
        wait_until_healthy(self.admin)

    def test_dashboard_is_turned_on_later_and_adds_a_disk(self) -> None:
        with three_hosts() as (first, second, _):
            for host in (first, second):
                host.type("apt install ./ashlar_*.deb")
            first.type("ashlar init --address 10.0.0.1 --start --no-dashboard")
            first.type("systemctl is-active ashlar-api ashlar-agent", succeeds=False)
            [command] = re.findall(r"^    (ashlar host add .+)$", Path("docs/guide/upgrade.md").read_text(), re.M)
            self.assertIn("https://10.0.0.1:8776/dashboard/", first.type(command.replace("HOST", first.name)))

            dashboard = DashboardClient(first, password_of(first))
            second.type(f"echo ASHLAR_AGENT_OPTIONS=--disk={second.disk} >/etc/default/ashlar")
            second.type(dashboard.post("/hosts", name=second.name)["command"])
            report = eventually(lambda: dashboard.post("/hosts/host-2/scan"))
            [disk] = (disk for disk in report["disks"] if disk["device"] == second.disk)
            self.assertEqual(dashboard.post("/hosts/host-2/disks", id=disk["id"])["osds"], [1])
            second.type("systemctl is-enabled ashlar-osd@1")
            [osd] = json.loads(first.run("ashlar osd list --json"))
            self.assertEqual((osd["host"], osd["up"]), (second.name, True))

            # A script for 0.2.0 expects the API to be stopped until now.
            first.type("sed -i s/:8776/:8777/ /etc/ashlar/api.toml && echo '[tls]' >>/etc/ashlar/api.toml")
            first.type("systemctl enable --now ashlar-api")
            eventually(lambda: first.run("grep :8777 /var/lib/ashlar/openrc"))
            self.admin = first
            self.wait_for_api()
            self.assertNotIn("Failed with result", first.run("journalctl --unit='ashlar-*' _PID=1"))

    def repeat_setup(self, typed: list[tuple[Container, str]]) -> None:
        for host, command in typed:
            if command.startswith(("ashlar init", "ashlar join", "echo ashlar1-", "ashlar osd create")):
                host.type(command)
        wait_until_healthy(self.admin)

    def upgrade(self, writer: Writer) -> None:
        provide_newer_package(self.hosts)
        before = [daemons(host) for host in self.hosts]
        # Unlike the writer, this client never reconnects.
        with NbdClient(NBD_PORT, "disk1") as connection:
            self.interrupt_upgrade(self.hosts[1])
            advice = self.admin.type("apt install /opt/newer.deb")
            for host, running in zip(self.hosts, before, strict=True):
                host.type("apt install /opt/newer.deb")
                self.assertRegex(host.run("dpkg-query -W -f '${Status} ${Version}' ashlar"), r"ok installed .*\+1$")
                self.assertEqual(daemons(host), dict.fromkeys(running, "/usr/bin/ashlar (deleted)"))
            # upgrade_hosts.py follows that advice, and this test the procedure by hand.
            self.assertIn("    ashlar upgrade start", advice)
            by_hand = Path("docs/guide/upgrade.md").read_text().split("## By hand")[1].split("\n## ")[0]
            for host, running in zip(self.hosts, before, strict=True):
                for command in re.findall(r"^    (.+)$", by_hand, re.MULTILINE):
                    (self.admin if "HOST" in command else host).type(command.replace("HOST", host.name))
                    writer.wait_for_writes()
                wait_until_healthy(self.admin)
                self.assertEqual(list(daemons(host).values()), ["/usr/bin/ashlar"] * len(running))
            self.assertEqual(connection.read(len(writer.contents), 512), bytes(512))
        self.wait_for_api()

    def interrupt_upgrade(self, host: Container) -> None:
        """Kills dpkg in the middle of postinst, through a stand-in for a command that postinst runs."""
        stand_in = host.root / "usr/local/bin/systemd-tmpfiles"
        stand_in.write_text("#!/bin/sh\nkill -KILL $(cat /run/dpkg.pid) $PPID\n")
        stand_in.chmod(0o755)
        host.type("echo $$ >/run/dpkg.pid; exec dpkg --install /opt/newer.deb", succeeds=False)
        stand_in.unlink()
        self.assertIn("half-configured", host.run("dpkg --status ashlar"))
        self.assertIn("still run the previous version", host.type("dpkg --configure -a"))

    def reboot_in_maintenance(self, host: Container, writer: Writer) -> None:
        self.admin.type(f"ashlar host maintenance enter {host.name}")
        host.power_off()
        writer.wait_for_writes(50)
        self.admin.type("ashlar host maintenance enter host-2", succeeds=False)
        host.boot()
        self.admin.type(f"ashlar host maintenance exit {host.name}")
        wait_until_healthy(self.admin)
        writer.wait_for_writes()

    def reboot_all_with_a_late_disk(self, late: Container) -> None:
        for host in self.hosts:
            host.power_off()
        for host in self.hosts:
            host.boot(has_disk=host is not late)
        eventually(lambda: late.run("journalctl --boot --unit='ashlar-osd@*' --grep='waiting for the disk'"))
        late.plug_in_disk()
        wait_until_healthy(self.admin)
        self.wait_for_api()
        for host in self.hosts:
            self.assertNotIn("Failed with result", host.run("journalctl --unit='ashlar-*' _PID=1"))

    def purge_and_reinstall(self) -> None:
        checksums = f"find {KEPT} -type f -exec sha256sum {{}} + | sort"
        for host in self.hosts:
            host.type("apt remove ashlar")
            self.assertEqual(daemons(host), {})
            host.type("systemctl is-active ashlar-agent", succeeds=False)
            before = host.run(checksums)
            self.assertIn("Kept Ashlar's data", host.type("apt purge ashlar"))
            self.assertEqual(host.run(checksums), before)
            self.assertEqual(host.run("find /usr -name '*ashlar*'"), "")
        for host in self.hosts:
            host.type("apt install /opt/newer.deb")
        wait_until_healthy(self.admin)

    def purge_data(self) -> None:
        host = self.hosts[2]
        host.type("ASHLAR_PURGE_DATA=yes apt purge ashlar")
        self.assertEqual(daemons(host), {})
        self.assertEqual(host.run("find /etc /usr /var/lib -name '*ashlar*'"), "")
        self.assertEqual(host.run(f"head -c 8 {host.disk}"), "ASHLsupr")

    def test_shared_drives_after_reboots(self) -> None:
        """Each host is a cluster whose two OSDs share its block device: as their cache, or as their disk."""
        files = "--disk /var/lib/ashlar/a --disk /var/lib/ashlar/b --size 1GiB"
        with three_hosts() as (hybrid, split, _):
            self.reboot_two_osds(hybrid, "10.0.0.1", f"{files} --cache {DISK_LINK} --cache-size 128MiB")
            self.reboot_two_osds(split, "10.0.0.2", f"--disk {split.disk} --osds-per-disk 2")

    def reboot_two_osds(self, host: Container, address: str, drives: str) -> None:
        uri = f"nbd://127.0.0.1:{NBD_PORT}/disk1"

        def require_serving() -> None:
            self.assertEqual([osd["up"] for osd in json.loads(host.run("ashlar osd list --json"))], [True, True])
            host.run(f"qemu-io -r -f raw -c 'read -P 7 0 64k' {uri}")

        host.type("apt install ./ashlar_*.deb")
        host.type(f"ashlar init --address {address} --start")
        host.type(f"ashlar osd create {drives} --start")
        host.type("ashlar pool create default --replicas 1")
        host.type("ashlar volume create disk1 --size 1GiB && ashlar volume attach disk1")
        eventually(lambda: host.run(f"qemu-io -f raw -c 'write -P 7 0 64k' {uri}"))
        # The unit grants a device that is there at boot, and the udev rule one that is late.
        for is_late in (False, True):
            host.power_off()
            host.boot(has_disk=not is_late)
            if is_late:
                eventually(lambda: host.run("journalctl --boot --unit=ashlar-osd@1 --grep='waiting for the disk'"))
                eventually(lambda: host.run("journalctl --boot --unit=ashlar-osd@2 --grep='waiting for the disk'"))
                host.plug_in_disk()
            eventually(require_serving)
        self.assertNotIn("Failed with result", host.run("journalctl --unit='ashlar-*' _PID=1"))

    def test_diagnostics(self) -> None:
        with three_hosts() as (host, *_):
            host.type("apt install ./ashlar_*.deb")
            host.type("echo ASHLAR_LOG_FORMAT=json >/etc/default/ashlar")
            host.type("ashlar init --address 10.0.0.1 --start")
            host.type(f"ashlar osd create --disk {host.disk} --start")
            self.assertIn("install smartmontools", host.type("ashlar doctor"))
            self.assertEqual(json.loads(host.run("ashlar support-bundle /tmp/bundle.tar.gz --json"))["missing"], {})
            self.assertIn('"daemon":"osd"', host.run("tar -xOf /tmp/bundle.tar.gz --wildcards '*/osd-1.journal'"))

            # A loop device has no SMART data. Like the real program, this stand-in answers only root.
            smartctl = host.root / "usr/sbin/smartctl"
            smartctl.write_text("""#!/bin/sh\ntest -r "$3" && echo '{"smart_status":{"passed":false}}'\nexit 8\n""")
            smartctl.chmod(0o700)
            host.type("systemctl is-active ashlar-smart.timer")
            host.type("systemctl start ashlar-smart && grep passed /run/ashlar-smart/*.json")
            host.type("systemctl stop ashlar-osd@1")
            self.assertIn("systemctl enable --now ashlar-osd@1", host.type("ashlar doctor", succeeds=False))
            host.type("systemctl start ashlar-osd@1")
            eventually(lambda: self.assertIn("DISK_SMART_FAILED", host.run("ashlar health", succeeds=False)))
            host.type("apt remove ashlar")
            eventually(lambda: host.run("systemctl is-active ashlar-smart.timer", succeeds=False))

    def test_needrestart_leaves_the_daemons_to_the_upgrade(self) -> None:
        with booted_hosts(1) as (host,):
            host.type("apt install ./ashlar_*.deb")
            host.type("ashlar init --address 10.0.0.1 --start")
            host.type(f"ashlar osd create --disk {host.disk} --start")
            # As a package does it.
            library = "$(ldd /usr/bin/ashlar | grep -o '/[^ ]*libcrypto[^ ]*')"
            for update in (
                "dpkg --install ashlar_*.deb",
                f"library={library}; cp $library /usr/lib/new && mv /usr/lib/new $library && ldconfig",
            ):
                before = daemons(host)
                host.type(update)
                self.require_spared_by_needrestart(host)
                eventually(lambda: self.assertNotIn("Nothing to restart", host.type("ashlar upgrade start")))
                self.assertEqual(list(daemons(host).values()), ["/usr/bin/ashlar"] * len(before))
                self.assertNotIn("ashlar", host.type("needrestart -l -b"))

    def require_spared_by_needrestart(self, host: Container) -> None:
        """It restarts without asking, as on Ubuntu's servers. It must have found the daemons, and deferred them."""
        before = daemons(host)
        deferred = host.type("needrestart -l -r a").partition("being deferred")[2]
        for unit in ("mds", "osd@1", "gateway", "api"):
            self.assertIn(f"ashlar-{unit}.service", deferred)
        self.assertEqual(daemons(host), before)

    def test_tarball(self) -> None:
        with three_hosts() as (host, *_):
            host.type("tar -xzf ashlar-*.tar.gz -C /usr/local --strip-components=1")
            host.type("systemd-sysusers && systemd-tmpfiles --create ashlar.conf && systemctl daemon-reload")
            host.type("ashlar init --address 10.0.0.1 --start")
            host.type(f"ashlar osd create --disk {host.disk} --start")
            host.type("ashlar pool create default --replicas 1")
            host.type("ashlar volume create disk1 --size 1GiB && ashlar volume attach disk1")
            with Writer(NBD_PORT, "disk1", bytes(MIB)) as writer:
                writer.wait_for_writes()
                host.type("systemctl reload ashlar-gateway")
                writer.wait_for_writes()
            self.verify(writer)
            self.assertEqual(set(daemons(host).values()), {"/usr/local/bin/ashlar"})
            host.type("tar -xzf ashlar-*.tar.gz -C /usr/local --strip-components=1")
            self.require_spared_by_needrestart(host)
            self.assertIn("/usr/local/bin/ashlar overrides", host.type("apt install ./ashlar_*.deb"))
