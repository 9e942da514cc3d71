"""Gives initiators access to a volume, and revokes it. An initiator is an iSCSI name or a host NQN.

Ashlar has one connection per volume and initiator, which several servers and copies on that host may share. Each of
them holds a claim: a key in the volume's metadata whose value is the initiator. A claim is written before the
connection opens and removed after it closes, so a killed driver leaves no connection without a claim.
"""

from collections.abc import Collection

from .api import Api, Json

# The volume API knows this prefix, and refuses to delete a connected volume that has a claim.
CLAIM = "cinder-claim-"


def claims(volume: Json) -> dict[str, str]:
    return {key: initiator for key, initiator in volume["metadata"].items() if key.startswith(CLAIM)}


def grant(api: Api, volume: Json, claim: str, initiator: str, multipath: bool) -> Json:
    """Returns the connection's properties."""
    api.call("POST", f"volumes/{volume['id']}/metadata", {"metadata": {claim: initiator}})
    # Without the host's name, Ashlar cannot confuse two initiators of one host. The mode is left to the hypervisor,
    # because Ashlar enforces one mode for all hosts and Cinder allows a mix.
    connector = _connector(initiator) | {"multipath": multipath}
    return dict(api.volumes.act(volume, "os-initialize_connection", connector=connector)["connection_info"]["data"])


def revoke(api: Api, volume: Json, ending: Collection[str]) -> None:
    """Returns when the initiators that have no other claim are fenced."""
    held = claims(volume)
    remaining = {initiator for claim, initiator in held.items() if claim not in ending}
    for initiator in set(held.values()) - remaining:
        api.volumes.act(volume, "os-terminate_connection", connector=_connector(initiator))
    _forget(api, volume, held.keys() & ending)


def revoke_all(api: Api, volume: Json) -> None:
    api.volumes.act(volume, "os-terminate_connection", connector=None)
    _forget(api, volume, claims(volume))


def connected(api: Api, **filters: str) -> set[str]:
    """Returns the ids of the volumes that some host has access to."""
    return {row["volume_id"] for row in api.rows("attachments", "attachments", **filters)}


def _connector(initiator: str) -> Json:
    return {"nqn" if initiator.startswith("nqn.") else "initiator": initiator}


def _forget(api: Api, volume: Json, ended: Collection[str]) -> None:
    for claim in ended:
        api.call("DELETE", f"volumes/{volume['id']}/metadata/{claim}")
