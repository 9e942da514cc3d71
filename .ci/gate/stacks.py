"""The heavy steps that run Ashlar under a real OpenStack, Kubernetes or libvirt."""

from .model import PRODUCT, Files, Step, Tier

CINDER = Files(paths=("integrations/cinder/", ".ci/cinder-driver/", ".ci/cloud/", "docs/cinder.md"))
CLOUD = Files(paths=(".ci/cloud/", "docs/openstack.md", "volume-api/src/"))
CSI = Files(paths=("integrations/csi/", "cli/src/daemon/csi", "integrations/kubernetes/", "packaging/image"))
ISCSI_HOSTS = (".ci/machine/", "docs/iscsi.md", "driver-iscsi/src/", "gateway/src/iscsi")


def stack(name: str, about: str, command: str, watches: Files, seconds: int, first_seconds: int) -> Step:
    return Step(
        name,
        Tier.HEAVY,
        about,
        tuple(command.split()),
        group="stacks",
        inputs=PRODUCT.plus(*watches.paths, ".ci/", "docs/"),
        watches=watches,
        seconds=seconds,
        first_seconds=first_seconds,
    )


def stack_steps() -> list[Step]:
    return [
        stack(
            "cinder-driver",
            "the driver's tests in a real Cinder",
            ".ci/cinder-driver/run driver",
            CINDER.plus("volume-api/src/"),
            seconds=180,
            first_seconds=60,
        ),
        stack(
            "cinder-tempest",
            "tempest through a real Cinder with the driver",
            ".ci/cinder-driver/run tempest",
            CINDER,
            seconds=290,
            first_seconds=60,
        ),
        stack(
            "nova",
            "servers in a real Nova with two emulated compute hosts",
            ".ci/nova/run",
            CLOUD.plus(".ci/nova/", "docs/nova.md", *ISCSI_HOSTS),
            seconds=1200,
            first_seconds=240,
        ),
        stack(
            "cloud-clients",
            "Horizon's forms in a browser, and OpenTofu",
            ".ci/cloud-clients/run",
            CLOUD.plus(".ci/cloud-clients/", "docs/horizon.md"),
            seconds=360,
            first_seconds=90,
        ),
        stack(
            "telemetry",
            "notifications and the image cache with a real RabbitMQ and Glance",
            ".ci/telemetry/run",
            CLOUD.plus(".ci/telemetry/", "docs/telemetry.md", "docs/image-cache.md"),
            seconds=240,
            first_seconds=60,
        ),
        stack(
            "kubernetes",
            "the CSI driver in a real Kubernetes with two emulated nodes",
            ".ci/kubernetes/run",
            CSI.plus(".ci/kubernetes/", "docs/kubernetes.md", *ISCSI_HOSTS),
            seconds=1200,
            first_seconds=180,
        ),
        stack(
            "libvirt",
            "domains in a real libvirtd",
            ".ci/libvirt/run",
            Files(paths=(".ci/libvirt/", ".ci/machine/", "docs/libvirt.md", "cli/src/commands/attach", "driver-")),
            seconds=120,
            first_seconds=120,
        ),
    ]
