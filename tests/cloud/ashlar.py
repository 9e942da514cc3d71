"""An Ashlar cluster as the block storage service of a test cloud."""

import json
import re
import subprocess
from typing import Any

from . import services
from .processes import HOST, Site

API = f"http://{HOST}:8776"
VOLUMES = f"{API}/v3"
VERSION = {"OpenStack-API-Version": "volume 3.71"}


def command(*arguments: str) -> Any:
    return json.loads(subprocess.check_output(("ashlar", "--json", *arguments)))


def start_cluster(site: Site, tables: str) -> None:
    """Starts a cluster with two gateways in ~/.ashlar. `tables` is appended to the API's configuration."""
    site.run("ashlar", "ashlar", "up", "--gateways=2")
    site.run("ashlar", "ashlar", "down")
    directory = site.directory / ".ashlar"
    inventory = directory / "cluster.toml"
    inventory.write_text(re.sub(r'"127\.0\.0\.1:(8776|3260|3261)"', rf'"{HOST}:\1"', inventory.read_text()))
    with (directory / "api/config.toml").open("a") as config:
        config.write(f"\n{tables}\n")
    site.keep_logs("ashlar", directory / "logs")
    site.run("ashlar", "ashlar", "up")


def start(site: Site, glance: str = "", tables: str = "") -> None:
    """Starts a cluster and registers it in Keystone. `glance` holds further lines for that table."""
    password = site.directory / "keystone-password"
    password.touch(0o600)
    password.write_text(services.ADMIN["password"])
    keystone = f'url = "{services.KEYSTONE}"\nusername = "admin"\nproject = "admin"\npassword_file = "{password}"'
    start_cluster(site, f'[keystone]\n{keystone}\n[glance]\nurl = "{services.GLANCE}"\n{glance}\n{tables}')
    services.register("volumev3", "cinderv3", f"{VOLUMES}/%(project_id)s")
    services.register("block-storage", "cinder", VOLUMES)
    services.register("key-manager", "ashlar-keys", f"{API}/key-manager")
