"""A user with a second factor and its recovery codes."""

import base64
import hmac
from subprocess import CompletedProcess

import clock
from api_client import Api
from api_data import ApiData
from checks import require
from cluster import Cluster

USER, PASSWORD = "bob", "bob-release-password"
STEP_SECONDS = 30


class TotpData:
    """The constructor turns two-factor authentication on, with the running API."""

    def __init__(self, cluster: Cluster, api: ApiData) -> None:
        self._cluster, self.url = cluster, f"http://127.0.0.1:{cluster.api_port}/dashboard/"
        api.create_member(USER, PASSWORD)
        session = Api(cluster.api_port).open_session(USER, PASSWORD)
        self._key, self._last_step = session.call("POST", "/admin/v1/session/totp/key")["key"], 0
        body = {"password": PASSWORD, "key": self._key, "code": self._next_code()}
        self.recovery_codes: list[str] = session.call("PUT", "/admin/v1/session/totp", body)["recovery_codes"]

    def _next_code(self) -> str:
        """Follows RFC 6238. Each code works once, and the API also accepts that of the next step."""
        self._last_step = max(self._last_step + 1, int(clock.now()) // STEP_SECONDS)
        digest = hmac.digest(base64.b32decode(self._key.replace(" ", "")), self._last_step.to_bytes(8), "sha1")
        start = digest[-1] & 0xF
        return f"{(int.from_bytes(digest[start : start + 4]) & 0x7FFFFFFF) % 10**6:06}"

    def login(self, code: str) -> CompletedProcess[str]:
        return self._cluster.run("login", self.url, "--user", USER, "--json", stdin=f"{PASSWORD}\n{code}\n")

    def _require_accepted(self, code: str) -> None:
        result = self.login(code)
        require(result.returncode == 0, f"the second factor is refused: {result.stderr}")

    def verify(self) -> None:
        code = self.recovery_codes.pop()
        self._require_accepted(code)
        require(self.login(code).returncode == 1, "a recovery code has worked twice")

    def continue_working(self) -> None:
        self._require_accepted(self._next_code())
