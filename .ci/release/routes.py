"""The methods and paths that `ashlar api` serves."""

import re

from api_client import Api

METHODS = {"GET", "POST", "PUT", "PATCH", "DELETE", "HEAD"}

_RESOURCES = ("domains", "projects", "users", "roles", "services", "endpoints", "regions")
_SCOPES = ("projects/{}", "domains/{}", "system")
_IDENTITY = [
    *(f"auth/{name}" for name in ("tokens", "catalog", "projects", "domains", "system")),
    *(resource + suffix for resource in _RESOURCES for suffix in ("", "/{}")),
    *(f"users/{{}}/{name}" for name in ("password", "projects", "groups")),
    *(f"users/{{}}/application_credentials{suffix}" for suffix in ("", "/{}")),
    *(f"{scope}/users/{{}}/roles{suffix}" for scope in _SCOPES for suffix in ("", "/{}")),
    "role_assignments",
]
_KEY_MANAGER = [
    *(resource + suffix for resource in ("secrets", "orders") for suffix in ("", "/", "/{}")),
    "secrets/{}/payload",
]
_ROOTS = ("/v3", "/identity", "/identity/v3", "/key-manager", "/key-manager/v1")
# The OpenAPI document describes only the Block Storage resources.
UNDOCUMENTED_PATHS = [
    *("/", "/healthcheck", "/openapi.json"),
    *(root + suffix for root in _ROOTS for suffix in ("", "/")),
    *(f"/identity/v3/{path}" for path in _IDENTITY),
    *(f"/key-manager/v1/{path}" for path in _KEY_MANAGER),
]


def collect(api: Api) -> set[str]:
    """Path parameters are written as {}, because their names are invisible to clients."""
    document = api.call("GET", "/openapi.json")
    prefix = document["servers"][0]["url"]
    documented = {prefix + re.sub(r"\{[^}]*\}", "{}", path) for path in document["paths"]}
    return {f"route {path} {method}" for path in {*documented, *UNDOCUMENTED_PATHS} for method in _methods(api, path)}


def _methods(api: Api, path: str) -> set[str]:
    """Asks the router itself: it refuses TRACE and lists a path's methods in the Allow header, running no handler."""
    allowed = api.send("TRACE", path.replace("{}", "x")).headers.get("Allow", "")
    methods = set(re.findall(r"\w+", allowed)) & METHODS
    # HEAD comes with every GET, and would only lengthen the list.
    return methods - {"HEAD"} if "GET" in methods else methods
