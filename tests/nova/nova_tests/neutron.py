"""A stand-in for Neutron. The servers have no network, so every collection that Nova lists is empty."""

import json
from wsgiref.types import StartResponse, WSGIEnvironment


def application(request: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    version, _, collection = request["PATH_INFO"].strip("/").partition("/")
    if request["REQUEST_METHOD"] != "GET" or version != "v2.0" or "/" in collection:
        start_response("404 Not Found", [])
        return []
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps({collection.replace("-", "_"): []}).encode()]
