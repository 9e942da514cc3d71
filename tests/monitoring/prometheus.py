"""Starts and queries Prometheus and Alertmanager, on their usual ports in the test's network namespace."""

import json
import os
import shutil
import time
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

from .programs import TIMEOUT_SECONDS, Servers
from .shipped import CONFIGURATION, RULES

PROMETHEUS = "127.0.0.1:9090"
ALERTMANAGER = "127.0.0.1:9093"


def start(servers: Servers) -> None:
    """Uses the shipped rules as they are, and the shipped configuration with shorter intervals."""
    shutil.copy(RULES, servers.directory)
    (servers.directory / "prometheus.yml").write_text(CONFIGURATION.read_text().replace("15s", "3s"))
    (servers.directory / "alertmanager.yml").write_text("route: {receiver: none}\nreceivers: [name: none]\n")
    servers.start(
        "prometheus",
        "prometheus",
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=samples",
        f"--web.listen-address={PROMETHEUS}",
    )
    # Debian's Alertmanager reads its templates from /usr/share, so it gets the unpacked one in a mount namespace.
    share = f"{os.environ['PROMETHEUS_ROOT']}/usr/share"
    servers.start(
        "alertmanager",
        *("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /usr/share && exec "$@"', share),
        "prometheus-alertmanager",
        "--config.file=alertmanager.yml",
        "--storage.path=alerts",
        f"--web.listen-address={ALERTMANAGER}",
        "--cluster.listen-address=",
    )


def get(url: str) -> Any:
    with urlopen(url, timeout=TIMEOUT_SECONDS) as reply:
        return json.load(reply)


def api(path: str, **parameters: object) -> Any:
    return get(f"http://{PROMETHEUS}/api/v1/{path}?{urlencode(parameters)}")["data"]


def history(query: str) -> list[Any]:
    """Returns the series that had a number at some time in the last half hour."""
    now = time.time()
    found = api("query_range", query=query, start=now - 1800, end=now, step=3)["result"]
    return [series for series in found if any(value != "NaN" for _, value in series["values"])]


def delivered_alerts() -> list[dict[str, str]]:
    """Returns the labels of the alerts that are active in Alertmanager."""
    return [alert["labels"] for alert in get(f"http://{ALERTMANAGER}/api/v2/alerts")]
