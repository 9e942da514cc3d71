"""Matches Cinder's attachments and copies with the claims on a volume.

Cinder does not tell a driver which attachment ends, and records each change only after the driver has returned.
Counting a host's attachments therefore goes wrong when requests overlap. Instead, the driver writes the claim into the
connector, which Cinder stores with the attachment and passes back at the detach.
"""

import logging
import uuid
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from cinder import context, exception, objects
from cinder.objects.volume import Volume
from oslo_concurrency import lockutils

from . import access, profiles
from .api import Api, AshlarError, Json, retried

LOG = logging.getLogger(__name__)

COPYING = ("downloading", "uploading")
# The claims of running image copies. A copy has no attachment, and an attach or detach overwrites the status that
# shows it.
_copies: set[str] = set()


def initiator(connector: Json, is_nvme: bool) -> str:
    key = "nqn" if is_nvme else "initiator"
    name = connector.get(key)
    if not name or not isinstance(name, str):
        raise exception.InvalidConnectorException(missing=key)
    return name if is_nvme else name.lower()


def host(connector: Json) -> str:
    """Identifies a host by its iSCSI name, or by its NQN if it has only that."""
    return initiator(connector, "nqn" in connector and not connector.get("initiator"))


def connect(api: Api, volume: Volume, connector: Json) -> Json:
    with _locked(volume) as current:
        claim = connector[_key(volume)] = _choose_claim(current, connector)
        try:
            data = _grant(api, current, claim, connector)
        except AshlarError:
            # Cinder deletes a failed attachment without calling the driver.
            if claim not in _recorded(current):
                _try_to_revoke(api, volume, {claim})
            raise
        if current.status in COPYING:
            _copies.add(claim)
    # Cinder adds encryption, caching and front-end QoS from its own volume type.
    kept = ("target_", "auth_", "portals", "vol_uuid", "host_nqn", "logical_block_size", "physical_block_size")
    target = {key: value for key, value in data.items() if key.startswith(kept)}
    kind = "nvmeof" if "target_nqn" in target else "iscsi"
    return {"driver_volume_type": kind, "data": {**target, "volume_id": volume.id, "discard": True}}


def disconnect(api: Api, volume: Volume, connector: Json | None, force: bool = False) -> None:
    """Returns when the host is fenced, unless it still needs the volume. No connector stands for all hosts."""
    with _locked(volume) as current:
        if connector:
            _copies.discard(connector.get(_key(volume), ""))
        backing = api.volumes.find(volume.name)
        if backing and connector:
            access.revoke(api, backing, _ending(current, backing, connector, force))
        elif backing:
            access.revoke_all(api, backing)


def revoke_stale(api: Api, candidates: Iterable[Volume]) -> None:
    """Ends the connections that a killed driver left behind. No request may be running."""
    backings = {row["name"]: row for row in api.volumes.search()}
    for volume in candidates:
        if volume.name in backings and (stale := _abandoned(volume, backings[volume.name])):
            _try_to_revoke(api, volume, stale)


def _choose_claim(volume: Volume, connector: Json) -> str:
    is_repeated = len(volume.volume_attachment) == _attachments_on_host(volume, connector) == 1
    if is_repeated and volume.status not in COPYING and (own := _recorded(volume)):
        return own.pop()
    return f"{access.CLAIM}{uuid.uuid4()}"


@retried
def _grant(api: Api, volume: Volume, claim: str, connector: Json) -> Json:
    backing = api.volumes.get(volume.name)
    name = initiator(connector, profiles.uses_nvme(backing))
    # A second reservation may own a claim that Cinder is about to record.
    if _reservations(volume) == 1:
        access.revoke(api, backing, _abandoned(volume, backing) - {claim})
    return access.grant(api, backing, claim, name, bool(connector.get("multipath")))


def _ending(volume: Volume, backing: Json, connector: Json, force: bool) -> set[str]:
    if claim := connector.get(_key(volume)):
        return {claim} if _reservations(volume) else {claim} | _abandoned(volume, backing)
    # The connector is the caller's own in a forced detach, in the older calls, and in another service's copy.
    # Only the copy passes `force`. Otherwise, one of the host's attachments is the one that ends.
    if _attachments_on_host(volume, connector) > (0 if force else 1):
        return set()
    return {claim for claim, name in access.claims(backing).items() if name in (host(connector), connector.get("nqn"))}


def _try_to_revoke(api: Api, volume: Volume, ending: set[str]) -> None:
    try:
        if backing := api.volumes.find(volume.name):
            access.revoke(api, backing, ending)
    except AshlarError as error:
        LOG.warning("Cannot revoke a stale connection to %s; its next attach or deletion does: %s", volume.name, error)


def _abandoned(volume: Volume, backing: Json) -> set[str]:
    """Returns the claims without an owner, or none if a backup, a migration or the older calls may hold some."""
    statuses = {each.attach_status for each in volume.volume_attachment}
    is_explained = (
        volume.status in ("available", "reserved", "uploading")
        or (volume.status == "attaching" and "attaching" in statuses)
        or (volume.status in ("in-use", "detaching") and "attached" in statuses)
    )
    are_all_known = len(_recorded(volume)) + _reservations(volume) == len(volume.volume_attachment)
    if is_explained and are_all_known and volume.migration_status in (None, "success", "error"):
        return access.claims(backing).keys() - _recorded(volume) - _copies
    return set()


def _key(volume: Volume) -> str:
    # A copy between two volumes uses one connector for both.
    return f"ashlar:{volume.name}"


def _connectors(volume: Volume) -> list[Json]:
    return [each.connector for each in volume.volume_attachment if each.connector]


def _recorded(volume: Volume) -> set[str]:
    return {each[_key(volume)] for each in _connectors(volume) if _key(volume) in each}


def _attachments_on_host(volume: Volume, connector: Json) -> int:
    connectors = _connectors(volume)
    return sum(host(connector) in (str(each.get("initiator")).lower(), each.get("nqn")) for each in connectors)


def _reservations(volume: Volume) -> int:
    return sum(each.attach_status == "reserved" and not each.connector for each in volume.volume_attachment)


@contextmanager
def _locked(volume: Volume) -> Iterator[Volume]:
    """Yields the volume's current record. The one in a request may be older than another attachment."""
    with lockutils.lock(f"ashlar-connections-{volume.id}"):
        yield objects.Volume.get_by_id(context.get_admin_context(), volume.id)
