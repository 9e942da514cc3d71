"""Tasks that run at the same time, end without cleaning up, or are killed."""

import os
import signal
import subprocess
from pathlib import Path

from cloud.processes import wait_until

from .case import MIB, Case, holders, listed, read, stream, write
from .node import PVE1, FailedError, ashlar

DATA = os.urandom(MIB)
KILLER = """
./real "$@" || exit
if [[ -e kill-after && $* == *"$(<kill-after)"* ]]; then rm kill-after; kill -KILL $PPID; fi
"""


def imports() -> list[str]:
    return [it["state"] for it in ashlar("volume", "list") if it["name"].startswith("guests.import-")]


class Tasks(Case):
    def activate_in_task(self, disk: str, snapshot: str | None = None) -> subprocess.Popen[str]:
        task = PVE1.start_task("activate_volumes", [disk], snapshot)
        assert task.stdout
        self.assertIn("result", task.stdout.readline())
        return task

    def kill_after(self, command: str, script: str, disk: str) -> None:
        Path("kill-after").write_text(command)
        self.assertRaises(FailedError, PVE1.shell, script, disk)
        self.assertFalse(Path("kill-after").exists())

    def test_a_disk_stays_attached_for_a_task_that_has_yet_to_open_it(self) -> None:
        with self.activate_in_task(disk := self.allocate()):
            PVE1.call("deactivate_volumes", [disk])
            PVE1.shell("pvesm status")
            self.assertEqual(holders(disk), ["pve1"])
        PVE1.poll_status_until(lambda: not holders(disk))

    def test_only_a_guests_disk_stays_attached_after_its_task(self) -> None:
        base, disk = PVE1.call("vdisk_create_base", self.allocate()), self.allocate()
        PVE1.call("volume_snapshot", disk, "old")
        PVE1.shell('pvesm export "$1" raw+size - >/dev/null', disk)
        self.assertEqual(holders(disk), [])
        with self.activate_in_task(base), self.activate_in_task(disk), self.activate_in_task(disk, "old"):
            PVE1.shell("pvesm status")
            self.assertEqual(holders(base) + holders(disk), ["pve1"] * 3)
        PVE1.poll_status_until(lambda: f"-{self.vmid}-" not in PVE1.shell("ls /var/lib/ashlar-proxmox"))
        PVE1.shell('pvesm export "$1" raw+size - >/dev/null', disk)
        self.assertEqual([holders(base), holders(disk)], [[], ["pve1"]])

    def test_a_killed_activation_export_or_deletion_leaves_nothing(self) -> None:
        disk = self.allocate()
        self.wrap_command(KILLER)
        for script in (f"""storage-calls.pl <<<'["activate_volumes", ["{disk}"]]'""", 'pvesm export "$1" raw+size -'):
            self.kill_after("volume attach", script, disk)
            self.assertEqual(holders(disk), ["pve1"])
            PVE1.poll_status_until(lambda: not holders(disk))
        write(disk, DATA)
        self.kill_after("volume detach", f"""storage-calls.pl <<<'["vdisk_free", "{disk}"]'""", disk)
        PVE1.call("vdisk_free", disk)
        self.assertEqual(listed(self.vmid), {})

    def test_an_import_that_fails_or_is_killed_leaves_the_whole_disk_or_nothing(self) -> None:
        disk, script = f"tank:vm-{self.vmid}-disk-0", 'pvesm import "$1" raw+size stream'
        for wrong in (stream(DATA)[:-512], stream(DATA) + DATA):
            Path("stream").write_bytes(wrong)
            self.assertRaisesRegex(FailedError, "cannot import", PVE1.shell, script, disk)
        PVE1.poll_status_until(lambda: not imports())

        command = [*PVE1.enter, "pvesm", "import", disk, "raw+size", "-"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, process_group=0) as process:
            assert process.stdin
            process.stdin.write(stream(8 * DATA)[: 4 * MIB])
            process.stdin.flush()
            wait_until("the import", imports)
            PVE1.shell("pvesm status")
            self.assertEqual(imports(), ["attached"])
            os.killpg(process.pid, signal.SIGKILL)

        Path("stream").write_bytes(stream(DATA))
        self.wrap_command(KILLER)
        for step in ("create", "attach", "detach", "rename"):
            self.assertEqual(listed(self.vmid), {})
            self.kill_after(f"volume {step}", script, disk)
        PVE1.poll_status_until(lambda: not imports() and "import" not in PVE1.shell("ls /var/lib/ashlar-proxmox"))
        self.assertEqual((holders(disk), read(disk)), ([], DATA))
