"""Runs tempest against the Cinder of the stack."""

import subprocess

from cloud import services
from cloud.processes import TIMEOUT_SECONDS

from . import stack

TESTS = r"^(tempest\.api\.volume|cinder_tempest_plugin\.api)\."


def run(pattern: str) -> bool:
    config = stack.site.configure(
        "tempest.conf",
        {
            "DEFAULT": {"log_file": stack.site.logs / "tempest.log"},
            "auth": {
                **{f"admin_{key}": services.ADMIN[key] for key in ("username", "password", "project_name")},
                "create_isolated_networks": False,
            },
            "identity": {"uri_v3": services.KEYSTONE, "region": services.REGION},
            "oslo_concurrency": {"lock_path": stack.site.directory / "tempest-locks"},
            "service_available": {"glance": True, "neutron": True, "nova": False, "swift": False},
            "service-clients": {"http_timeout": TIMEOUT_SECONDS},
            "validation": {"run_validation": False},
            "compute": {"image_ref": stack.upload_image(1)},
            "volume": {
                "max_microversion": "latest",
                "backend_names": "ashlar,other",
                "vendor_name": "Ashlar",
                "disk_format": "qcow2",
                "manage_volume_ref": "source-name,volume-%s",
                "manage_snapshot_ref": "source-name,snapshot-%s",
            },
            "volume-feature-enabled": {
                **dict.fromkeys(("manage_snapshot", "manage_volume", "multi_backend", "volume_revert"), True),
                "backup": False,
            },
        },
    )
    # Tempest skips whole classes without a network service, but only asks it for security groups to clean up.
    # A URL that answers 404 satisfies it.
    services.register("network", "none", f"{services.KEYSTONE}/no-network")
    command = ("tempest", "run", f"--config-file={config}", "--concurrency=2", f"--regex={TESTS}.*({pattern})")
    return subprocess.call(command) == 0 and has_no_leaks()


def has_no_leaks() -> bool:
    # Tempest does not wait for every deletion.
    stack.site.wait(
        "deletions", lambda: not stack.cinder.get("/volumes?all_tenants=1&status=deleting").json()["volumes"]
    )
    leaks = stack.leftovers()
    print(f"{len(leaks)} resources are left in Ashlar", *leaks, sep="\n")
    return not leaks
