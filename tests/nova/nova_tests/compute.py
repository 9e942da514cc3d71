"""The compute hosts: emulated machines with nova-compute, libvirt and the kernel's iSCSI initiator."""

import os
from contextlib import suppress
from pathlib import Path

import amqp
from cloud.processes import HOST, TIMEOUT_SECONDS, Sections, Site
from machine.guest import SUBNET, Machine
from machine.image import make_disk, make_root_image

NUMBERS = {"compute1": 1, "compute2": 2}
PACKAGES = "/opt/nova"
CONFIG = "/etc/nova/nova.conf"

QEMU_CONF = """\
user = "root"
group = "root"
security_driver = "none"
dynamic_ownership = 0
namespaces = []
cgroup_controllers = []
seccomp_sandbox = 0
keepalive_interval = -1
"""
FILES: dict[str, str | Path] = {
    "/etc/hosts": "".join(f"{SUBNET}.{10 + number} {name}\n" for name, number in NUMBERS.items()),
    "/etc/libvirt/libvirtd.conf": 'auth_tcp = "none"\nauth_unix_rw = "none"\nkeepalive_interval = -1\n',
    "/etc/libvirt/qemu.conf": QEMU_CONF,
    "/etc/default/libvirtd": "LIBVIRTD_ARGS=\n",
    "/etc/multipath/conf.d/slow.conf": f"defaults {{\n    uxsock_timeout {1000 * TIMEOUT_SECONDS}\n}}\n",
    "/usr/local/bin/tee": Path(__file__).parents[1] / "settling-tee",
    "/etc/systemd/system/machine-agent.service.d/quiet.conf": "[Service]\nLogLevelMax=notice\n",
    # libvirt starts every emulator that it finds, to ask for its features.
    "/usr/bin/qemu-system-i386": "",
}


def boot(site: Site) -> list[Machine]:
    image = make_root_image(Path(os.environ["COMPUTE_ROOT"]), site.directory / "compute.img", FILES)
    disks = {PACKAGES: make_disk(Path(os.environ["COMPUTE_PACKAGES"]), site.directory / "nova.img")}
    return [Machine(name, number, image, site.logs, memory_mib=2048, disks=disks) for name, number in NUMBERS.items()]


def start_nova(site: Site, host: Machine, *shared: Sections) -> None:
    # Nova runs as root, so it needs neither sudo nor rootwrap, which is another Python process.
    privsep = {"helper_command": f"python3 {PACKAGES}/bin/privsep-helper --config-file={CONFIG}"}
    own: Sections = {
        "DEFAULT": {
            "compute_driver": "libvirt.LibvirtDriver",
            "host": host.name,
            "my_ip": host.address,
            "state_path": "/var/lib/nova",
            "periodic_enable": False,
            "log_options": False,
            "block_device_allocate_retries": TIMEOUT_SECONDS,
            # The server ignores the power button.
            "shutdown_timeout": 0,
            "reimage_timeout_per_gb": TIMEOUT_SECONDS,
        },
        "libvirt": {"virt_type": "qemu", "cpu_mode": "none", "mem_stats_period_seconds": 0},
        "serial_console": {"enabled": True, "proxyclient_address": host.address},
        "workarounds": {"skip_cpu_compare_on_dest": True},
        "vnc": {"enabled": False},
        "nova_sys_admin": privsep,
        "privsep_osbrick": privsep,
    }
    host.wait_until_ready()
    host.write(CONFIG, site.configure(f"{host.name}.conf", *shared, own).read_text())
    host.run("mkdir -p /var/lib/nova/instances; systemctl start libvirtd-tcp.socket libvirtd")
    host.start("nova", f"--setenv=PYTHONPATH={PACKAGES} python3 {PACKAGES}/bin/nova-compute --config-file={CONFIG}")


def is_listening(name: str) -> bool:
    """Nova registers a host before it creates the host's queues, and a request in between would be lost."""
    with amqp.Connection(HOST) as broker, suppress(amqp.NotFound):
        return bool(broker.channel().queue_declare(f"compute-alt.{name}", passive=True).consumer_count)
    return False
