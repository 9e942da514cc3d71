"""A host has access exactly as long as one of its attachments exists."""

import uuid

from keystoneauth1.exceptions import BadRequest

from . import initiator
from .case import Case, act, volume_type


class Attachments(Case):
    def test_chap_two_paths_and_online_extension(self):
        volume = self.volume()
        connection = self.attach(volume)
        self.assertEqual((connection["driver_volume_type"], connection["volume_id"]), ("iscsi", volume))
        self.assertEqual(len(set(connection["target_portals"])), 2)
        self.assert_locked_out(connection | {"auth_password": "another-password"})
        self.io(connection, "write -P 1 0 4k")
        act(volume, "os-extend", new_size=2)
        self.expect("volume", volume, "in-use")
        self.io(connection, "write 2047M 1M")
        self.io(connection, "read -P 1 0 4k")
        self.detach(connection)
        self.assert_locked_out(connection)

    def test_a_host_keeps_a_shared_volume_until_its_last_server_detaches(self):
        volume = self.volume(volume_type=volume_type({"multiattach": "<is> True"}))
        first, second, remote = (self.attach(volume, host, str(uuid.uuid4())) for host in ("one", "one", "two"))
        self.detach(first)
        self.io(second, "write -P 1 0 4k")
        self.detach(second)
        self.assert_locked_out(second)
        self.io(remote, "read -P 1 0 4k")

    def test_the_calls_of_a_live_migration(self):
        volume, server = self.volume(), str(uuid.uuid4())
        source, destination = self.attach(volume, "one", server), self.attach(volume, "two", server)
        self.io(source, "write -P 1 0 4k")
        self.detach(source)
        self.assert_locked_out(source)
        self.io(destination, "read -P 1 0 4k")

    def test_a_forced_detach_locks_the_host_out(self):
        volume = self.volume()
        for connector in (None, initiator.connector("one")):
            connection = self.attach(volume)
            act(volume, "os-force_detach", attachment_id=connection["attachment_id"], connector=connector)
            self.assert_locked_out(connection)

    def test_calls_repeated_and_out_of_order(self):
        volume = self.volume()
        act(volume, "os-terminate_connection", connector=initiator.connector("one"))
        with self.connected(volume) as first, self.connected(volume) as second:
            self.assertEqual(first, second)
            act(volume, "os-terminate_connection", connector=initiator.connector("two") | {"host": "one"})
            self.io(first, "write 0 4k")
        self.assert_locked_out(first)

    def test_a_forgotten_connection_ends_with_the_next_attachment(self):
        volume = self.volume()
        with self.connected(volume) as forgotten:
            connection = self.attach(volume, "two")
            self.assert_locked_out(forgotten)
            self.detach(connection)

    def test_a_connector_needs_an_initiator(self):
        with self.assertRaises(BadRequest) as caught:
            act(self.volume(), "os-initialize_connection", connector={"host": "one"})
        self.assertIn("initiator", caught.exception.response.text)
