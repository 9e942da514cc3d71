"""A temporary MinIO server on loopback, and a client that shares no code with Ashlar."""

import base64
import hashlib
import hmac
import http.client
import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from checks import eventually, require

REGION = "us-east-1"


@dataclass(frozen=True)
class Client:
    port: int
    key: str = "administrator"
    secret: str = "the administrator's secret"
    token: str = ""

    def variables(self) -> dict[str, str]:
        return {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.port}",
            "AWS_ACCESS_KEY_ID": self.key,
            "AWS_SECRET_ACCESS_KEY": self.secret,
            "AWS_SESSION_TOKEN": self.token,
        }

    def send(
        self, method: str, target: str, body: bytes = b"", extra: Mapping[str, str] | None = None, service: str = "s3"
    ) -> tuple[int, bytes]:
        """`target` is a path and a query, which must be encoded and sorted."""
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {
            "host": f"127.0.0.1:{self.port}",
            "content-md5": base64.b64encode(hashlib.md5(body).digest()).decode(),
            "x-amz-content-sha256": digest,
            "x-amz-date": now,
            **({"x-amz-security-token": self.token} if self.token else {}),
            **(extra or {}),
        }
        (path, _, query), names = target.partition("?"), sorted(headers)
        lines = [method, path, query, *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), digest]
        scope = f"{now[:8]}/{REGION}/{service}/aws4_request"
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256("\n".join(lines).encode()).hexdigest()])
        signature = f"AWS4{self.secret}".encode()
        for part in (*scope.split("/"), text):
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={self.key}/{scope}, SignedHeaders={';'.join(names)}, "
            f"Signature={signature.hex()}"
        )
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, target, body, headers)
            reply = connection.getresponse()
            return reply.status, reply.read()
        finally:
            connection.close()

    def create_bucket(self, name: str, has_object_lock: bool = True) -> None:
        reply = self.send("PUT", f"/{name}", extra={"x-amz-bucket-object-lock-enabled": str(has_object_lock).lower()})
        require(reply[0] == 200, f"cannot create the bucket {name}: {reply}")

    def restricted(self, permissions: list[str], denial: Mapping[str, list[str]] | None = None) -> "Client":
        """Returns temporary credentials that have only these permissions. `denial` has an Action and a Resource."""
        allowance = {"Effect": "Allow", "Action": permissions, "Resource": ["arn:aws:s3:::*"]}
        statements = [allowance, *([{"Effect": "Deny", **denial}] if denial else [])]
        policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
        form = urlencode({"Action": "AssumeRole", "Version": "2011-06-15", "Policy": policy}).encode()
        reply = self.send("POST", "/", form, {"content-type": "application/x-www-form-urlencoded"}, "sts")
        require(reply[0] == 200, f"cannot get temporary credentials: {reply}")
        fields = ElementTree.fromstring(reply[1])
        key, secret, token = (_text(fields, name) for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))
        return replace(self, key=key, secret=secret, token=token)

    def versions(self, bucket: str) -> list[tuple[str, str]]:
        """Returns the encoded path and the id of every version and delete marker."""
        found: list[tuple[str, str]] = []
        query = "versions="
        while True:
            page = ElementTree.fromstring(self.send("GET", f"/{bucket}?{query}")[1])
            for entry in page.findall("{*}Version") + page.findall("{*}DeleteMarker"):
                found.append((quote(f"/{bucket}/{_text(entry, 'Key')}"), _text(entry, "VersionId")))
            if _text(page, "IsTruncated") == "false":
                return found
            key, version = (quote(_text(page, f"Next{name}Marker"), safe="") for name in ("Key", "VersionId"))
            query = f"key-marker={key}&version-id-marker={version}&versions="

    def retained_until(self, path: str) -> str:
        return _text(ElementTree.fromstring(self.send("GET", f"{path}?retention=")[1]), "RetainUntilDate")


def _text(element: ElementTree.Element, name: str) -> str:
    return element.findtext(f".//{{*}}{name}", "")


@contextmanager
def minio() -> Iterator[Client]:
    """Yields the client of the server's administrator."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        client = Client(probe.getsockname()[1])
    with tempfile.TemporaryDirectory() as home:
        variables = {"HOME": home, "MINIO_ROOT_USER": client.key, "MINIO_ROOT_PASSWORD": client.secret}
        variables |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        command = [os.environ["ASHLAR_TEST_MINIO"], "server", "--quiet", f"--address=127.0.0.1:{client.port}", "data"]
        with subprocess.Popen(command, env=variables, cwd=home, stdout=subprocess.DEVNULL) as server:

            def answers() -> None:
                if server.poll() is not None:
                    raise RuntimeError(f"MinIO has exited with the status {server.returncode}")
                try:
                    # This is the last service that MinIO starts.
                    client.restricted(["s3:ListBucket"])
                except OSError as error:
                    raise AssertionError("MinIO does not listen") from error

            try:
                eventually(answers)
                yield client
            finally:
                server.kill()
