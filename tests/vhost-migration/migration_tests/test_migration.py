"""Follows the steps of docs/guide/vhost-user.md, with and without faults."""

import json
import unittest
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .cluster import CLUSTER, allow_migration, ashlar, attach, kill
from .proxy import start_proxy
from .qemu import GuestFailed, Qemu
from .stream import Migration


class LiveMigration(unittest.TestCase):
    def setUp(self) -> None:
        self.source, self.destination = "gateway.1", "gateway.2"
        self.volume = f"disk-{uuid.uuid4().hex[:8]}"
        ashlar("volume", "create", self.volume, "--size=8MiB")

    def boot(self, disk: Path) -> None:
        self.guest = Qemu(disk)
        self.addCleanup(self.guest.kill)
        self.guest.verify()

    def begin(self, disk: Path | None = None) -> Migration:
        """Returns when the guest has read into buffers that were already copied."""
        migration = Migration(self.guest, disk or attach(self.volume, self.destination, "--shared"))
        self.addCleanup(migration.close)
        migration.copy_half_of_the_buffers()
        self.guest.verify()
        return migration

    def finish(self, migration: Migration) -> None:
        migration.finish()
        self.guest.kill()
        ashlar("volume", "detach", self.volume, "--gateway", self.source)
        self.guest, self.source, self.destination = migration.destination, self.destination, self.source
        self.guest.verify()

    @contextmanager
    def migrating(self) -> Iterator[None]:
        migration = self.begin()
        yield
        self.guest.verify()
        self.finish(migration)

    def test_a_qemu_that_is_not_known_to_be_safe_refuses_to_migrate(self) -> None:
        allow_migration(False)
        self.addCleanup(allow_migration, True)
        self.boot(attach(self.volume, self.source, "--shared"))
        with self.assertRaisesRegex(RuntimeError, "Migration disabled"):
            self.guest.execute("migrate", {"uri": "file:/dev/null"})
        self.guest.verify()

    def test_twenty_migrations(self) -> None:
        self.boot(attach(self.volume, self.source, "--shared"))
        for _ in range(20):
            self.finish(self.begin())

    def test_cancellation_and_gateway_restarts_and_crashes(self) -> None:
        self.boot(attach(self.volume, self.source, "--shared"))
        self.begin().cancel()
        self.guest.verify()
        with self.migrating():
            restarted = json.loads(ashlar("gateway", "restart", "--json"))
            self.assertEqual([gateway["vhost_user_connections"] for gateway in restarted], [1, 1])
        with self.migrating():
            kill(self.source)
            ashlar("up")
        with self.migrating():
            kill(self.destination)
            ashlar("up")
        with self.migrating():
            self.guest.execute("stop")
            self.guest.execute("cont")

    def test_a_migration_that_lost_its_gateway_is_cancelled_at_the_switchover_and_repeated(self) -> None:
        self.boot(attach(self.volume, self.source, "--shared"))
        pause = {"capability": "pause-before-switchover", "state": True}
        self.guest.execute("migrate-set-capabilities", {"capabilities": [pause]})
        migration = self.begin()
        kill(self.source)
        migration.reach_switchover()
        migration.cancel()
        ashlar("up")
        self.guest.verify()
        migration = self.begin()
        migration.reach_switchover()
        self.finish(migration)

    def test_an_exclusive_attachment_is_shared_while_the_guest_is_paused(self) -> None:
        self.boot(attach(self.volume, self.source))
        self.guest.execute("stop")
        ashlar("volume", "detach", self.volume)
        attach(self.volume, self.source, "--shared")
        ashlar("gateway", "readmit", self.volume, "--config", str(CLUSTER / "gateway/config.toml"))
        self.guest.execute("cont")
        self.guest.verify()
        self.finish(self.begin())

    def test_the_guest_finds_missing_marks(self) -> None:
        # The first migration shows that the proxy alone does no harm.
        self.boot(start_proxy(attach(self.volume, self.source, "--shared"), loses_marks=False))
        self.finish(self.begin(start_proxy(attach(self.volume, self.destination, "--shared"), loses_marks=True)))
        migration = self.begin()
        with self.assertRaisesRegex(GuestFailed, "wrong data in a read buffer"):
            self.finish(migration)
