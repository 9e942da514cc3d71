"""Gives initiators access to volumes, and revokes it.

Ashlar has one connection per volume and initiator. Cinder may have several attachments for it, and none at all while it
copies the volume itself.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from cinder import context, exception, objects
from cinder.objects.volume import Volume
from oslo_concurrency import lockutils

from . import volumes
from .api import Api, Json


def initiator(connector: Json) -> str:
    name = connector.get("initiator")
    if not name or not isinstance(name, str):
        raise exception.InvalidConnectorException(missing="initiator")
    return name.lower()


def connect(api: Api, volume: Volume, connector: Json) -> Json:
    # Without the host's name, Ashlar cannot confuse two initiators of one host. The mode is left to the hypervisor,
    # because Ashlar enforces one mode for all hosts and Cinder allows a mix.
    host = {"initiator": initiator(connector), "multipath": bool(connector.get("multipath"))}
    with _locked(volume) as current:
        backing = api.volumes.get(volume.name)
        if len(current.volume_attachment) == 1 and _is_unused(current):
            # Two simultaneous detaches on one host can each have kept the connection for the other.
            volumes.disconnect_all(api, backing)
        data = api.volumes.act(backing, "os-initialize_connection", connector=host)["connection_info"]["data"]
    # Cinder adds encryption, caching and front-end QoS from its own volume type.
    target = {key: value for key, value in data.items() if key.startswith(("target_", "auth_"))}
    return {"driver_volume_type": "iscsi", "data": {**target, "volume_id": volume.id, "discard": True}}


def disconnect(api: Api, volume: Volume, connector: Json | None, force: bool = False) -> None:
    """Returns when the host is fenced, unless it still needs the volume. No connector stands for all hosts."""
    with _locked(volume) as current:
        backing = api.volumes.find(volume.name)
        if not backing:
            return
        if not connector:
            volumes.disconnect_all(api, backing)
        elif not _is_still_needed(current, connector, force):
            api.volumes.act(backing, "os-terminate_connection", connector={"initiator": initiator(connector)})


def revoke_stale(api: Api, candidates: Iterable[Volume]) -> None:
    """Ends the connections that a killed driver opened before Cinder could record them."""
    connected = volumes.connected(api)
    backing = {row["name"]: row for row in api.rows("volumes", "volumes") if row["id"] in connected}
    for volume in candidates:
        if volume.name in backing and _is_unused(volume):
            volumes.disconnect_all(api, backing[volume.name])


def _is_unused(volume: Volume) -> bool:
    # An upload cannot be running: this is asked at start-up, or for a volume that was just reserved.
    return (
        volume.status in ("available", "reserved", "uploading")
        and volume.migration_status in (None, "success", "error")
        and all(each.attach_status == "reserved" and not each.connector for each in volume.volume_attachment)
    )


def _is_still_needed(volume: Volume, connector: Json, force: bool) -> bool:
    recorded = [each.connector for each in volume.volume_attachment if each.connector]
    same_host = [each for each in recorded if str(each.get("initiator")).lower() == initiator(connector)]
    # Cinder passes `force` when it ends a copy of its own. Otherwise, one of the attachments is the one that ends.
    is_copy = force and connector not in same_host
    return len(same_host) > (0 if is_copy else 1)


@contextmanager
def _locked(volume: Volume) -> Iterator[Volume]:
    """Yields the volume's current record. The one in a request may be older than another attachment."""
    with lockutils.lock(f"ashlar-connections-{volume.id}"):
        yield objects.Volume.get_by_id(context.get_admin_context(), volume.id)
