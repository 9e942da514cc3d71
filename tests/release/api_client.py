"""A client of the volume API, its identity service and its key manager."""

import http.client
import json
import re
import ssl
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import clock
from binaries import TIMEOUT_SECONDS
from checks import eventually, require
from cluster import Cluster
from host import Host

# This is the release's highest microversion.
MICROVERSION = "volume 3.71"
# The ssl module has no name for this flag of OpenSSL.
X509_V_FLAG_NO_CHECK_TIME = 0x200000


@dataclass(frozen=True)
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes


@dataclass(frozen=True)
class Api:
    port: int
    token: str = ""
    # With a CA, the client uses HTTPS.
    ca_file: Path | None = None
    # The headers with which a browser continues its session.
    session: tuple[tuple[str, str], ...] = ()

    def _connect(self) -> http.client.HTTPConnection:
        if not self.ca_file:
            return http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)
        context = ssl.create_default_context(cafile=self.ca_file)
        if clock.variables():
            # This process keeps the machine's clock, by which the certificate has expired.
            context.verify_flags |= X509_V_FLAG_NO_CHECK_TIME
        return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS, context=context)

    def send(self, method: str, path: str, body: Any = None, accept: str = "application/json") -> Response:
        headers = {"Accept": accept, "Content-Type": "application/json", "OpenStack-API-Version": MICROVERSION}
        headers.update(self.session)
        if self.token:
            headers["X-Auth-Token"] = self.token
        with closing(self._connect()) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Sends a request that must succeed, and returns the JSON of the response."""
        response = self.send(method, path, body)
        require(200 <= response.status < 300, f"{method} {path} returned {response.status}: {response.body!r}")
        return json.loads(response.body) if response.body else None

    def create(self, path: str, kind: str, **fields: Any) -> str:
        """Creates a resource and returns its id."""
        return str(self.call("POST", path, {kind: fields})[kind]["id"])

    def create_available(self, kind: str, **fields: Any) -> str:
        """Creates a volume, snapshot or backup, and waits until it is available."""
        resource = self.create(f"/v3/{kind}s", kind, **fields)
        self.wait_available(kind, resource)
        return resource

    def wait_available(self, kind: str, resource: str) -> None:
        def final_status() -> str:
            status: str = self.call("GET", f"/v3/{kind}s/{resource}")[kind]["status"]
            require(status == "available" or status.startswith("error"), f"{kind} {resource} is still {status}")
            return status

        status = eventually(final_status)
        require(status == "available", f"{kind} {resource} has the status {status}")

    def request_token(self, auth: Any) -> Response:
        return self.send("POST", "/identity/v3/auth/tokens", {"auth": auth})

    def sign_in(self, auth: Any) -> "Api":
        response = self.request_token(auth)
        require(response.status == 201, f"sign-in returned {response.status}: {response.body!r}")
        return replace(self, token=response.headers["X-Subject-Token"])

    def open_session(self, user: str, password: str) -> "Api":
        """Signs in as the dashboard does. Unlike a token, a session can have cluster authority."""
        response = self.send("POST", "/admin/v1/session", {"user": user, "password": password})
        require(200 <= response.status < 300, f"sign-in returned {response.status}: {response.body!r}")
        cookie = "; ".join(value.partition(";")[0] for value in response.headers.get_all("Set-Cookie", ()))
        return replace(self, session=(("Cookie", cookie), ("X-CSRF-Token", json.loads(response.body)["csrf_token"])))


def password_auth(user: str, password: str, project: str) -> Any:
    domain = {"id": "default"}
    credentials = {"user": {"name": user, "domain": domain, "password": password}}
    return {
        "identity": {"methods": ["password"], "password": credentials},
        "scope": {"project": {"name": project, "domain": domain}},
    }


def credential_auth(credential: str, secret: str) -> Any:
    method = "application_credential"
    return {"identity": {"methods": [method], method: {"id": credential, "secret": secret}}}


def openrc(host: Host) -> dict[str, str]:
    return dict(re.findall(r"^export (\w+)=(.*)$", (host.directory / "openrc").read_text(), re.MULTILINE))


def administrator(cluster: Cluster) -> Api:
    return Api(cluster.api_port).sign_in(password_auth("admin", openrc(cluster)["OS_PASSWORD"], "admin"))
