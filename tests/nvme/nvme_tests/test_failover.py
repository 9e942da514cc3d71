"""Multipath, reservations and fencing while gateways fail."""

from collections.abc import Callable

from machine.agent import CommandFailed

from .case import VolumeTest
from .cluster import Gateway, ashlar, gateways
from .host import FIRST, RESERVATION_CONFLICT, SECOND, SUCCESS, Controller, Host, first_block, run, write_script

KILLS = 10


class Failover(VolumeTest):
    def wait_for_paths(self, optimized: Controller, other: Controller) -> None:
        files = " ".join(f"/sys/class/nvme/{it.name}/{{state,nvme*/ana_state}}" for it in (optimized, other))
        self.eventually(lambda: run(f"cat {files}").split(), ["live", "optimized", "live", "non-optimized"])

    def share_with(self, host: Host) -> list[Controller]:
        self.attach("--shared", "--host-nqn", host.nqn)
        return self.connect(f"--hostid {host.id}")

    def test_the_optimized_path_follows_the_volume_without_a_reconnection(self) -> None:
        self.attach("--open")
        order = gateways(self.volume)
        first, second = self.connect()
        self.wait_for_paths(first, second)
        for optimized, other in ((second, first), (first, second)):
            self.assertEqual(optimized.write(optimized.name), SUCCESS)
            # The host may not know of the move yet, and must not undo it.
            self.assertEqual(first_block(self.device), optimized.name)
            self.wait_for_paths(optimized, other)
            order.reverse()
            self.assertEqual(gateways(self.volume), order)
        self.assertNotIn("Reconnecting", run("dmesg"))

    def test_ten_gateway_kills_give_a_verifying_writer_no_error(self) -> None:
        self.attach("--open")
        paths = self.connect()
        state = run("mktemp --directory").strip()
        run(f"cd {state}; touch rounds; python3 /opt/tests/verifying_writer.py {self.device} . &>result &")

        def rounds() -> int:
            output = run(f"cat {state}/rounds {state}/result")
            if output.strip("."):
                raise RuntimeError(f"the writer has ended: {output}")
            return len(output)

        def wait_for_a_whole_round() -> None:
            goal = rounds() + 2
            self.eventually(lambda: rounds() >= goal, True)

        try:
            wait_for_a_whole_round()
            for _ in range(KILLS):
                owner, standby = gateways(self.volume)
                with owner.killed():
                    wait_for_a_whole_round()
                    self.assertEqual(gateways(self.volume)[0], standby)
                paths.reverse()
                self.wait_for_paths(*paths)
        finally:
            run(f"touch {state}/stop")
        self.eventually(lambda: run(f"cat {state}/result"), "verified\n")

    def assert_stale_write_is_dropped(self, gateway: Gateway, write: Callable[[], object]) -> None:
        # The gateway must not learn from TCP that the host has given up the connections.
        with gateway.filtered("tcp flags & (syn | fin | rst) != 0 drop"):
            with gateway.paused():
                write()
                run(write_script(self.device, "current"))
                self.assertGreater(max(gateway.unread_bytes()), 4096)
            self.eventually(gateway.unread_bytes, [])
        self.assertEqual(first_block(self.device), "current")

    def test_a_paused_owner_drops_a_write_that_the_host_has_repeated_elsewhere(self) -> None:
        self.attach("--open")
        first, second = self.connect()
        self.assert_stale_write_is_dropped(gateways(self.volume)[0], lambda: run(write_script(self.device, "stale")))
        self.wait_for_paths(second, first)

    def test_a_paused_standby_drops_a_write_that_the_host_has_given_up(self) -> None:
        self.attach("--open")
        _, second = self.connect()
        self.assert_stale_write_is_dropped(
            gateways(self.volume)[1], lambda: self.assertRaises(CommandFailed, run, second.write_script("stale"))
        )

    def test_a_reservation_survives_a_failover_and_can_be_preempted(self) -> None:
        holder, other = self.share_with(FIRST), self.share_with(SECOND)
        run(f"""
            {holder[0].command("resv-register")} --nrkey=1
            {other[0].command("resv-register")} --nrkey=2
            {holder[0].command("resv-acquire")} --crkey=1 --rtype=1""")
        self.assertEqual([holder[0].write("holder"), other[0].write("other")], [SUCCESS, RESERVATION_CONFLICT])
        with gateways(self.volume)[0].killed():
            self.assertEqual([other[1].write("other"), holder[1].write("holder")], [RESERVATION_CONFLICT, SUCCESS])
            report = run(f"{other[1].command('resv-report')} --eds --numd=47")
            self.assertRegex(report, r"(?s)rtype\s*: 1\n.*rcsts\s*: 1\s+rkey\s*: 1\n.*rcsts\s*: 0\s+rkey\s*: 2\n")
            run(f"{other[1].command('resv-acquire')} --crkey=2 --prkey=1 --rtype=1 --racqa=2")
            self.assertEqual([other[1].write("other"), holder[1].write("holder")], [SUCCESS, RESERVATION_CONFLICT])
            self.assertIn("Registration Preempted", run(f"nvme resv-notif-log /dev/{holder[1].name}"))
        self.wait_for_paths(holder[1], holder[0])
        self.assertEqual(holder[0].write("holder"), RESERVATION_CONFLICT)
        self.assertEqual(first_block(self.device), "other")
        (stored,) = ashlar("nvme", "reservations", self.volume)
        self.assertEqual([(it["host_id"], it["holder"]) for it in stored["registrants"]], [(SECOND.id, True)])

    def test_a_fenced_hosts_queued_write_never_lands_and_the_other_host_continues(self) -> None:
        staying = self.share_with(FIRST)
        self.attach("--shared", "--host-nqn", SECOND.nqn)
        # This host must not give up its connection while the gateway is paused.
        (fenced,) = self.connect(f"--hostid {SECOND.id} --keep-alive-tmo=300", paths=1)
        self.assertEqual(fenced.write("before"), SUCCESS)
        owner = gateways(self.volume)[0]
        with owner.paused():
            run(f"{fenced.write_script('fenced')} &>/dev/null &")
            self.eventually(lambda: max(owner.unread_bytes()) > 4096, True)
            ashlar("volume", "detach", self.volume, "--host-nqn", SECOND.nqn)
        self.eventually(lambda: set(run("ls /sys/class/nvme").split()), {it.name for it in staying})
        self.assertEqual(first_block(self.device), "before")
        self.assert_refused(f"{self.commands[1]} --hostid {SECOND.id}", "is not allowed")
        self.assert_stores_data()
