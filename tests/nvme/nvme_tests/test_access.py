"""Host lists, DH-HMAC-CHAP and TLS."""

from pathlib import Path

from machine.guest import HOST_ADDRESS

from .case import VolumeTest
from .cluster import ashlar, gateways
from .host import FIRST, SECOND, run

NOT_ALLOWED = "is not allowed"


class Access(VolumeTest):
    def command_with(self, field: str, generator: str) -> str:
        """The first printed command, with a new key from nvme-cli in place of one of its own."""
        return self.commands[0].replace(self.attached[field], run(f"nvme {generator}").strip())

    def bare_command(self) -> str:
        address, port = self.attached["portals"][0].split(":")
        return f"nvme connect --transport tcp --traddr {address} --trsvcid {port} --nqn {self.attached['nqn']}"

    def test_by_default_a_host_needs_the_printed_secret(self) -> None:
        self.attach()
        self.assert_refused(self.bare_command(), "no key")
        self.connect()

    def test_only_a_listed_host_discovers_and_connects(self) -> None:
        self.attach("--host-nqn", FIRST.nqn)
        discover = f"nvme discover --transport tcp --traddr {HOST_ADDRESS} --trsvcid {gateways(self.volume)[0].port}"
        self.assertIn(self.attached["nqn"], run(discover))
        self.assertNotIn(self.attached["nqn"], run(f"{discover} {SECOND.options}"))
        self.assert_refused(f"{self.bare_command()} {SECOND.options}", NOT_ALLOWED)
        self.assert_refused(f"{self.bare_command()}-unknown", "Invalid Data Parameter, subsysnqn")
        self.connect()

    def test_the_printed_commands_work_with_an_nqn_that_is_not_the_hosts_default(self) -> None:
        self.attach("--host-nqn", "nqn.2026-12.example:other")
        self.assertEqual([it.attribute("hostnqn") for it in self.connect()], ["nqn.2026-12.example:other"] * 2)

    def test_dhchap_needs_the_hosts_secret(self) -> None:
        self.attach("--host-nqn", FIRST.nqn, "--dhchap")
        self.assert_refused(self.bare_command(), "no key")
        self.assert_refused(self.command_with("dhchap_secret", "gen-dhchap-key"), "authentication failed")
        self.assert_refused(f"{self.commands[0]} --dhchap-ctrl-secret $(nvme gen-dhchap-key)", "authentication failed")
        self.connect()
        self.assertIn("authenticated with hash hmac(sha256) dhgroup ffdhe2048", run("dmesg"))
        self.assert_stores_data()

    def test_mutual_dhchap_proves_the_controller_and_can_be_repeated(self) -> None:
        self.attach("--host-nqn", FIRST.nqn, "--dhchap-mutual")
        wrong = self.command_with("dhchap_ctrl_secret", "gen-dhchap-key")
        self.assert_refused(wrong, "controller authentication failed")
        run("dmesg --clear")
        (controller,) = self.connect(paths=1)
        run(f"printf %s {self.attached['dhchap_secret']} >/sys/class/nvme/{controller.name}/dhchap_secret")
        self.eventually(lambda: run("dmesg").count("controller authenticated"), 2)
        self.assert_no_kernel_warning()
        self.assert_stores_data()

    def test_secrets_from_nvme_cli_work_with_each_transformation(self) -> None:
        keys = Path.home() / "keys"
        keys.touch(0o600)
        for transformation, bits in ((0, 256), (2, 384), (3, 512)):
            keys.write_text(run(f"nvme gen-dhchap-key --hmac={transformation} --nqn={FIRST.nqn}\n" * 2))
            self.attach("--host-nqn", FIRST.nqn, "--shared", "--dhchap-mutual", f"--nvme-key-file={keys}")
            self.connect(paths=1)
            self.assertRegex(run("dmesg --read-clear"), rf"hmac\(sha{bits}\).*\n.*controller authenticated")
            self.disconnect()

    def test_tls_needs_the_hosts_key(self) -> None:
        self.attach("--host-nqn", FIRST.nqn, "--tls")
        self.assert_refused(self.bare_command(), NOT_ALLOWED)
        self.assert_refused(self.command_with("tls_key", "gen-tls-key"), "TLS handshake")
        self.connect()
        self.assertRegex(run("cat /proc/net/tls_stat"), r"TlsCurrRxSw\s+4\n")
        self.assert_stores_data()

    def test_tls_works_with_identity_version_0(self) -> None:
        self.attach("--host-nqn", FIRST.nqn, "--tls")
        names = f"--hostnqn={FIRST.nqn} --subsysnqn={self.attached['nqn']}"
        run(f"nvme check-tls-key --insert --identity=0 {names} --keydata={self.attached['tls_key']}")
        self.commands = [f"{self.bare_command()} --tls"]
        self.connect(paths=1)
        self.assert_stores_data()

    def test_tls_with_mutual_dhchap_and_digests_reconnects_after_a_restart(self) -> None:
        self.attach("--host-nqn", FIRST.nqn, "--tls", "--dhchap-mutual")
        (controller,) = self.connect("--hdr-digest --data-digest", paths=1)
        with gateways(self.volume)[0].killed():
            self.eventually(lambda: controller.attribute("state"), "connecting")
        self.eventually(lambda: controller.attribute("state"), "live")
        self.assert_stores_data()

    def test_a_detach_removes_the_hosts_controllers(self) -> None:
        self.attach()
        self.connect()
        ashlar("volume", "detach", self.volume)
        self.eventually(lambda: run("ls /sys/class/nvme"), "")
