"""Idempotent operations on volumes and snapshots."""

import logging
import time
from collections.abc import Callable

from cinder import exception
from oslo_concurrency import lockutils

from . import access
from .api import GIVEN_NAME, RETRY_PAUSES, Api, AshlarError, Json, NotFound
from .profiles import Profile

LOG = logging.getLogger(__name__)

# The description of the volumes and snapshots that belong to Cinder. Unlike metadata, it can change in the same
# request as a snapshot's name.
MANAGED = "Managed by Cinder"
# The metadata key for the backend and pool that created a volume.
CREATOR = "cinder-creator"
# Gateways poll for a new size, and Cinder tells Nova to rescan as soon as the driver returns.
GATEWAY_REFRESH_SECONDS = 3
# An hour more than the API gives a migration to reach its cutover, so that the API reports the failure.
CUTOVER_HOURS = 25
CUTOVER_GIB_PER_HOUR = 16


def create(api: Api, name: str, size: int, profile: Profile, **properties: object) -> None:
    with lockutils.lock(f"ashlar-create-{name}"):
        api.volumes.ensure(name, description=MANAGED, size=size, volume_type=profile.ensure_type(api), **properties)


def delete(api: Api, name: str) -> None:
    if volume := api.volumes.find(name):
        _delete(api, volume)


def delete_failed_attempt(api: Api, name: str, backend: str, scheduled_host: Callable[[], str | None]) -> None:
    """Cinder cleans up after it has rescheduled, so the name may already belong to the next attempt's volume."""
    # An attempt in the same pool reuses the volume, and runs in this process. Any other attempt refuses it.
    with lockutils.lock(f"ashlar-create-{name}"):
        if volume := api.volumes.find(name):
            creator = volume["metadata"].get(CREATOR, "")
            if creator.startswith(f"{backend}#") and creator != scheduled_host():
                _delete(api, volume)


def _delete(api: Api, volume: Json) -> None:
    # Cinder has deleted its own snapshots, so these were unmanaged in order to keep them.
    if api.snapshots.search(volume_id=volume["id"]):
        raise exception.VolumeIsBusy(volume_name=volume["name"])
    access.revoke_all(api, volume)
    leave_group(api, volume)
    api.volumes.delete(volume)


def extend(api: Api, name: str, size: int) -> None:
    volume = api.volumes.get(name)
    _clear_failed_extension(api, volume)
    if volume["size"] < size:
        api.volumes.act(volume, "os-extend", new_size=size)
        volume = api.volumes.settled(volume)
        _clear_failed_extension(api, volume)
    if volume["size"] < size:
        raise api.volumes.failure("extend", volume)
    if volume["id"] in access.connected(api, volume_id=volume["id"]):
        time.sleep(GATEWAY_REFRESH_SECONDS)


def _clear_failed_extension(api: Api, volume: Json) -> None:
    # The data is intact, and Cinder records the failure in its own status.
    if volume["status"] == "error_extending":
        api.volumes.act(volume, "os-reset_status", status="available")


def _await_task(api: Api, volume: Json) -> Json:
    return api.volumes.settled(volume)


def _await_snapshot_copies(api: Api, volume: Json) -> Json:
    """Outlasts the operation timeout and outages, because Cinder would record the old pool if the driver gave up."""
    deadline = time.monotonic() + 3600 * (CUTOVER_HOURS + volume["size"] / CUTOVER_GIB_PER_HOUR)
    while True:
        try:
            return api.volumes.settled(volume)
        except AshlarError as error:
            if isinstance(error, NotFound) or time.monotonic() > deadline:
                raise
            LOG.warning("Still waiting for the snapshots of volume %s to move: %s", volume["name"], error)
            time.sleep(RETRY_PAUSES[-1])


def retype(api: Api, volume: Json, profile: Profile) -> None:
    """Returns after the cutover if the pool changes. The cluster then moves the data in the background."""
    wait = _await_snapshot_copies if api.snapshots.search(volume_id=volume["id"]) else _await_task
    if volume["status"] == "retyping":
        volume = wait(api, volume)
    wanted = profile.ensure_type(api)
    if volume["volume_type"] != wanted:
        leave_group(api, volume)
        api.volumes.act(volume, "os-retype", new_type=wanted, migration_policy="on-demand")
        volume = wait(api, volume)
    if volume["volume_type"] != wanted:
        raise api.volumes.failure("retype", volume)
    if volume["os-vol-host-attr:host"] != host_of(profile.pool):
        raise AshlarError(reason=f"volume {volume['name']} is not in pool {profile.pool}; run `ashlar volume migrate`")


def revert(api: Api, name: str, snapshot: str) -> None:
    volume = api.volumes.get(name)
    # Cinder reverts only detached volumes, so any connection is stale.
    access.revoke_all(api, volume)
    api.volumes.act(volume, "revert", snapshot_id=api.snapshots.get(snapshot)["id"])


def given_name(display_name: str | None) -> dict[str, str]:
    return {GIVEN_NAME: display_name} if display_name else {}


def create_snapshot(api: Api, name: str, volume: str, display_name: str | None = None) -> None:
    volume_id = api.volumes.get(volume)["id"]
    api.snapshots.ensure(name, description=MANAGED, volume_id=volume_id, metadata=given_name(display_name))


def delete_snapshot(api: Api, name: str) -> None:
    if snapshot := api.snapshots.find(name):
        api.snapshots.delete(snapshot)


def leave_group(api: Api, volume: Json) -> None:
    if volume["group_id"]:
        api.groups.update({"id": volume["group_id"]}, remove_volumes=volume["id"])


def host_of(pool: str) -> str:
    return f"ashlar@{pool}#{pool}"
