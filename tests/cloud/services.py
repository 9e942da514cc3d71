"""The services that every test cloud needs: MariaDB, RabbitMQ, Keystone and Glance."""

import shutil
import sys
from pathlib import Path
from typing import Any

import pymysql
from keystoneauth1.adapter import Adapter
from keystoneauth1.identity.v3 import Password
from keystoneauth1.session import Session

from .processes import HOST, TIMEOUT_SECONDS, Sections, Site

ETC = Path(sys.prefix, "etc")
KEYSTONE = f"http://{HOST}:5000/v3"
GLANCE = f"http://{HOST}:9292"
REGION = "RegionOne"
ADMIN = {
    "auth_url": KEYSTONE,
    "username": "admin",
    "password": "secret",
    "project_name": "admin",
    "user_domain_name": "Default",
    "project_domain_name": "Default",
}
OPENRC = {f"OS_{key.upper()}": value for key, value in ADMIN.items()}


def client(url: str, account: dict[str, str] = ADMIN, **options: Any) -> Adapter:
    return Adapter(Session(Password(**account), timeout=TIMEOUT_SECONDS), endpoint_override=url, **options)


def start_database(site: Site) -> None:
    data = site.directory / "mariadb"
    data.mkdir()
    site.start(
        "mariadb",
        *("mariadbd", "--no-defaults", "--user=root", f"--datadir={data}", f"--socket={data}/socket"),
        *(f"--bind-address={HOST}", "--skip-grant-tables", "--skip-name-resolve"),
        # The data is thrown away, and schema migrations would spend most of their time in fsync.
        *("--innodb-flush-log-at-trx-commit=0", "--innodb-file-per-table=0", "--debug-no-sync"),
    )
    site.wait_for_port(3306)


def create_database(name: str) -> str:
    """Returns its URL."""
    with pymysql.connect(host=HOST, user="root") as connection:
        connection.query(f"CREATE DATABASE {name} CHARACTER SET utf8")
    return f"mysql+pymysql://root@{HOST}/{name}?charset=utf8"


def start_broker(site: Site, settings: str = "") -> None:
    """`settings` holds further lines for rabbitmq.conf."""
    base = site.directory / "rabbitmq"
    base.mkdir()
    (base / "rabbitmq.conf").write_text(f"loopback_users = none\n{settings}")
    # RabbitMQ cannot start Erlang's port mapper from an unpacked package.
    site.start("epmd", "epmd", "-address", HOST)
    site.wait_for_port(4369)
    site.start(
        "rabbitmq",
        "rabbitmq-server",
        RABBITMQ_NODENAME="rabbit@localhost",
        RABBITMQ_NODE_IP_ADDRESS=HOST,
        RABBITMQ_MNESIA_BASE=str(base),
        RABBITMQ_LOG_BASE=str(base),
        RABBITMQ_LOGS="-",
        RABBITMQ_CONFIG_FILE=str(base / "rabbitmq.conf"),
        RABBITMQ_ENABLED_PLUGINS_FILE=str(base / "plugins"),
        # One scheduler, and no busy waiting.
        RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+S 1 +sbwt none +sbwtdcpu none +sbwtdio none",
    )
    site.wait_for_port(5672)


def start_keystone(site: Site) -> None:
    keys = {"key_repository": site.directory / "keys"}
    config = site.configure(
        "keystone.conf",
        {
            "database": {"connection": create_database("keystone")},
            "fernet_tokens": keys,
            "fernet_receipts": keys,
            "credential": keys,
            "token": {"expiration": 24 * 3600},
            # Tempest creates hundreds of users.
            "identity": {"password_hash_rounds": 4},
            "cache": {"backend": "dogpile.cache.memory_pickle"},
        },
    )
    manage = ("keystone-manage", f"--config-file={config}")
    site.run("keystone-schema", *manage, "db_sync")
    site.run("keystone-keys", *manage, "fernet_setup", "--keystone-user=root", "--keystone-group=root")
    bootstrap = {"password": ADMIN["password"], "region-id": REGION, "public-url": KEYSTONE}
    site.run(
        "keystone-admin", *manage, "bootstrap", *(f"--bootstrap-{key}={value}" for key, value in bootstrap.items())
    )
    site.serve("keystone", 5000, "keystone.wsgi.api", OS_KEYSTONE_CONFIG_FILES=str(config))


def register(kind: str, name: str, url: str) -> None:
    keystone = client(KEYSTONE)
    service = keystone.post("/services", json={"service": {"type": kind, "name": name}}).json()["service"]
    endpoint = {"service_id": service["id"], "interface": "public", "region_id": REGION, "url": url}
    keystone.post("/endpoints", json={"endpoint": endpoint})


def create_account(user: str, project: str, role: str) -> None:
    keystone = client(KEYSTONE)
    project_id = keystone.post("/projects", json={"project": {"name": project}}).json()["project"]["id"]
    account = {"name": user, "password": ADMIN["password"]}
    user_id = keystone.post("/users", json={"user": account}).json()["user"]["id"]
    role_id = keystone.get(f"/roles?name={role}").json()["roles"][0]["id"]
    keystone.put(f"/projects/{project_id}/users/{user_id}/roles/{role_id}")


def prepare_service(site: Site, name: str) -> Sections:
    """Creates a service's database, and returns the options that connect it to the shared services."""
    return {
        "DEFAULT": {"transport_url": f"rabbit://guest:guest@{HOST}/", "rpc_response_timeout": TIMEOUT_SECONDS},
        "database": {"connection": create_database(name)},
        "keystone_authtoken": {
            **ADMIN,
            "auth_type": "v3password",
            "interface": "public",
            "www_authenticate_uri": KEYSTONE,
            "service_token_roles": "admin",
            "service_token_roles_required": True,
        },
        "oslo_concurrency": {"lock_path": site.directory / f"{name}-locks"},
        "oslo_messaging_rabbit": {"heartbeat_timeout_threshold": 0},
    }


def start_glance(site: Site, *settings: Sections, module: str = "glance.wsgi.api") -> None:
    own: Sections = {
        "DEFAULT": {"enabled_backends": "files:file", "enabled_import_methods": "[]"},
        "glance_store": {"default_backend": "files"},
        "paste_deploy": {"flavor": "keystone"},
    }
    stores = ("files", "os_glance_staging_store", "os_glance_tasks_store")
    directories = {store: {"filesystem_store_datadir": site.directory / store} for store in stores}
    config = site.configure("glance-api.conf", prepare_service(site, "glance"), own, directories, *settings)
    shutil.copy(ETC / "glance/glance-api-paste.ini", site.directory)
    site.run("glance-schema", "glance-manage", f"--config-file={config}", "db", "sync")
    site.serve("glance", 9292, module, OS_GLANCE_CONFIG_DIR=str(site.directory))
    register("image", "glance", GLANCE)


def upload_image(data: bytes, disk_format: str, store: str = "files") -> str:
    """Returns the id of a new public image."""
    glance = client(GLANCE)
    request = {"name": "test", "disk_format": disk_format, "container_format": "bare", "visibility": "public"}
    image: str = glance.post("/v2/images", json=request).json()["id"]
    headers = {"Content-Type": "application/octet-stream", "X-Image-Meta-Store": store}
    glance.put(f"/v2/images/{image}/file", data=data, headers=headers)
    return image


def start_all(site: Site) -> None:
    start_database(site)
    start_broker(site)
    start_keystone(site)
    start_glance(site)
