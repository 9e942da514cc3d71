"""The heavy steps that run Ashlar under a real OpenStack, Kubernetes or libvirt."""

from .model import PRODUCT, Files, Step, Tier

CINDER = Files(paths=("integrations/cinder/", "tests/cinder-driver/", "tests/cloud/", "docs/openstack/cinder.md"))
CLOUD = Files(paths=("tests/cloud/", "docs/openstack/setup.md", "volume-api/src/"))
CSI = Files(paths=("integrations/csi/", "cli/src/daemon/csi", "integrations/kubernetes/", "packaging/image"))
ISCSI_HOSTS = ("tests/machine/", "docs/guide/iscsi.md", "driver-iscsi/src/", "gateway/src/iscsi")


def stack(name: str, about: str, command: str, watches: Files, seconds: int, first_seconds: int) -> Step:
    return Step(
        name,
        Tier.HEAVY,
        about,
        tuple(command.split()),
        group="stacks",
        inputs=PRODUCT.plus(*watches.paths, ".ci/", "tests/", "docs/"),
        watches=watches,
        seconds=seconds,
        first_seconds=first_seconds,
    )


def stack_steps() -> list[Step]:
    return [
        stack(
            "cinder-driver",
            "the driver's tests in a real Cinder",
            "tests/cinder-driver/run driver",
            CINDER.plus("volume-api/src/"),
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
        stack(
            "nova",
            "servers in a real Nova with two emulated compute hosts",
            "tests/nova/run",
            CLOUD.plus("tests/nova/", "docs/openstack/nova.md", *ISCSI_HOSTS),
            seconds=1200,
            first_seconds=240,
        ),
        stack(
            "cloud-clients",
            "Horizon's forms in a browser, and OpenTofu",
            "tests/horizon-opentofu/run",
            CLOUD.plus("tests/horizon-opentofu/", "docs/openstack/horizon.md"),
            seconds=360,
            first_seconds=90,
        ),
        stack(
            "telemetry",
            "notifications and the image cache with a real RabbitMQ and Glance",
            "tests/telemetry/run",
            CLOUD.plus("tests/telemetry/", "docs/openstack/telemetry.md", "docs/openstack/image-cache.md"),
            seconds=240,
            first_seconds=60,
        ),
        stack(
            "kubernetes",
            "the CSI driver in a real Kubernetes with two emulated nodes",
            "tests/kubernetes/run",
            CSI.plus("tests/kubernetes/", "docs/guide/kubernetes.md", *ISCSI_HOSTS),
            seconds=1200,
            first_seconds=180,
        ),
        stack(
            "libvirt",
            "domains in a real libvirtd",
            "tests/libvirt/run",
            Files(
                paths=(
                    "tests/libvirt/",
                    "tests/machine/",
                    "docs/guide/libvirt.md",
                    "cli/src/commands/attach",
                    "driver-",
                )
            ),
            seconds=120,
            first_seconds=120,
        ),
    ]
