"""A client of Ashlar's volume API.

Resources have the names that Cinder gives them and are found by those names. The driver can therefore find a
resource even if it was killed before the API replied.
"""

import functools
import logging
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, ParamSpec, TypeVar

from cinder import exception
from keystoneauth1 import exceptions as http_errors
from keystoneauth1.session import Session

LOG = logging.getLogger(__name__)

Json = dict[str, Any]
P = ParamSpec("P")
T = TypeVar("T")

# The metadata key that lets Ashlar's operators see the user's name in place of Cinder's UUID.
GIVEN_NAME = "ashlar.given_name"
# The sum outlasts an election in the metadata service, and is well below Cinder's RPC timeout of 60 seconds.
RETRY_PAUSES = (1, 2, 4, 8)
PAGE_SIZE = 1000
BUSY = frozenset(("creating", "deleting", "extending", "retyping"))


class AshlarError(exception.VolumeBackendAPIException):  # type: ignore[misc]
    message = "Ashlar: %(reason)s"


class Unavailable(AshlarError):
    """A transient failure. The request may have taken effect."""


class NotFound(AshlarError):
    pass


class Conflict(AshlarError):
    pass


ERRORS: dict[int, type[AshlarError]] = {
    HTTPStatus.NOT_FOUND: NotFound,
    HTTPStatus.CONFLICT: Conflict,
    HTTPStatus.BAD_GATEWAY: Unavailable,
    HTTPStatus.SERVICE_UNAVAILABLE: Unavailable,
}


def retried(operation: Callable[P, T]) -> Callable[P, T]:
    """Repeats a whole idempotent operation, because repeating a single request could create a resource twice."""

    @functools.wraps(operation)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        for pause in RETRY_PAUSES:
            try:
                return operation(*args, **kwargs)
            except Unavailable as error:
                LOG.warning("Retrying %s in %d s: %s", operation.__name__, pause, error)
                time.sleep(pause)
        return operation(*args, **kwargs)

    return run


class Api:
    def __init__(self, session: Session, url: str, operation_timeout: float) -> None:
        self.url = url.rstrip("/")
        self._session = session
        self._operation_timeout = operation_timeout
        self.volumes = Collection(self, "volume")
        self.snapshots = Collection(self, "snapshot")
        self.groups = Collection(self, "group")
        self.group_snapshots = Collection(self, "group_snapshot")

    @property
    def project_id(self) -> str:
        return str(self._session.get_project_id())

    def call(self, method: str, path: str, body: Json | None = None, **query: str) -> Json:
        url = f"{self.url}/{path}"
        headers = {"OpenStack-API-Version": "volume 3.71"}
        try:
            # Replies can hold CHAP secrets, so they stay out of the debug log.
            reply = self._session.request(
                url, method, json=body, params=query, headers=headers, raise_exc=False, log=False
            )
        except (http_errors.ConnectFailure, http_errors.ServiceUnavailable) as error:
            raise Unavailable(reason=f"{method} {url} failed: {error}") from error
        except http_errors.ClientException as error:
            # This includes timeouts. They are not retried, because the request may still be running.
            raise AshlarError(reason=f"{method} {url} failed: {error}") from error
        if reply.status_code >= HTTPStatus.MULTIPLE_CHOICES:
            kind = ERRORS.get(reply.status_code, AshlarError)
            raise kind(reason=f"{method} {url} returned {reply.status_code}: {reply.text[:500]}")
        try:
            return dict(reply.json()) if reply.content else {}
        except ValueError as error:
            raise AshlarError(reason=f"{method} {url} did not return JSON; check ashlar_api_url") from error

    def rows(self, path: str, key: str, **query: str) -> list[Json]:
        rows: list[Json] = []
        while True:
            page = self.call("GET", path, None, limit=str(PAGE_SIZE), offset=str(len(rows)), **query)[key]
            rows += page
            if len(page) < PAGE_SIZE:
                return rows

    def polls(self, goal: str) -> Iterator[None]:
        """Yields at growing intervals, and raises when the operation has timed out."""
        deadline = time.monotonic() + self._operation_timeout
        pause = 0.05
        while time.monotonic() < deadline:
            yield
            time.sleep(pause)
            pause = min(2 * pause, 2)
        raise AshlarError(reason=f"waited {self._operation_timeout} s for {goal}; check `ashlar health`")


@dataclass(frozen=True)
class Collection:
    """The resources of one kind in the driver's project."""

    api: Api
    kind: str

    def search(self, **filters: str) -> list[Json]:
        return self.api.rows(f"{self.kind}s/detail", f"{self.kind}s", **filters)

    def find(self, name: str, **filters: str) -> Json | None:
        # The API reads some values of a filter as lists.
        found = [row for row in self.search(name=name, **filters) if row["name"] == name]
        if len(found) > 1:
            raise AshlarError(reason=f"{len(found)} {self.kind}s are named {name}; rename or delete all but one")
        return found[0] if found else None

    def get(self, name: str) -> Json:
        """Returns the resource once no task is changing it."""
        found = self.find(name)
        if not found:
            raise NotFound(reason=f"{self.kind} {name} does not exist in project {self.api.project_id}")
        return self.settled(found) if found["status"] in BUSY else found

    def settled(self, resource: Json) -> Json:
        for _ in self.api.polls(f"{self.kind} {resource['name']}"):
            resource = self.api.call("GET", self._path(resource))[self.kind]
            if resource["status"] not in BUSY:
                break
        return resource

    def ensure(self, name: str, **properties: object) -> Json:
        """Creates the resource unless it exists, and waits until it is available. Removes one that has failed."""
        resource = self.find(name)
        if not resource:
            resource = self.api.call("POST", f"{self.kind}s", {self.kind: {"name": name, **properties}})[self.kind]
        elif different := [key for key, value in properties.items() if _fixed(resource[key]) != _fixed(value)]:
            raise Conflict(reason=f"{self.kind} {name} already exists with another {' and '.join(different)}")
        resource = self.settled(resource)
        if resource["status"] == "error":
            error = self.failure("create", resource)
            self.delete(resource)
            raise error
        return resource

    def update(self, resource: Json, **properties: str) -> None:
        self.api.call("PUT", self._path(resource), {self.kind: properties})

    def act(self, resource: Json, action: str, **arguments: object) -> Json:
        return self.api.call("POST", f"{self._path(resource)}/action", {action: arguments})

    def delete(self, resource: Json) -> None:
        try:
            self.api.call("DELETE", self._path(self.settled(resource)))
            remaining = self.settled(resource)
        except NotFound:
            return
        raise self.failure("delete", remaining)

    def failure(self, verb: str, resource: Json) -> AshlarError:
        """Describes a failed task. The API gives the reason in a user message."""
        messages = self.api.rows("messages", "messages", resource_uuid=resource["id"])
        why = messages[0]["user_message"] if messages else "see the log of Ashlar's volume API"
        return AshlarError(reason=f"cannot {verb} {self.kind} {resource['name']}: {why}")

    def _path(self, resource: Json) -> str:
        return f"{self.kind}s/{resource['id']}"


def _fixed(value: object) -> object:
    """Leaves out the user's name, which may change between two attempts to create a resource."""
    return {key: item for key, item in value.items() if key != GIVEN_NAME} if isinstance(value, dict) else value
