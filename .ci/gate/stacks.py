"""The heavy steps that run Ashlar under a real OpenStack, Kubernetes, libvirt or Proxmox VE."""

from .model import Files, Step, Tier
from .parts import GATEWAY, PRODUCT, SUITE_SUPPORT, VOLUME_API
from .split import split

CLOUD = VOLUME_API.plus("docs/openstack/")
CINDER = (CLOUD | GATEWAY).plus("integrations/cinder/", "tests/cinder-driver/")
CSI = Files(("ashlar-csi",), ("integrations/kubernetes/", "packaging/")) | VOLUME_API
HOSTS = GATEWAY.plus("tests/machine/", "tests/installation/roots.sh", "docs/guide/iscsi.md")
PROXMOX = Files(("ashlar-ops",), ("integrations/proxmox/", "packaging/", "tests/proxmox/", "docs/guide/proxmox.md"))
SHARED = SUITE_SUPPORT.plus(
    "docs/guide/",
    "docs/openstack/",
    "integrations/",
    "packaging/",
    "tests/cloud/",
    "tests/csi_calls.py",
    "tests/installation/roots.sh",
    "tests/machine/",
    "tests/suite_parts.py",
)
"""What any of the suites may read. A suite's own directory is left out, so that its fix keeps the others' passes."""


def stack(name: str, about: str, command: str, watches: Files, seconds: int, first_seconds: int) -> Step:
    return Step(
        name,
        Tier.HEAVY,
        about,
        tuple(command.split()),
        group="stacks",
        inputs=PRODUCT | SHARED | watches,
        watches=watches | SUITE_SUPPORT.plus("tests/cloud/"),
        seconds=seconds,
        first_seconds=first_seconds,
    )


def ublk(kernel: str) -> Step:
    return stack(
        f"ublk-{kernel}",
        f"ublk devices in an emulated host with Debian's {kernel} kernel",
        f"tests/ublk/run {kernel}",
        HOSTS.plus(
            "tests/ublk/",
            "tests/csi_calls.py",
            "integrations/csi/",
            "admin/deploy/src/devices",
            "cli/src/commands/front_end/device.rs",
            "integrations/proxmox/",
            "integrations/systemd/",
        ),
        seconds=300,
        first_seconds=120,
    )


def stack_steps() -> list[Step]:
    return [
        stack(
            "cinder-driver",
            "the driver's tests in a real Cinder",
            "tests/cinder-driver/run driver",
            CINDER,
            seconds=180,
            first_seconds=60,
        ),
        stack(
            "cinder-tempest",
            "tempest through a real Cinder with the driver",
            "tests/cinder-driver/run tempest",
            CINDER,
            seconds=290,
            first_seconds=60,
        ),
        *split(
            stack(
                "nova",
                "servers in a real Nova with two emulated compute hosts",
                "tests/nova/run",
                CLOUD.plus("tests/nova/") | HOSTS,
                seconds=480,
                first_seconds=240,
            ),
            5,
        ),
        stack(
            "horizon-opentofu",
            "Horizon's forms in a browser, and OpenTofu",
            "tests/horizon-opentofu/run",
            CLOUD.plus("tests/horizon-opentofu/"),
            seconds=360,
            first_seconds=90,
        ),
        stack(
            "telemetry",
            "notifications and the image cache with a real RabbitMQ and Glance",
            "tests/telemetry/run",
            CLOUD.plus("tests/telemetry/"),
            seconds=240,
            first_seconds=60,
        ),
        *split(
            stack(
                "kubernetes",
                "the CSI driver in a real Kubernetes with two emulated nodes",
                "tests/kubernetes/run",
                CSI.plus("tests/kubernetes/", "docs/guide/kubernetes.md") | HOSTS,
                seconds=480,
                first_seconds=180,
            ),
            3,
        ),
        stack(
            "libvirt",
            "domains in a real libvirtd",
            "tests/libvirt/run",
            (HOSTS | Files(("ashlar-ops",))).plus(
                "tests/libvirt/", "docs/guide/libvirt.md", "cli/src/commands/front_end/attach"
            ),
            seconds=120,
            first_seconds=120,
        ),
        stack(
            "proxmox",
            "the storage plugin in the real PVE::Storage, on two nodes",
            "tests/proxmox/run",
            (HOSTS | PROXMOX).plus("cli/src/commands/", "mds/daemon/src/access/"),
            seconds=180,
            first_seconds=120,
        ),
        stack(
            "proxmox-systemd",
            "boot, shutdown and power cuts of three Proxmox VE nodes under systemd",
            "tests/proxmox/run-systemd",
            PROXMOX.plus("integrations/systemd/", "cli/src/commands/"),
            seconds=240,
            first_seconds=60,
        ),
        stack(
            "vhost-migration",
            "live migrations of a guest with a vhost-user disk",
            "tests/vhost-migration/run",
            HOSTS.plus("tests/vhost-migration/", "cli/src/commands/front_end/attach"),
            seconds=180,
            first_seconds=90,
        ),
        stack(
            "nvme",
            "NVMe/TCP with Linux's initiator in an emulated host",
            "tests/nvme/run",
            (HOSTS | Files(("ashlar-ops",))).plus(
                "tests/nvme/", "cli/src/commands/front_end/attach", "cli/src/commands/front_end/nvme.rs"
            ),
            seconds=360,
            first_seconds=120,
        ),
        *split(ublk("stable"), 2),
        *split(ublk("backports"), 2),
    ]
