"""Notifications as oslo.messaging's listener receives them."""

import json
import socket
import unittest
from datetime import datetime
from unittest import mock

import kombu
import oslo_messaging
from cinder.volume import volume_utils
from cloud import services
from cloud.processes import HOST
from oslo_config import cfg

from . import stack
from .stack import api, site

ADDRESS = f"ashlar:secret@{stack.BROKER}/"


class Listener:
    def __init__(self, case, topic, exchange="openstack", **options):
        self.messages = []
        config = cfg.ConfigOpts()
        config([], default_config_files=[str(site.configure("listener.conf", {"oslo_messaging_rabbit": options}))])
        transport = oslo_messaging.get_notification_transport(config, f"rabbit://{ADDRESS}")
        targets = [oslo_messaging.Target(topic=topic, exchange=exchange)]
        server = oslo_messaging.get_notification_listener(transport, targets, [self], executor="threading")
        # One thread keeps the order.
        server.start(override_pool_size=1)
        for step in (transport.cleanup, server.wait, server.stop):
            case.addCleanup(step)

    def info(self, ctxt, publisher_id, event_type, payload, metadata):
        message = {"publisher_id": publisher_id, "event_type": event_type, "payload": payload, "metadata": metadata}
        self.messages.append(message)
        with (site.logs / "notifications.log").open("a") as log:
            print(json.dumps(message), file=log)

    def wait_for(self, event, resource):
        key = f"{event.split('.')[0]}_id"

        def found():
            return [one for one in self.messages if one["event_type"] == event and one["payload"][key] == resource]

        site.wait(event, found)
        return found()[0]


def fields_in_cinder():
    anything = mock.MagicMock()
    with mock.patch.object(volume_utils, "db"):
        return {
            "volume": set(volume_utils._usage_from_volume(anything, anything)),
            "snapshot": set(volume_utils._usage_from_snapshot(anything, anything)),
            "backup": set(volume_utils._usage_from_backup(anything)),
        }


class Notifications(unittest.TestCase):
    def tearDown(self):
        site.wait("an empty backlog", lambda: stack.metric("notifications_pending") == 0)
        self.assertEqual(stack.metric("notifications_dropped_total"), 0)

    def test_events_have_the_fields_of_cinder(self):
        stack.restart_api(audit_seconds=2)
        listener = Listener(self, "notifications")
        image = services.upload_image(b"\1" * 4096, "raw")
        # This needs more than one AMQP frame.
        metadata = {f"key{index}": "ü" * 120 for index in range(40)}
        ids = {"volume": stack.create("volume", size=2, imageRef=image, metadata=metadata)}
        ids |= {kind: stack.create(kind, volume_id=ids["volume"]) for kind in ("snapshot", "backup")}
        for kind, fields in reversed(fields_in_cinder().items()):
            created = listener.wait_for(f"{kind}.create.end", ids[kind])
            payload = created["payload"]
            self.assertEqual(set(payload), fields)
            self.assertEqual((payload["tenant_id"], payload["status"]), (api.get_project_id(), "available"))
            self.assertEqual(payload["volume_size" if kind == "snapshot" else "size"], 2)
            sent_at = datetime.fromisoformat(f"{created['metadata']['timestamp']}Z")
            self.assertLessEqual(datetime.fromisoformat(payload["created_at"]), sent_at)
            audit = listener.wait_for(f"{kind}.exists", ids[kind])["payload"]
            self.assertLess(*(datetime.fromisoformat(audit[f"audit_period_{at}"]) for at in ("beginning", "ending")))
            api.delete(f"/{kind}s/{ids[kind]}")
            listener.wait_for(f"{kind}.delete.end", ids[kind])
        self.assertIn({"key": "image_id", "value": image}, payload["glance_metadata"])
        self.assertEqual({row["key"]: row["value"] for row in payload["metadata"]}, metadata)

    def test_events_outlive_a_silent_broker_a_wrong_password_and_crashes(self):
        with socket.create_server((HOST, 0)) as silent:
            stack.restart_api(hosts=[f"{HOST}:{silent.getsockname()[1]}"], audit_seconds=0)
            volume = stack.create("volume", size=1)
            stack.wait_for_log("did not respond in time")
            api.delete(f"/volumes/{volume}")
        wrong = site.directory / "wrong-password"
        wrong.write_text("wrong")
        stack.restart_api(password_file=str(wrong), audit_seconds=0)
        stack.wait_for_log("ACCESS_REFUSED")
        self.assertEqual(stack.metric("notifications_pending"), 4)
        self.assertGreater(stack.metric("notifications_delay_seconds"), 0)
        stack.restart_api(topics=["metering", "billing"], audit_seconds=0)
        site.wait("the delivery", lambda: stack.metric("notifications_pending") == 0)
        for topic in ("metering", "billing"):
            listener = Listener(self, topic)
            listener.wait_for("volume.delete.end", volume)
            expected = [f"volume.{action}.{step}" for action in ("create", "delete") for step in ("start", "end")]
            self.assertEqual([one["event_type"] for one in listener.messages], expected)

    def test_rejected_events_are_sent_again(self):
        with kombu.Connection(f"amqp://{ADDRESS}/") as connection:
            full = {"x-max-length": 0, "x-overflow": "reject-publish"}
            queue = kombu.Queue("full.info", channel=connection.channel(), queue_arguments=full)
            queue.declare()
            stack.restart_api(topics=["full"])
            volume = stack.create("volume", size=1)
            stack.wait_for_log("did not queue a message")
            # RabbitMQ confirms the messages that are in flight to a queue when it is deleted.
            stack.restart_api(hosts=[stack.CLOSED_PORT])
            queue.delete()
        stack.restart_api(topics=["full"])
        Listener(self, "full").wait_for("volume.create.end", volume)

    def test_a_listener_accepts_the_queues_that_ashlar_creates(self):
        for kind, option in (("durable", "amqp_durable_queues"), ("quorum", "rabbit_quorum_queue")):
            stack.restart_api(queue_type=kind, exchange=kind, topics=[kind])
            volume = stack.create("volume", size=1)
            site.wait("the delivery", lambda: stack.metric("notifications_pending") == 0)
            Listener(self, kind, kind, **{option: True}).wait_for("volume.create.end", volume)
        self.assertNotIn("inequivalent arg", site.log("rabbitmq"))

    def test_tls_verifies_the_broker(self):
        secure = {"hosts": [stack.TLS_BROKER], "tls": True, "topics": ["secure"]}
        stack.restart_api(**secure, ca_file=stack.certificate("other"))
        volume = stack.create("volume", size=1)
        stack.wait_for_log("invalid peer certificate")
        stack.restart_api(**secure, ca_file=str(site.directory / "broker"))
        Listener(self, "secure").wait_for("volume.create.end", volume)
