"""Crash-consistent snapshots of several volumes.

Only Cinder tracks the members of its groups. A group in Ashlar has a fixed list of types, whereas a volume's type there
depends on the QoS specs that it was created with. Each group snapshot therefore gets a group of its own, which has
members only while the snapshot is taken.
"""

from collections.abc import Mapping
from contextlib import suppress

from . import volumes
from .api import Api, Conflict, Json

GROUP_TYPE = "cinder"


def create_snapshot(api: Api, name: str, parts: Mapping[str, str]) -> None:
    """`parts` maps the name of each volume to the name for its snapshot."""
    members = [api.volumes.get(volume) for volume in parts]
    if not members:
        return
    group = api.groups.find(name) or _create_group(api, name, members)
    try:
        for volume in members:
            volumes.leave_group(api, volume)
        api.groups.update(group, add_volumes=",".join(volume["id"] for volume in members))
        whole = api.group_snapshots.ensure(name, group_id=group["id"])
    finally:
        _empty(api, group)
    names = {volume["id"]: parts[volume["name"]] for volume in members}
    for part in api.snapshots.search(group_snapshot_id=whole["id"]):
        api.snapshots.update(part, name=names[part["volume_id"]], description=volumes.MANAGED)


def delete_snapshot(api: Api, name: str) -> None:
    if whole := api.group_snapshots.find(name):
        api.group_snapshots.delete(whole)
    if group := api.groups.find(name):
        _empty(api, group)
        api.groups.act(group, "delete")


def _create_group(api: Api, name: str, members: list[Json]) -> Json:
    with suppress(Conflict):
        api.call("POST", "group_types", {"group_type": {"name": GROUP_TYPE, "is_public": False}})
    types = sorted({volume["volume_type_id"] for volume in members})
    return api.groups.ensure(name, group_type=GROUP_TYPE, volume_types=types)


def _empty(api: Api, group: Json) -> None:
    if members := api.volumes.search(group_id=group["id"]):
        api.groups.update(group, remove_volumes=",".join(volume["id"] for volume in members))
