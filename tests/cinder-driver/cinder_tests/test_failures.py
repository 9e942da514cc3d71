"""Lost replies and a killed cinder-volume leave nothing behind."""

import threading

from . import initiator, stack
from .case import Case, act, backing, post, volume_type
from .stack import backend, cinder, proxy, site


class Failures(Case):
    def test_lost_replies(self):
        requests = ("POST /v3/volumes ", "POST /v3/snapshots ", "os-extend", "os-initialize", "DELETE /v3/snapshots")
        traps = [proxy.lose_reply(request) for request in requests]
        volume = self.volume()
        self.delete("snapshot", self.create("snapshot", volume_id=volume))
        act(volume, "os-extend", new_size=2)
        self.expect("volume", volume)
        self.write(volume, 1)
        self.assertEqual(backing(volume)["size"], 2)
        self.assertEqual([trap.pattern for trap in traps if not trap.sprung.is_set()], [])

    def test_lost_replies_to_a_group_snapshot(self):
        member_type = volume_type()
        group = self.group(member_type)
        self.member(group, member_type)
        requests = ("POST /v3/groups ", "POST /v3/group_snapshots ", "DELETE /v3/group_snapshots")
        traps = [proxy.lose_reply(request) for request in requests]
        self.delete("group_snapshot", self.create("group_snapshot", group_id=group))
        self.assertEqual([trap.pattern for trap in traps if not trap.sprung.is_set()], [])

    def test_a_rescheduled_creation_gives_a_working_volume(self):
        proxy.fail_reply("POST /v3/volumes ")
        volume = self.volume(volume_type=volume_type())
        self.write(volume, 1)
        self.expect_log("returned 504")
        self.assert_holds(volume, 1)

    def test_a_volume_that_an_operator_deleted_can_be_deleted(self):
        volume = self.volume()
        backend.delete(f"/volumes/{backing(volume)['id']}")
        self.expect("snapshot", self.begin("snapshot", volume_id=volume), "error")
        self.expect_log(f"volume-{volume} does not exist")

    def test_cinder_volume_is_killed_in_the_middle(self):
        member_type = volume_type()
        group = self.group(member_type)
        self.member(group, member_type)
        used, reserved = self.volume(), self.volume()
        connection = self.attach(used)
        attachment = post("attachment", volume_uuid=reserved)
        self.addCleanup(self.detach, {"attachment_id": attachment})

        requests = ("POST /v3/volumes ", "POST /v3/snapshots ", "POST /v3/group_snapshots ", "os-initialize")
        traps = [proxy.hold_reply(request) for request in requests]
        volume = self.begin("volume", size=1)
        snapshot = self.begin("snapshot", volume_id=used)
        copy = self.begin_group_copy(source_group_id=group)
        # Cinder's API does not answer this request before its RPC times out.
        update = {"json": {"attachment": {"connector": initiator.connector("two")}}, "raise_exc": False}
        threading.Thread(target=cinder.put, args=[f"/attachments/{attachment}"], kwargs=update, daemon=True).start()
        site.wait("the requests", lambda: all(trap.sprung.is_set() for trap in traps))
        site.kill("cinder-volume")
        for trap in traps:
            trap.released.set()
        self.io(connection, "write -P 1 0 4k")
        self.assertEqual(len(backend.get("/attachments").json()["attachments"]), 2)

        stack.start_volume_service()
        [remaining] = backend.get("/attachments").json()["attachments"]
        self.assertEqual(remaining["volume_id"], backing(used)["id"])
        self.io(connection, "read -P 1 0 4k")
        self.expect("volume", volume, "error")
        self.expect("snapshot", snapshot, "error")
        cinder.post(f"/groups/{copy}/action", json={"reset_status": {"status": "error"}})
