"""A stand-in for Nova without servers or quotas. Horizon's volume and quota pages ask for both."""

import json
from wsgiref.types import StartResponse, WSGIEnvironment

REPLIES: dict[str, object] = {
    "": {"version": {"id": "v2.1", "status": "CURRENT", "min_version": "2.1", "version": "2.60", "links": []}},
    "servers": {"servers": []},
    "os-quota-sets": {"quota_set": {}},
    "os-quota-class-sets": {"quota_class_set": {}},
}


def application(request: WSGIEnvironment, respond: StartResponse) -> list[bytes]:
    resource = request["PATH_INFO"].removeprefix("/v2.1").strip("/").partition("/")[0]
    respond("200 OK" if resource in REPLIES else "404 Not Found", [("Content-Type", "application/json")])
    return [json.dumps(REPLIES.get(resource, {})).encode()]
