"""The methods and paths that `ashlar api` serves."""

import re
from collections.abc import Iterator
from typing import Any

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
    documented = _paths(api.call("GET", "/openapi.json"))
    return {f"route {path} {method}" for path in {*documented, *UNDOCUMENTED_PATHS} for method in _methods(api, path)}


def collect_administration(api: Api) -> set[str]:
    """Returns the routes of the administration API, and the parameters and fields in its OpenAPI document."""
    document = api.call("GET", "/admin/v1/openapi.json")
    items = set()
    for path, operations in _paths(document).items():
        items |= {f"route {path} {method}" for method in _methods(api, path)}
        for method, operation in operations.items():
            fields = [f"?{it['name']}" for it in operation.get("parameters", []) if it["in"] == "query"]
            bodies = {"request": operation.get("requestBody", {}), **operation["responses"]}
            for name, body in bodies.items():
                schema = body.get("content", {}).get("application/json", {}).get("schema", {})
                fields += (f"{name} {key}" for key in _keys(document["components"]["schemas"], schema, "", ()))
            items |= {f"field {path} {method.upper()} {field}" for field in fields}
    return items


def _paths(document: Any) -> dict[str, Any]:
    prefix = document["servers"][0]["url"]
    return {prefix + re.sub(r"\{[^}]*\}", "{}", path): item for path, item in document["paths"].items()}


def _keys(schemas: Any, schema: Any, path: str, enclosing: tuple[str, ...]) -> Iterator[str]:
    """Yields key paths in jq's notation. `enclosing` names the schemas around this one, which ends a recursion."""
    if "$ref" in schema and (name := schema["$ref"].rsplit("/", 1)[1]) not in enclosing:
        yield from _keys(schemas, schemas[name], path, (*enclosing, name))
    for variant in (*schema.get("allOf", ()), *schema.get("anyOf", ()), *schema.get("oneOf", ())):
        yield from _keys(schemas, variant, path, enclosing)
    if "items" in schema:
        yield from _keys(schemas, schema["items"], f"{path}[]", enclosing)
    for key, value in schema.get("properties", {}).items():
        yield f"{path}.{key}"
        yield from _keys(schemas, value, f"{path}.{key}", enclosing)


def _methods(api: Api, path: str) -> set[str]:
    """Asks the router itself: it refuses TRACE and lists a path's methods in the Allow header, running no handler."""
    allowed = api.send("TRACE", path.replace("{}", "x")).headers.get("Allow", "")
    methods = set(re.findall(r"\w+", allowed)) & METHODS
    # HEAD comes with every GET, and would only lengthen the list.
    return methods - {"HEAD"} if "GET" in methods else methods
