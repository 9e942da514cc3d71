"""An Ashlar cluster and a Cinder with two backends on it, set up by following docs/openstack/cinder.md."""

import configparser
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from cloud import services
from cloud.processes import Sections, Site
from manual.pages import FENCE, ROOT

from .proxy import Proxy

PAGE = "docs/openstack/cinder.md"
ASHLAR = "127.0.0.1:8776"
CINDER = "http://127.0.0.1:18776/v3"
ACCOUNT = services.ADMIN | {
    "auth_url": f"http://{ASHLAR}/identity/v3",
    "username": "cinder-backend",
    "project_name": "cinder-backend",
}
VERSION = {"OpenStack-API-Version": "volume 3.71"}
KINDS = ("volumes", "snapshots", "groups", "group_snapshots", "attachments")

site = Site(Path.home(), Path(os.environ["CLOUD_LOGS"]))
proxy = Proxy(ASHLAR)
cinder = services.client(CINDER, additional_headers=VERSION)
backend = services.client(f"http://{ASHLAR}/v3", ACCOUNT, additional_headers=VERSION)
CONFIG = f"--config-file={site.directory / 'cinder.conf'}"
INSTALLED = site.directory / "driver"


def ashlar(*arguments: str) -> Any:
    return json.loads(subprocess.check_output(("ashlar", "--json", *arguments)))


def follow(heading: str, prelude: str = "", **environment: str) -> None:
    script = subprocess.check_output((sys.executable, "-m", "manual.examples", PAGE, heading), text=True)
    site.run("manual", "env", f"--chdir={ROOT}", "bash", "-c", f"{prelude}\n{script}", **environment)


def leftovers() -> list[str]:
    """Lists what the driver's project holds in Ashlar."""
    return [f"{kind}: {row}" for kind in KINDS for row in backend.get(f"/{kind}").json()[kind]]


def start_ashlar() -> None:
    site.run("ashlar", "ashlar", "up", "--gateways=2")
    for pool in ("second", "third"):
        ashlar("pool", "create", pool, "--replicas=3")
    proxy.start()
    follow("Creating an account", ". ~/.ashlar/openrc", PASSWORD=ACCOUNT["password"])


def install_driver() -> None:
    # pip reads the value of this variable as that of its option `build_isolation`.
    follow("Installing", PIP_NO_BUILD_ISOLATION="0", PIP_NO_INDEX="1", PIP_NO_DEPS="1", PIP_TARGET=str(INSTALLED))
    sys.path.append(str(INSTALLED))


def documented_backend() -> dict[str, str]:
    [text] = (body for language, body in FENCE.findall((ROOT / PAGE).read_text()) if language == "ini")
    config = configparser.ConfigParser(default_section="")
    config.read_string(text.replace("ashlar.example.org:8776", proxy.address).replace("PASSWORD", ACCOUNT["password"]))
    return dict(config[config["DEFAULT"]["enabled_backends"]])


def start_cinder() -> None:
    own: Sections = {
        "DEFAULT": {
            "host": "cinder",
            "my_ip": "127.0.0.1",
            "state_path": site.directory,
            "api_paste_config": services.ETC / "cinder/api-paste.ini",
            "resource_query_filters_file": services.ETC / "cinder/resource_filters.json",
            "enabled_backends": "ashlar,other",
            "enable_force_upload": True,
            "service_down_time": 3600,
            "scheduler_driver_init_wait_time": 1,
        },
        # The services run as root of their namespace, where sudo may be missing.
        "cinder_sys_admin": {"helper_command": f"privsep-helper {CONFIG}"},
        "ashlar": documented_backend() | {"ashlar_pools": "default,second"},
        "other": documented_backend() | {"ashlar_pools": "third", "volume_backend_name": "other"},
    }
    site.configure("cinder.conf", services.prepare_service(site, "cinder"), own)
    services.register("block-storage", "cinder", CINDER)
    site.run("cinder-schema", "cinder-manage", CONFIG, "db", "sync")
    site.serve("cinder-api", 18776, "cinder.wsgi.api", CONFIG)
    site.start("cinder-scheduler", "cinder-scheduler", CONFIG)
    start_volume_service()
    site.wait("three pools", lambda: len(cinder.get("/scheduler-stats/get_pools").json()["pools"]) == 3)


def start_volume_service() -> None:
    path = f"{os.environ['PYTHONPATH']}:{INSTALLED}"
    site.start("cinder-volume", sys.executable, "-m", "cinder_tests.volume_service", CONFIG, PYTHONPATH=path)
    ready = "Driver post RPC initialization completed successfully"
    before = site.log("cinder-volume").count(ready)
    site.wait("both backends", lambda: site.log("cinder-volume").count(ready) >= before + 2)


def start() -> None:
    services.start_all(site)
    install_driver()
    start_ashlar()
    start_cinder()


def upload_image(pattern: int) -> str:
    """Returns the id of an image whose first 64 KiB repeat one byte."""
    path = site.directory / "image.qcow2"
    subprocess.check_output(("qemu-img", "create", "-f", "qcow2", path, "4M"))
    subprocess.check_output(("qemu-io", "-c", f"write -P {pattern} 0 64k", path))
    return services.upload_image(path.read_bytes(), "qcow2")
