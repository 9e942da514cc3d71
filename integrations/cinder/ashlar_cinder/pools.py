"""Reports the capacity and capabilities of Ashlar's pools to Cinder's scheduler."""

from cinder.volume import volume_utils
from cinder.volume.configuration import Configuration

from .api import Api, AshlarError, Json
from .volumes import host_of

CAPACITIES = ("total_capacity_gb", "free_capacity_gb", "provisioned_capacity_gb")
CAPABILITIES = (
    "pool_name",
    "thin_provisioning_support",
    "thick_provisioning_support",
    "multiattach",
    "online_extend_support",
    "consistent_group_snapshot_enabled",
    "QoS_support",
    "device_class",
    "failure_domain",
    "erasure_coded",
    "erasure_code",
)


def report(api: Api, configuration: Configuration) -> list[Json]:
    pools = api.call("GET", "scheduler-stats/get_pools", detail="true")["pools"]
    if not all(pool["name"].startswith("ashlar@") for pool in pools):
        raise AshlarError(reason=f"{api.url} is not Ashlar's volume API; check ashlar_api_url")
    wanted = configuration.ashlar_pools
    found = (pool["capabilities"] for pool in pools)
    offered = (pool for pool in found if (pool["pool_name"] in wanted if wanted else _is_offered_by_default(api, pool)))
    return [_describe(pool, configuration) for pool in offered]


def _is_offered_by_default(api: Api, pool: Json) -> bool:
    """Cinder prefers the pool with the most free space, which is the least redundant one."""
    if not pool.get("less_safe"):
        return True
    # Cinder can neither extend nor clone a volume in a pool that its scheduler does not know.
    return bool(api.call("GET", "volumes/detail", limit="1", host=host_of(pool["pool_name"]))["volumes"])


def _describe(pool: Json, configuration: Configuration) -> Json:
    ratio = volume_utils.get_max_over_subscription_ratio(configuration.max_over_subscription_ratio, supports_auto=True)
    if limit := pool.get("max_over_subscription_ratio"):
        # The scheduler rejects a pool with a ratio below 1. The cluster enforces such a limit itself.
        ratio = max(1, limit if ratio == "auto" else min(limit, ratio))
    return {
        **{key: round(pool[key], 2) for key in CAPACITIES},
        **{key: pool[key] for key in CAPABILITIES if key in pool},
        "max_over_subscription_ratio": ratio,
        "reserved_percentage": configuration.reserved_percentage,
    }
