"""A cloud with Nova and Ashlar, set up by following docs/openstack/setup.md and docs/openstack/nova.md."""

import configparser
import os
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pymysql
from cloud import ashlar, services
from cloud.processes import HOST, Sections, Site
from machine.guest import Machine, create_network
from manual.pages import FENCE, ROOT

from . import compute
from .console import EXTENT_BYTES

PAGE = "docs/openstack/nova.md"
KEYSTONE_PAGE = "docs/openstack/setup.md"
NOVA = f"http://{HOST}:8774/v2.1"
NOVA_VERSION = {"OpenStack-API-Version": "compute 2.93"}
PASSWORD = services.ADMIN["password"]
MEMBER = services.ADMIN | {"username": "demo", "project_name": "demo"}
FLAVOR = "tiny"
# The image ends with this data.
IMAGE_EXTENT = b"from Glance\n".rjust(16) * (EXTENT_BYTES // 16)
IMAGE_OFFSET = 1 << 20

site = Site(Path.home(), Path(os.environ["CLOUD_LOGS"]))
hosts: dict[str, Machine] = {}
admin_nova = services.client(NOVA, additional_headers=NOVA_VERSION)
nova = services.client(NOVA, MEMBER, additional_headers=NOVA_VERSION)
glance = services.client(services.GLANCE, MEMBER)
volumes = services.client(ashlar.VOLUMES, MEMBER, additional_headers=ashlar.VERSION)


def script(heading: str, page: str = PAGE) -> str:
    return subprocess.check_output((sys.executable, "-m", "manual.examples", page, heading), text=True)


def follow(commands: str, account: dict[str, str] = services.ADMIN, /, **variables: str) -> None:
    openrc = {f"OS_{key.upper()}": value for key, value in account.items()}
    site.run("manual", "bash", "-c", commands, **openrc, **variables)


def documented(page: str, section: str) -> str:
    """Returns the page's configuration example with this section, adapted to the test cloud."""
    [text] = (textwrap.dedent(body) for _, body in FENCE.findall((ROOT / page).read_text()) if f"[{section}]\n" in body)
    for service in ("keystone", "glance", "nova"):
        text = text.replace(f"https://{service}.example.org", f"http://{HOST}")
    return text.replace("PASSWORD", PASSWORD).replace("/etc/ashlar", str(site.directory))


def start_ashlar() -> None:
    follow(script("With Keystone", KEYSTONE_PAGE), API=ashlar.API, PASSWORD=PASSWORD)
    (site.directory / "keystone-password").write_text(PASSWORD)
    ashlar.start_cluster(site, documented(KEYSTONE_PAGE, "keystone") + documented(PAGE, "nova"))
    follow(script("Volume types"))


def start_placement() -> None:
    shared = services.prepare_service(site, "placement")
    site.configure("placement.conf", shared, {"placement_database": {**shared["database"], "sync_on_startup": True}})
    site.serve("placement", 8778, "placement.wsgi.api", OS_PLACEMENT_CONFIG_DIR=str(site.directory))
    services.register("placement", "placement", f"http://{HOST}:8778")


def start_controller() -> list[Sections]:
    """Returns the options that the compute hosts need too."""
    follow(script("Setting up Nova"))
    manual = configparser.ConfigParser(default_section="")
    manual.read_string(documented(PAGE, "libvirt"))
    shared = dict(services.prepare_service(site, "nova"))
    databases = {"database": shared.pop("database"), "api_database": {"connection": services.create_database("api")}}
    own: Sections = {
        "DEFAULT": {"my_ip": HOST, "state_path": site.directory, "report_interval": 600, "service_down_time": 7200},
        "conductor": {"workers": 1},
        "scheduler": {"workers": 1},
        "filter_scheduler": {"track_instance_changes": False},
        "placement": {"auth_section": "service_user"},
        "neutron": {"auth_section": "service_user", "endpoint_override": f"http://{HOST}:9696"},
    }
    layers = [shared, own, {name: manual[name] for name in manual.sections()}]
    config = f"--config-file={site.configure('nova.conf', *layers, databases)}"
    shutil.copy(services.ETC / "nova/api-paste.ini", site.directory)
    services.create_database("nova_cell0")
    for command in ("api_db sync", "cell_v2 map_cell0", "cell_v2 create_cell", "db sync"):
        manage(command)
    site.serve("neutron", 9696, "nova_tests.neutron")
    site.start("nova-conductor", "nova-conductor", config)
    site.start("nova-scheduler", "nova-scheduler", config)
    site.serve("nova-api", 8774, "nova.wsgi.osapi_compute", OS_NOVA_CONFIG_DIR=str(site.directory))
    services.register("compute", "nova", NOVA)
    return layers


def manage(command: str) -> None:
    site.run("nova-manage", "nova-manage", f"--config-file={site.directory / 'nova.conf'}", *command.split())


def upload_image() -> None:
    raw, qcow2 = site.directory / "server.raw", site.directory / "server.qcow2"
    raw.write_bytes(Path(os.environ["SERVER_PROGRAM"]).read_bytes().ljust(IMAGE_OFFSET, b"\0") + IMAGE_EXTENT)
    subprocess.check_call(("qemu-img", "convert", "-f", "raw", "-O", "qcow2", raw, qcow2))
    # Unplugging a SCSI disk needs no help from the server.
    properties = {"hw_disk_bus": "scsi", "hw_scsi_model": "virtio-scsi", "hw_machine_type": "pc"}
    services.client(services.GLANCE).patch(
        f"/v2/images/{services.upload_image(qcow2.read_bytes(), 'qcow2')}",
        json=[{"op": "add", "path": f"/{key}", "value": value} for key, value in properties.items()],
        headers={"Content-Type": "application/openstack-images-v2.1-json-patch"},
    )


def register_hosts() -> None:
    site.wait("the compute hosts", lambda: all(map(compute.is_listening, hosts)))
    manage("cell_v2 discover_hosts")
    for name in hosts:
        zone = admin_nova.post("/os-aggregates", json={"aggregate": {"name": name, "availability_zone": name}}).json()
        admin_nova.post(f"/os-aggregates/{zone['aggregate']['id']}/action", json={"add_host": {"host": name}})


def start() -> None:
    create_network()
    hosts.update((host.name, host) for host in compute.boot(site))
    services.start_all(site)
    services.create_account("nova", "service", "admin")
    services.create_account("demo", "demo", "member")
    start_placement()
    shared = start_controller()
    for host in hosts.values():
        compute.start_nova(site, host, *shared)
    start_ashlar()
    upload_image()
    admin_nova.post("/flavors", json={"flavor": {"id": FLAVOR, "name": FLAVOR, "vcpus": 1, "ram": 32, "disk": 1}})
    register_hosts()


def forget_attachment(attachment: str) -> None:
    with pymysql.connect(host=HOST, user="root", database="nova", autocommit=True) as database:
        database.cursor().execute("DELETE FROM block_device_mapping WHERE attachment_id = %s", (attachment,))


def save_journals() -> None:
    for name, host in hosts.items():
        (site.logs / f"{name}.log").write_text(host.run("journalctl --lines=20000"))
