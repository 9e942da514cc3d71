"""What is stored through the volume API: users, volume types, quotas, secrets, volumes and backups."""

import base64
import random

from api_client import Api, administrator, credential_auth, password_auth
from checks import require, require_preserved, require_same_bytes
from cluster import Cluster
from disks import SIZE, require_exported, scribble_detached

USER, PASSWORD, PROJECT = "alice", "alice-release-password", "demo"
CREDENTIAL_NAME = "automation"
GIB = 1 << 30
BINARY = "application/octet-stream"


class ApiData:
    """The constructor stores the data with the running API; the other methods check it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.admin = administrator(cluster)
        self._paths: list[str] = []
        self._create_user()
        self._member = self.admin.sign_in(password_auth(USER, PASSWORD, PROJECT))
        self._create_application_credential()
        self._create_types()
        self._create_secrets()
        self._create_backups()
        self._documents = {path: self.admin.call("GET", path) for path in self._paths}

    def _create_user(self) -> None:
        admin = self.admin
        self.project = admin.create("/identity/v3/projects", "project", name=PROJECT, domain_id="default")
        self.user = self.create_member(USER, PASSWORD)
        roles = f"/identity/v3/projects/{self.project}/users/{self.user}/roles"
        quotas = f"/v3/os-quota-sets/{self.project}"
        admin.call("PUT", quotas, {"quota_set": {"volumes": 17}})
        self._paths += [f"/identity/v3/projects/{self.project}", f"/identity/v3/users/{self.user}", roles, quotas]

    def create_member(self, name: str, password: str) -> str:
        admin = self.admin
        user = admin.create("/identity/v3/users", "user", name=name, password=password, domain_id="default")
        (role,) = admin.call("GET", "/identity/v3/roles?name=member")["roles"]
        admin.call("PUT", f"/identity/v3/projects/{self.project}/users/{user}/roles/{role['id']}")
        return user

    def _create_application_credential(self) -> None:
        path, kind = f"/identity/v3/users/{self.user}/application_credentials", "application_credential"
        created = self._member.call("POST", path, {kind: {"name": CREDENTIAL_NAME}})[kind]
        self.credential: str = created["id"]
        self.credential_secret: str = created["secret"]

    def _create_types(self) -> None:
        admin = self.admin
        gold = admin.create("/v3/types", "volume_type", name="gold", extra_specs={"multiattach": "<is> True"})
        qos = admin.create("/v3/qos-specs", "qos_specs", name="limited", consumer="back-end", total_iops_sec="9000")
        admin.call("GET", f"/v3/qos-specs/{qos}/associate?vol_type_id={gold}")
        luks = admin.create("/v3/types", "volume_type", name="luks")
        encryption = {"provider": "luks", "cipher": "aes-xts-plain64", "key_size": 256, "control_location": "front-end"}
        admin.call("POST", f"/v3/types/{luks}/encryption", {"encryption": encryption})
        self._paths += [f"/v3/types/{gold}", f"/v3/types/{luks}/encryption", f"/v3/qos-specs/{qos}"]

    def _create_secrets(self) -> None:
        """Stores one secret directly, and has the API generate another as the key of an encrypted volume."""
        payload = random.Random("secret").randbytes(48)
        body = {
            "name": "stored",
            "payload": base64.b64encode(payload).decode(),
            "payload_content_type": BINARY,
            "payload_content_encoding": "base64",
        }
        stored = self._member.call("POST", "/key-manager/v1/secrets", body)["secret_ref"].rsplit("/", 1)[1]
        volume = self._member.create_available("volume", name="encrypted", size=1, volume_type="luks")
        key = self._member.call("GET", f"/v3/volumes/{volume}")["volume"]["encryption_key_id"]
        self._secrets = {stored: payload, key: self._payload(self._member, key)}
        self._paths.append(f"/v3/volumes/{volume}")

    def _create_backups(self) -> None:
        """The first incremental backup reads the whole volume; only the second reads just the changes."""
        self._volume = self._member.create_available("volume", name="source", size=1, volume_type="gold")
        self._contents = bytes(SIZE)
        self._backups: dict[str, bytes] = {}
        for incremental in (False, True, True):
            self._paths.append(f"/v3/backups/{self._change_and_back_up(incremental)}")
        self._paths.append(f"/v3/volumes/{self._volume}")

    def _change_and_back_up(self, incremental: bool) -> str:
        seed = f"backup {len(self._backups)}"
        self._contents = scribble_detached(self._cluster, f"volume-{self._volume}", self._contents, seed)
        backup = self._member.create_available("backup", volume_id=self._volume, incremental=incremental)
        shown = self._member.call("GET", f"/v3/backups/{backup}")["backup"]
        require(shown["is_incremental"] == incremental, f"the backup is of the wrong kind: {shown}")
        self._backups[backup] = self._contents
        return backup

    @staticmethod
    def _payload(api: Api, secret: str) -> bytes:
        response = api.send("GET", f"/key-manager/v1/secrets/{secret}/payload", accept=BINARY)
        require(response.status == 200 and response.body, f"secret {secret} is unreadable: {response}")
        return response.body

    def verify(self) -> None:
        """Checks sign-in, all resources, the secrets and the volume's contents, and changes none."""
        admin = administrator(self._cluster)
        for path, document in self._documents.items():
            require_preserved(f"GET {path}", admin.call("GET", path), document)
        refused = admin.request_token(password_auth(USER, "a-wrong-password", PROJECT))
        require(refused.status == 401, f"sign-in with a wrong password returned {refused.status}")
        by_password = admin.sign_in(password_auth(USER, PASSWORD, PROJECT))
        by_credential = admin.sign_in(credential_auth(self.credential, self.credential_secret))
        # The token in self._member was issued before the upgrade, and must stay valid.
        for api in (self._member, by_password, by_credential):
            for secret, payload in self._secrets.items():
                require_same_bytes(f"secret {secret}", self._payload(api, secret), payload)
        require_exported(self._cluster, f"volume-{self._volume}", self._contents, GIB)

    def verify_repository(self) -> None:
        report = self._cluster.json("backup", "verify")
        scheduled = sum(backup["schedule"] is not None for backup in self._cluster.json("backup", "list")["backups"])
        require_preserved("`backup verify`", report, {"backups": len(self._backups) + scheduled, "fault_count": 0})

    def extend_and_restore_backups(self) -> None:
        """Adds an incremental backup to the existing chain, then restores each backup to a new volume."""
        self._change_and_back_up(incremental=True)
        for backup, contents in self._backups.items():
            volume = self._member.call("POST", f"/v3/backups/{backup}/restore", {"restore": {}})["restore"]["volume_id"]
            self._member.wait_available("volume", volume)
            self._member.wait_available("backup", backup)
            require_exported(self._cluster, f"volume-{volume}", contents, GIB)
        self.verify_repository()
