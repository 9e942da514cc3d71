"""Requests that overlap. A direct call of the driver is a request whose result Cinder has not recorded yet."""

import uuid

from ashlar_cinder.api import AshlarError
from ashlar_cinder.volumes import CREATOR

from . import initiator, stack
from .case import Case, act, backing, post, volume_type
from .direct import record, start_driver
from .stack import cinder, proxy


class Overlaps(Case):
    def setUp(self):
        super().setUp()
        self.driver = start_driver()
        self.shared = self.volume(volume_type=volume_type({"pool_name": "default", "multiattach": "<is> True"}))

    def server(self, host="one"):
        return self.attach(self.shared, host, str(uuid.uuid4()))

    def reserve(self):
        reservation = {"attachment_id": post("attachment", volume_uuid=self.shared, instance_uuid=str(uuid.uuid4()))}
        self.addCleanup(self.detach, reservation)
        return reservation

    def connect(self, connector):
        return self.driver.initialize_connection(record(self.shared), connector)["data"]

    def begin_detach(self, connection):
        volume = record(self.shared)
        [attachment] = (each for each in volume.volume_attachment if each.id == connection["attachment_id"])
        self.driver.terminate_connection(volume, attachment.connector)
        return attachment.connector

    def test_two_detaches_lock_the_host_out(self):
        first, second = self.server(), self.server()
        self.begin_detach(first)
        self.detach(second)
        self.assert_locked_out(second)

    def test_a_repeated_detach_spares_the_other_server(self):
        first, second = self.server(), self.server()
        connector = self.begin_detach(first)
        self.detach(first)
        self.driver.terminate_connection(record(self.shared), connector)
        self.io(second, "write 0 4k")

    def test_a_detach_spares_an_attach(self):
        first = self.server()
        self.reserve()
        second = self.connect(initiator.connector("one"))
        self.detach(first)
        self.io(second, "write 0 4k")

    def test_a_detach_spares_an_upload(self):
        server, connector = self.server(), initiator.connector("one")
        act(self.shared, "os-reset_status", status="uploading")
        upload = self.connect(connector)
        act(self.shared, "os-reset_status", status="in-use")
        self.begin_detach(server)
        self.io(upload, "read 0 4k")
        self.driver.terminate_connection(record(self.shared), connector, force=True)
        self.assert_locked_out(upload)

    def test_a_repeated_attach_needs_one_detach(self):
        server = self.server()
        update = {"attachment": {"connector": initiator.connector("one")}}
        cinder.put(f"/attachments/{server['attachment_id']}", json=update)
        cinder.post(f"/attachments/{server['attachment_id']}/action", json={"os-complete": None})
        self.reserve()
        self.detach(server)
        self.assert_locked_out(server)

    def test_a_restart_ends_an_interrupted_attach_of_a_volume_in_use(self):
        server = self.server()
        self.reserve()
        interrupted = self.connect(initiator.connector("two"))
        self.driver.update_provider_info([record(self.shared)], [])
        self.assert_locked_out(interrupted)
        self.io(server, "write 0 4k")

    def test_a_failed_attach_leaves_no_connection(self):
        proxy.fail_reply("os-initialize")
        with self.assertRaisesRegex(AshlarError, "504"):
            self.connect(initiator.connector("one"))
        self.assertEqual(stack.backend.get("/attachments").json()["attachments"], [])

    def test_cleaning_up_a_failed_creation_deletes_only_its_own_volume(self):
        self.write(self.shared, 1)
        failed = record(self.shared)
        failed.host = None
        self.driver.delete_volume(failed)
        self.assert_holds(self.shared, 1)
        metadata = f"/volumes/{backing(self.shared)['id']}/metadata"
        for creator, is_kept in (("cinder@other#third", True), ("cinder@ashlar#second", False)):
            stack.backend.post(metadata, json={"metadata": {CREATOR: creator}})
            self.driver.delete_volume(failed)
            self.assertEqual(self.shared in str(stack.leftovers()), is_kept, creator)
