"""Reports the capacity and capabilities of Ashlar's pools to Cinder's scheduler."""

from cinder.volume import volume_utils
from cinder.volume.configuration import Configuration

from .api import Api, AshlarError, Json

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
    described = (_describe(pool["capabilities"], configuration) for pool in pools)
    return [pool for pool in described if not wanted or pool["pool_name"] in wanted]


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
