"""The metrics that the daemons serve, with their types and label names."""

import http.client
import json
import re
from contextlib import closing
from urllib.parse import urlsplit

from binaries import TIMEOUT_SECONDS
from checks import require
from host import Host


def collect(host: Host) -> set[str]:
    """Finds the daemons as Prometheus does."""
    discovery = re.search(r"http://[^\"]+/targets", json.dumps(host.json("metrics")))
    assert discovery, "`ashlar metrics` names no URL for service discovery"
    items = set()
    for group in json.loads(_get(discovery[0])):
        role, page = group["labels"]["role"], _get(f"http://{group['targets'][0]}/metrics")
        items |= {f"metric target label {label}" for label in group["labels"]}
        items |= {
            f"metric {role} {name} {kind}" for name, kind in re.findall(r"^# TYPE (\w+) (\w+)", page, re.MULTILINE)
        }
        for name, labels in re.findall(r"^(\w+)\{(.*)\} ", page, re.MULTILINE):
            items |= {f"metric {role} {name} label {label}" for label in re.findall(r'(\w+)="[^"]*"', labels)}
    return items


def _get(url: str) -> str:
    parts = urlsplit(url)
    with closing(http.client.HTTPConnection(parts.netloc, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", parts.path)
        response = connection.getresponse()
        require(response.status == 200, f"GET {url} returned {response.status}")
        return response.read().decode()
