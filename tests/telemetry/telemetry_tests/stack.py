"""Ashlar with Keystone, Glance and RabbitMQ, configured from the manual's examples."""

import configparser
import json
import os
import re
import select
import signal
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from cloud import ashlar, services
from cloud.processes import HOST, TIMEOUT_SECONDS, Site, wait_until
from manual.pages import FENCE, ROOT

BROKER = f"{HOST}:5672"
TLS_BROKER = f"{HOST}:5671"
CLOSED_PORT = f"{HOST}:5670"
METRICS = f"{HOST}:9776"
GLANCE_USER = services.ADMIN | {"username": "glance", "project_name": "service"}

site = Site(Path.home(), Path(os.environ["CLOUD_LOGS"]))
api = services.client(ashlar.VOLUMES, additional_headers=ashlar.VERSION, connect_retries=1)
CONFIG = site.directory / ".ashlar/api/config.toml"
PASSWORD = site.directory / "rabbit-password"


def documented(page: str, table: str) -> dict[str, Any]:
    [text] = (body for _, body in FENCE.findall((ROOT / page).read_text()) if body.startswith(f"[{table}]\n"))
    return dict(tomllib.loads(text)[table])


def as_toml(table: dict[str, Any]) -> str:
    return "".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items())


def certificate(name: str) -> str:
    """Creates a self-signed certificate, with its key beside it."""
    path = str(site.directory / name)
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -addext basicConstraints=CA:FALSE"
    names = ("-subj", f"/CN={name}", "-addext", f"subjectAltName=IP:{HOST}")
    site.run("openssl", *request.split(), *names, "-out", path, "-keyout", f"{path}.key")
    return path


def start() -> None:
    PASSWORD.write_text("secret\n")
    own = certificate("broker")
    settings = {
        "default_user": "ashlar",
        "default_pass": "secret",
        "listeners.ssl.default": TLS_BROKER,
        "ssl_options.certfile": own,
        "ssl_options.keyfile": f"{own}.key",
    }
    services.start_broker(site, "".join(f"{key} = {value}\n" for key, value in settings.items()))
    services.start_database(site)
    services.start_keystone(site)
    limits = documented("docs/openstack/setup.md", "glance")
    del limits["url"]
    ashlar.start(site, glance=as_toml(limits))
    CONFIG.write_text(f'metrics_listen = "{METRICS}"\n{CONFIG.read_text()}')
    start_glance()


def follow(heading: str, **variables: str) -> None:
    command = (sys.executable, "-m", "manual.examples", "docs/openstack/setup.md", heading)
    site.run("manual", "bash", "-c", subprocess.check_output(command, text=True), **services.OPENRC, **variables)


def start_glance() -> None:
    """Glance has the manual's Cinder store beside its file store."""
    services.create_account("glance", "service", "member")
    keystone = services.client(services.KEYSTONE)
    [role] = keystone.get("/roles?name=service").json()["roles"]
    keystone.put(f"/projects/{keystone.get_project_id()}/users/{keystone.get_user_id()}/roles/{role['id']}")
    follow("Storing images in Ashlar")
    [text] = (body for _, body in FENCE.findall((ROOT / "docs/openstack/setup.md").read_text()) if "[ashlar]" in body)
    text = text.replace("https://keystone.example.org", f"http://{HOST}")
    store = configparser.ConfigParser(default_section="none")
    store.read_string(text.replace("PASSWORD", GLANCE_USER["password"]))
    store["DEFAULT"]["enabled_backends"] += ",files:file"
    services.start_glance(site, {name: store[name] for name in store.sections()}, module="telemetry_tests.glance_api")


def read(volume: str, length: int) -> bytes:
    path = site.directory / volume
    ashlar.command("volume", "export", f"volume-{volume}", str(path))
    with path.open("rb") as file:
        return file.read(length)


def restart_api(**changes: Any) -> None:
    """Kills the API, and starts it with the manual's [notifications] and these changes."""
    local = {"hosts": [CLOSED_PORT, BROKER], "password_file": str(PASSWORD)}
    table = documented("docs/openstack/telemetry.md", "notifications") | local | changes
    CONFIG.write_text(f"{CONFIG.read_text().partition('[notifications]')[0]}[notifications]\n{as_toml(table)}")
    process = os.pidfd_open(int((site.directory / ".ashlar/run/api.pid").read_text().split()[0]))
    signal.pidfd_send_signal(process, signal.SIGKILL)
    select.select([process], [], [], TIMEOUT_SECONDS)
    os.close(process)
    site.run("ashlar", "ashlar", "up")
    site.wait_for_port(int(METRICS.rpartition(":")[2]))


def metric(name: str) -> float:
    with urlopen(f"http://{METRICS}/metrics") as page:
        [line] = (line for line in page.read().decode().splitlines() if re.match(rf"ashlar_{name}\b", line))
    return float(line.split()[1])


def wait_for_log(text: str) -> None:
    site.wait(f"the API to log {text!r}", lambda: text in site.log("ashlar/api"))


def begin(kind: str, **fields: Any) -> str:
    return str(api.post(f"/{kind}s", json={kind: fields}).json()[kind]["id"])


def wait_until_available(kind: str, resource: str) -> None:
    """Polls at a fixed rate, because the measurement times it."""

    def is_available() -> bool:
        status: str = api.get(f"/{kind}s/{resource}").json()[kind]["status"]
        assert status != "error", f"{kind} {resource} has failed"
        return status == "available"

    wait_until(f"{kind} {resource}", is_available, pause_max=0.05)


def create(kind: str, **fields: Any) -> str:
    resource = begin(kind, **fields)
    wait_until_available(kind, resource)
    return resource
