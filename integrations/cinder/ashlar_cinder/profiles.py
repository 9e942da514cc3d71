"""Translates a Cinder volume type and a pool into a private volume type of Ashlar."""

import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from cinder import exception
from cinder.common import constants

from .api import Api, Conflict, Json

PROVISION = "ashlar:provision"
MODES = ("thin", "lazy", "eager")
NVME_SUFFIX = "-nvme"


@dataclass(frozen=True)
class Profile:
    pool: str
    provision: str
    qos: Mapping[str, str]
    protocol: str = constants.ISCSI

    @classmethod
    def parse(
        cls, pool: str, extra_specs: Mapping[str, str], qos_specs: Json | None, protocol: str = constants.ISCSI
    ) -> "Profile":
        for key in extra_specs:
            if key.startswith("ashlar:") and key != PROVISION:
                raise exception.InvalidVolumeType(reason=f"unknown extra spec {key}; Ashlar has only {PROVISION}")
        standard = extra_specs.get("provisioning:type")
        provision = extra_specs.get(PROVISION, "lazy" if standard == "thick" else "thin")
        if provision not in MODES:
            raise exception.InvalidVolumeType(reason=f"{PROVISION} must be thin, lazy or eager, not {provision!r}")
        if standard not in (None, "thin" if provision == "thin" else "thick"):
            raise exception.InvalidVolumeType(
                reason=f"provisioning:type must be thin or thick and agree with {PROVISION}, but is {standard!r}"
            )
        qos = qos_specs["specs"] if qos_specs and qos_specs["consumer"] != "front-end" else {}
        return cls(pool, provision, qos, protocol)

    def ensure_type(self, api: Api) -> str:
        """Returns the name of the type. It is derived from the settings, so a type never has to change."""
        digest = hashlib.sha256(json.dumps(dict(self.qos), sort_keys=True).encode()).hexdigest()[:16]
        name = f"cinder-{self.pool}-{self.provision}" + (f"-{digest}" if self.qos else "")
        if self.protocol == constants.NVMEOF_TCP:
            name += NVME_SUFFIX
        # The QoS specs come first, so that invalid ones leave no type behind.
        qos = _ensure(api, "qos-specs", "qos_specs", "qos_specs", f"cinder-{digest}", self.qos) if self.qos else None
        specs = {"pool_name": self.pool, "storage_protocol": self.protocol, PROVISION: self.provision}
        properties = {"extra_specs": specs, "os-volume-type-access:is_public": False}
        volume_type = _ensure(api, "types", "volume_type", "volume_types", name, properties)
        if volume_type["extra_specs"] != specs:
            raise Conflict(reason=f"volume type {name} already exists with other extra specs; rename it")
        if qos and volume_type["qos_specs_id"] != qos["id"]:
            api.call("GET", f"qos-specs/{qos['id']}/associate", vol_type_id=volume_type["id"])
        return name


def uses_nvme(backing: Json) -> bool:
    return str(backing["volume_type"]).endswith(NVME_SUFFIX)


def _ensure(api: Api, path: str, singular: str, plural: str, name: str, properties: Mapping[str, object]) -> Json:
    if found := api.rows(path, plural, name=name, is_public="none"):
        return found[0]
    # Another request may be creating the same one.
    with suppress(Conflict):
        api.call("POST", path, {singular: {**properties, "name": name}})
    return api.rows(path, plural, name=name, is_public="none")[0]
