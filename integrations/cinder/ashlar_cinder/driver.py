"""The interface that Cinder calls. Image copies, backups and group membership use Cinder's generic code."""

import logging
from collections.abc import Callable, Sequence
from typing import Any

from cinder import exception, objects
from cinder.common import constants
from cinder.context import RequestContext, get_admin_context
from cinder.objects.group import Group
from cinder.objects.group_snapshot import GroupSnapshot
from cinder.objects.snapshot import Snapshot
from cinder.objects.volume import Volume
from cinder.objects.volume_type import VolumeType
from cinder.volume import driver, volume_types, volume_utils
from oslo_concurrency import lockutils
from oslo_config import cfg

from . import __version__, connections, groups, manage, pools, profiles, settings, volumes
from .api import Api, AshlarError, Json, retried

LOG = logging.getLogger(__name__)

NoUpdates = tuple[None, None]
PROTOCOLS: dict[str, str] = {"iscsi": constants.ISCSI, "nvme": constants.NVMEOF_TCP}
QUOTAS = ("volumes", "snapshots", "groups", "gigabytes", "per_volume_gigabytes")


class AshlarDriver(driver.VolumeDriver):  # type: ignore[misc]
    """Serves the volumes of an Ashlar cluster over iSCSI or NVMe/TCP."""

    VERSION = __version__

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.configuration.append_config_values(settings.OPTIONS)

    @staticmethod
    def get_driver_options() -> list[cfg.Opt]:
        return settings.OPTIONS

    def do_setup(self, context: RequestContext) -> None:
        self._api = settings.connect(self.configuration)

    def check_for_setup_error(self) -> None:
        if missing := set(self.configuration.ashlar_pools or ()) - set(self._pool_names()):
            raise exception.InvalidInput(reason=f"ashlar_pools names unknown pools: {', '.join(sorted(missing))}")
        if self.backup_use_temp_snapshot():
            raise exception.InvalidInput(reason="the driver cannot attach snapshots; unset backup_use_temp_snapshot")
        self._location = f"Ashlar:{self._api.url}:{self._api.project_id}"
        # The project holds the volumes of all tenants, and Cinder enforces their quotas.
        self._api.call("PUT", f"os-quota-sets/{self._api.project_id}", {"quota_set": dict.fromkeys(QUOTAS, -1)})

    def update_provider_info(self, volumes: Sequence[Volume], snapshots: Sequence[Snapshot]) -> NoUpdates:
        """Cinder calls this at start-up, before it serves requests."""
        try:
            connections.revoke_stale(self._api, volumes)
        except AshlarError as error:
            LOG.warning("Cannot revoke stale connections; the next attach or deletion of a volume does: %s", error)
        return None, None

    def _update_volume_stats(self) -> None:
        try:
            state, found = "up", pools.report(self._api, self.configuration)
        except AshlarError as error:
            LOG.error("Cannot read the pools, so this backend takes no new volumes: %s", error)
            state, found = "down", []
        common = {
            "backend_state": state,
            "ashlar_protocol": self.configuration.ashlar_protocol,
            "location_info": self._location,
            "filter_function": self.get_filter_function(),
            "goodness_function": self.get_goodness_function(),
        }
        self._stats = {
            **common,
            "volume_backend_name": self.configuration.volume_backend_name or self.configuration.config_group,
            "vendor_name": "Ashlar",
            "driver_version": self.VERSION,
            "storage_protocol": self._protocol,
            "shared_targets": False,
            "sparse_copy_volume": True,
            "pools": [pool | common for pool in found],
        }

    def _init_vendor_properties(self) -> tuple[Json, str]:
        properties: Json = {}
        about = "Provisioning mode: thin, lazy (thick, lazy-zeroed) or eager (thick, eager-zeroed)."
        self._set_property(properties, profiles.PROVISION, "Provisioning", about, "string", enum=list(profiles.MODES))
        return properties, "ashlar"

    @property
    def _protocol(self) -> str:
        return PROTOCOLS[self.configuration.ashlar_protocol]

    def _pool_names(self) -> list[str]:
        return [pool["pool_name"] for pool in pools.report(self._api, self.configuration)]

    # Volumes and snapshots

    @retried
    def create_volume(self, volume: Volume) -> None:
        self._create(volume)

    @retried
    def create_volume_from_snapshot(self, volume: Volume, snapshot: Snapshot) -> None:
        self._create(volume, snapshot_id=self._api.snapshots.get(snapshot.name)["id"])

    @retried
    def create_cloned_volume(self, volume: Volume, src_vref: Volume) -> None:
        self._create(volume, source_volid=self._api.volumes.get(src_vref.name)["id"])

    def _create(self, volume: Volume, **source: str) -> None:
        profile = _profile(volume.volume_type_id, volume.host, self._protocol)
        metadata = {volumes.CREATOR: volume.host, **volumes.given_name(volume.display_name)}
        volumes.create(self._api, volume.name, volume.size, profile, metadata=metadata, **source)

    @retried
    def delete_volume(self, volume: Volume) -> None:
        if volume.status == "error_managing_deleting":
            # The data never became Cinder's.
            manage.release(self._api.volumes, volume.name)
        elif not volume.host:
            volumes.delete_failed_attempt(self._api, volume.name, self.host, lambda: _scheduled_host(volume))
        elif not manage.release_if_unconfirmed(self._api.volumes, volume.name, volume.provider_id):
            volumes.delete(self._api, volume.name)

    @retried
    def extend_volume(self, volume: Volume, new_size: int) -> None:
        volumes.extend(self._api, volume.name, new_size)

    def retype(self, context: RequestContext, volume: Volume, new_type: VolumeType, diff: Json, host: Json) -> bool:
        self._place(volume, new_type.id, host)
        return True

    def migrate_volume(self, context: RequestContext, volume: Volume, host: Json) -> tuple[bool, None]:
        if host["capabilities"].get("location_info") != self._location:
            return False, None
        self._place(volume, volume.volume_type_id, host)
        return True, None

    @retried
    def _place(self, volume: Volume, type_id: str, host: Json) -> None:
        # Cinder calls the driver of the source, and the destination may be a backend with another protocol.
        protocol = PROTOCOLS.get((host.get("capabilities") or {}).get("ashlar_protocol", ""), self._protocol)
        volumes.retype(self._api, self._api.volumes.get(volume.name), _profile(type_id, host["host"], protocol))

    @retried
    def create_snapshot(self, snapshot: Snapshot) -> None:
        volumes.create_snapshot(self._api, snapshot.name, snapshot.volume_name, snapshot.display_name)

    @retried
    def delete_snapshot(self, snapshot: Snapshot) -> None:
        if not manage.release_if_unconfirmed(self._api.snapshots, snapshot.name, snapshot.provider_id):
            volumes.delete_snapshot(self._api, snapshot.name)

    @retried
    def revert_to_snapshot(self, context: RequestContext, volume: Volume, snapshot: Snapshot) -> None:
        volumes.revert(self._api, volume.name, snapshot.name)

    def snapshot_revert_use_temp_snapshot(self) -> bool:
        """A revert is atomic, so it needs no fallback."""
        return False

    # Connections

    def validate_connector(self, connector: Json) -> None:
        connections.initiator(connector, self._protocol == constants.NVMEOF_TCP)

    def initialize_connection(self, volume: Volume, connector: Json, **kwargs: object) -> Json:
        return connections.connect(self._api, volume, connector)

    @retried
    def terminate_connection(self, volume: Volume, connector: Json | None, **kwargs: object) -> None:
        connections.disconnect(self._api, volume, connector, bool(kwargs.get("force")))

    def clear_download(self, context: RequestContext, volume: Volume) -> None:
        self.terminate_connection(volume, None)

    def create_export(self, context: RequestContext, volume: Volume, connector: Json) -> None:
        """Ashlar creates a target with its first connection."""

    def ensure_export(self, context: RequestContext, volume: Volume) -> None:
        """Targets are stored in the cluster and outlive a restart of Cinder."""

    def remove_export(self, context: RequestContext, volume: Volume) -> None:
        """Ashlar removes a target with its last connection."""

    # Groups. NotImplementedError tells Cinder to handle the volumes one by one.

    @retried
    def create_group_snapshot(
        self, context: RequestContext, group_snapshot: GroupSnapshot, snapshots: Sequence[Snapshot]
    ) -> NoUpdates:
        if not volume_utils.is_group_a_cg_snapshot_type(group_snapshot):
            raise NotImplementedError
        parts = {snapshot.volume_name: snapshot.name for snapshot in snapshots}
        self._snapshot_group(group_snapshot.group_id, _group_snapshot_name(group_snapshot), parts)
        return None, None

    @retried
    def delete_group_snapshot(
        self, context: RequestContext, group_snapshot: GroupSnapshot, snapshots: Sequence[Snapshot]
    ) -> NoUpdates:
        # The group's type may have changed since the snapshot was taken, so it could be of either kind.
        groups.delete_snapshot(self._api, _group_snapshot_name(group_snapshot))
        for snapshot in snapshots:
            volumes.delete_snapshot(self._api, snapshot.name)
        return None, None

    def create_group_from_src(
        self,
        context: RequestContext,
        group: Group,
        volumes: Sequence[Volume],
        group_snapshot: GroupSnapshot | None = None,
        snapshots: Sequence[Snapshot] | None = None,
        source_group: Group | None = None,
        source_vols: Sequence[Volume] | None = None,
    ) -> NoUpdates:
        # Cinder's generic code would mark a volume as available even if it could not be created.
        if source_group is None:
            for volume, snapshot in zip(volumes, snapshots or (), strict=True):
                self.create_volume_from_snapshot(volume, snapshot)
        elif volume_utils.is_group_a_cg_snapshot_type(source_group):
            try:
                self._clone_group(group, volumes, source_group, source_vols or ())
            finally:
                retried(groups.delete_snapshot)(self._api, _group_snapshot_name(group))
        else:
            for volume, source in zip(volumes, source_vols or (), strict=True):
                self.create_cloned_volume(volume, source)
        return None, None

    @retried
    def _clone_group(self, group: Group, clones: Sequence[Volume], source: Group, members: Sequence[Volume]) -> None:
        parts = {member.name: f"source-of-{clone.name}" for member, clone in zip(members, clones, strict=True)}
        self._snapshot_group(source.id, _group_snapshot_name(group), parts)
        for clone, part in zip(clones, parts.values(), strict=True):
            self._create(clone, snapshot_id=self._api.snapshots.get(part)["id"])

    def _snapshot_group(self, group_id: str, name: str, parts: dict[str, str]) -> None:
        # A volume can be in only one of Ashlar's groups at a time.
        with lockutils.lock(f"ashlar-group-{group_id}"):
            groups.create_snapshot(self._api, name, parts)

    def delete_group(self, context: RequestContext, group: Group, volumes: Sequence[Volume]) -> NoUpdates:
        # An interrupted clone leaves this snapshot of the source group.
        retried(groups.delete_snapshot)(self._api, _group_snapshot_name(group))
        for volume in volumes:
            self.delete_volume(volume)
        return None, None

    # Existing volumes and snapshots

    @retried
    def manage_existing_get_size(self, volume: Volume, existing_ref: Json) -> int:
        return manage.find_volume(self._api, _pool(volume.host), existing_ref).size

    @retried
    def manage_existing(self, volume: Volume, existing_ref: Json) -> Json:
        with lockutils.lock("ashlar-manage", external=True):
            profile = _profile(volume.volume_type_id, volume.host, self._protocol)
            manage.adopt_volume(self._api, volume.name, profile, existing_ref)
        return {"provider_id": self._api.volumes.get(volume.name)["id"]}

    @retried
    def unmanage(self, volume: Volume) -> None:
        connections.disconnect(self._api, volume, None)
        manage.release(self._api.volumes, volume.name)

    @retried
    def manage_existing_snapshot_get_size(self, snapshot: Snapshot, existing_ref: Json) -> int:
        return manage.find_snapshot(self._api, _pool(snapshot.volume.host), snapshot.volume_name, existing_ref).size

    @retried
    def manage_existing_snapshot(self, snapshot: Snapshot, existing_ref: Json) -> Json:
        pool = _pool(snapshot.volume.host)
        with lockutils.lock("ashlar-manage", external=True):
            manage.adopt_snapshot(self._api, snapshot.name, pool, snapshot.volume_name, existing_ref)
        return {"provider_id": self._api.snapshots.get(snapshot.name)["id"]}

    @retried
    def unmanage_snapshot(self, snapshot: Snapshot) -> None:
        manage.release(self._api.snapshots, snapshot.name)

    def get_manageable_volumes(self, cinder_volumes: Sequence[Volume], *paging: object) -> list[Json]:
        return self._manageable(manage.volume_candidates, cinder_volumes, *paging)

    def get_manageable_snapshots(self, cinder_snapshots: Sequence[Snapshot], *paging: object) -> list[Json]:
        return self._manageable(manage.snapshot_candidates, cinder_snapshots, *paging)

    @retried
    def _manageable(
        self,
        candidates: Callable[[Api, str], list[manage.Candidate]],
        known: Sequence[Volume | Snapshot],
        *paging: object,
    ) -> list[Json]:
        ids = {each.name: each.id for each in known}
        rows = [each.describe(ids) for pool in self._pool_names() for each in candidates(self._api, pool)]
        return list(volume_utils.paginate_entries_list(rows, *paging))


def _pool(host: str) -> str:
    pool: str | None = volume_utils.extract_host(host, "pool")
    if not pool:
        raise exception.InvalidHost(reason=f"{host} names no pool; use HOST@BACKEND#POOL")
    return pool


def _scheduled_host(volume: Volume) -> str | None:
    host: str | None = objects.Volume.get_by_id(get_admin_context(read_deleted="yes"), volume.id).host
    return host


def _profile(type_id: str, host: str, protocol: str) -> profiles.Profile:
    qos_specs = volume_types.get_volume_type_qos_specs(type_id)["qos_specs"]
    return profiles.Profile.parse(_pool(host), volume_types.get_volume_type_extra_specs(type_id), qos_specs, protocol)


def _group_snapshot_name(owner: GroupSnapshot | Group) -> str:
    return f"group-snapshot-{owner.id}"
