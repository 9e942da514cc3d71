"""Keystone, Glance and Horizon in front of an Ashlar cluster with two pools."""

import os
from pathlib import Path

from cloud import ashlar, services
from cloud.processes import HOST, Site
from manual.pages import FENCE, ROOT

PAGE = "docs/openstack/setup.md"
HORIZON = f"http://{HOST}:8080"
MEMBER = services.ADMIN | {"username": "demo", "project_name": "demo"}

site = Site(Path.home(), Path(os.environ["CLOUD_LOGS"]))


def documented(language: str) -> str:
    [text] = (body for found, body in FENCE.findall((ROOT / PAGE).read_text()) if found == language)
    return str(text)


def create_member() -> None:
    keystone = services.client(services.KEYSTONE)
    project = keystone.post("/projects", json={"project": {"name": MEMBER["project_name"]}}).json()["project"]
    account = {"name": MEMBER["username"], "password": MEMBER["password"]}
    user = keystone.post("/users", json={"user": account}).json()["user"]
    [role] = keystone.get("/roles?name=member").json()["roles"]
    keystone.put(f"/projects/{project['id']}/users/{user['id']}/roles/{role['id']}")


def start_horizon() -> None:
    directory = site.directory / "horizon"
    settings = {
        "ALLOWED_HOSTS": [HOST],
        "AVAILABLE_THEMES": [("default", "Default", "themes/default")],
        "CACHES": {"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}},
        "COMPRESS_OFFLINE": True,
        "LOGGING_CONFIG": None,
        "OPENSTACK_HYPERVISOR_FEATURES": {"enable_quotas": False},
        "OPENSTACK_KEYSTONE_URL": services.KEYSTONE,
        "SECRET_KEY": os.urandom(32).hex(),
        "STATIC_ROOT": str(directory / "static"),
    }
    (directory / "local").mkdir(parents=True)
    (directory / "local/__init__.py").touch()
    lines = "".join(f"{name} = {value!r}\n" for name, value in settings.items())
    (directory / "local/local_settings.py").write_text(lines + documented("python"))
    environment = {
        "PYTHONPATH": f"{os.environ['PYTHONPATH']}:{directory}",
        "DJANGO_SETTINGS_MODULE": "openstack_dashboard.settings",
    }
    site.run("horizon-files", "django-admin", "collectstatic", "--no-input", **environment)
    site.run("horizon-bundles", "django-admin", "compress", **environment)
    site.serve("horizon", 8080, "client_tests.dashboard", **environment)


def start() -> None:
    services.start_database(site)
    services.start_keystone(site)
    services.start_glance(site)
    create_member()
    site.serve("compute", 8774, "client_tests.compute")
    services.register("compute", "stand-in", f"http://{HOST}:8774/v2.1")
    start_horizon()
    ashlar.start(site)
    ashlar.command("pool", "create", "second", "--replicas=3")
