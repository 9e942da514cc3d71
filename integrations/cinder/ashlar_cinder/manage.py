"""Brings existing volumes and snapshots under Cinder's management, and releases them.

Candidates are the resources of the driver's project, by their names in the API, and those that the API does not know,
by their names in the cluster. Resources of other projects are never offered.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from cinder import exception

from . import access, volumes
from .api import Api, Collection, Json
from .profiles import Profile
from .volumes import MANAGED, host_of

ADOPTED = "Adopted by Cinder"
RELEASED = "Unmanaged by Cinder"


@dataclass(frozen=True)
class Candidate:
    name: str
    size: int
    obstacle: str | None
    resource: Json | None = None
    """The record in Ashlar's API, if there is one."""
    volume: str | None = None
    """The name of a snapshot's volume."""

    def describe(self, cinder_ids: Mapping[str, str]) -> Json:
        return {
            "reference": {"source-name": self.name},
            "size": self.size,
            "safe_to_manage": not self.obstacle,
            "reason_not_safe": self.obstacle,
            "cinder_id": cinder_ids.get(self.name),
            "extra_info": None,
            **({"source_reference": {"source-name": self.volume}} if self.volume else {}),
        }


def volume_candidates(api: Api, pool: str) -> list[Candidate]:
    connected = access.connected(api)
    candidates = []
    for volume in api.volumes.search(host=host_of(pool)):
        obstacle = _obstacle(volume) or ("volume in use" if volume["id"] in connected else None)
        candidates.append(Candidate(_name(volume), volume["size"], obstacle, volume))
    return candidates + [_unknown(row) for row in _in_cluster(api, "volumes", pool) if not row["cinder_id"]]


def snapshot_candidates(api: Api, pool: str) -> list[Candidate]:
    names = {volume["id"]: _name(volume) for volume in api.volumes.search(host=host_of(pool))}
    candidates = [
        Candidate(_name(snapshot), snapshot["size"], _obstacle(snapshot), snapshot, names[snapshot["volume_id"]])
        for snapshot in api.snapshots.search()
        if snapshot["volume_id"] in names
    ]
    parents = {
        row["reference"]["source-name"]: names.get(row["cinder_id"]) for row in _in_cluster(api, "volumes", pool)
    }
    for row in _in_cluster(api, "snapshots", pool):
        if not row["cinder_id"] and (parent := parents.get(row["source_reference"]["source-name"])):
            candidates.append(_unknown(row, parent))
    return candidates


def find_volume(api: Api, pool: str, reference: Json) -> Candidate:
    return _choose(volume_candidates(api, pool), reference, f"volumes of pool {pool}")


def find_snapshot(api: Api, pool: str, volume: str, reference: Json) -> Candidate:
    candidates = [each for each in snapshot_candidates(api, pool) if each.volume == volume]
    return _choose(candidates, reference, f"snapshots of {volume}")


def adopt_volume(api: Api, name: str, profile: Profile, reference: Json) -> None:
    if api.volumes.find(name):
        return
    candidate = find_volume(api, profile.pool, reference)
    volume = candidate.resource
    if volume:
        volumes.retype(api, volume, profile)
    else:
        placement = {"host": host_of(profile.pool), "volume_type": profile.ensure_type(api)}
        request = {"ref": reference, "name": candidate.name, **placement}
        volume = api.call("POST", "manageable_volumes", {"volume": request})["volume"]
    # The name changes last, so that deleting the record of a failed attempt in Cinder does not delete the data.
    api.volumes.update(volume, name=name, description=ADOPTED)


def adopt_snapshot(api: Api, name: str, pool: str, volume: str, reference: Json) -> None:
    if api.snapshots.find(name):
        return
    candidate = find_snapshot(api, pool, volume, reference)
    snapshot = candidate.resource
    if not snapshot:
        request = {"ref": reference, "name": candidate.name, "volume_id": api.volumes.get(volume)["id"]}
        snapshot = api.call("POST", "manageable_snapshots", {"snapshot": request})["snapshot"]
    api.snapshots.update(snapshot, name=name, description=ADOPTED)


def release_if_unconfirmed(collection: Collection, name: str, provider_id: str | None) -> bool:
    """Keeps adopted data if Cinder never recorded the adoption. The record then looks like a failed creation."""
    resource = None if provider_id else collection.find(name)
    if not resource or resource["description"] not in (ADOPTED, RELEASED):
        return False
    collection.update(resource, description=RELEASED)
    return True


def release(collection: Collection, name: str) -> None:
    if resource := collection.find(name):
        collection.update(resource, description=RELEASED)


def _choose(candidates: list[Candidate], reference: Json, among: str) -> Candidate:
    if set(reference) != {"source-name"}:
        why = "the reference must have the single key source-name"
    elif len(found := [each for each in candidates if each.name == reference["source-name"]]) != 1:
        why = f"{len(found) or 'no'} {among} have this name"
    elif found[0].obstacle:
        why = found[0].obstacle
    else:
        return found[0]
    raise exception.ManageExistingInvalidReference(existing_ref=reference, reason=why)


def _name(resource: Json) -> str:
    return str(resource["name"] or resource["id"])


def _obstacle(resource: Json) -> str | None:
    if resource["description"] in (MANAGED, ADOPTED):
        return "already managed"
    if resource.get("encrypted"):
        return "encrypted with a key that Cinder does not have"
    if resource.get("group_snapshot_id"):
        return "part of a group snapshot"
    return None if resource["status"] == "available" else f"status is {resource['status']}"


def _in_cluster(api: Api, kind: str, pool: str) -> list[Json]:
    return api.rows(f"manageable_{kind}/detail", f"manageable-{kind}", host=host_of(pool))


def _unknown(row: Json, volume: str | None = None) -> Candidate:
    return Candidate(row["reference"]["source-name"], row["size"], row["reason_not_safe"], volume=volume)
