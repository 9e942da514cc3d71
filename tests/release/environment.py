"""The environment variables that the command line reads."""

import binaries
from api_client import openrc
from api_data import CREDENTIAL_NAME, PASSWORD, PROJECT, USER, ApiData
from backup_data import BACKUP_PASSPHRASE
from cluster import Cluster
from encryption_data import METADATA_PASSPHRASE
from released_cluster import ReleasedCluster

# A command works without these variables, and fails if one of them has a wrong value.
OPTIONAL = (
    "OS_AUTH_TYPE",
    "OS_BLOCK_STORAGE_ENDPOINT_OVERRIDE",
    "OS_INTERFACE",
    "OS_PROJECT_DOMAIN_ID",
    "OS_PROJECT_DOMAIN_NAME",
    "OS_REGION_NAME",
    "OS_USER_DOMAIN_ID",
    "OS_USER_DOMAIN_NAME",
)


def collect(cluster: Cluster, data: ApiData) -> set[str]:
    # `up` saves the path of its credentials in the cluster's home directory, so this uses another one.
    home = cluster.home / "other-home"
    # Without this directory, a binary that ignored the variables would fall back to /etc/ashlar.
    (home / ".ashlar").mkdir(parents=True)

    def works(variables: dict[str, str]) -> bool:
        return binaries.run(cluster.binary, ["volume", "list"], home, variables).returncode == 0

    api = {"ASHLAR_API": "1", "OS_AUTH_URL": openrc(cluster)["OS_AUTH_URL"]}
    by_name = {**api, "OS_USERNAME": USER, "OS_PASSWORD": PASSWORD, "OS_PROJECT_NAME": PROJECT}
    secret = {"OS_APPLICATION_CREDENTIAL_SECRET": data.credential_secret}
    credentials = str(cluster.directory / "credentials" / "admin.pem")
    # The command needs every variable of each set, so its success shows that all of them are read.
    minimal_sets = [
        {"ASHLAR_CLUSTER": ",".join(cluster.mds_addresses), "ASHLAR_CREDENTIALS": credentials},
        by_name,
        {**api, "OS_USER_ID": data.user, "OS_PASSWORD": PASSWORD, "OS_PROJECT_ID": data.project},
        {**api, **secret, "OS_APPLICATION_CREDENTIAL_ID": data.credential},
        {**api, **secret, "OS_APPLICATION_CREDENTIAL_NAME": CREDENTIAL_NAME, "OS_USER_ID": data.user},
    ]
    names = {name for variables in minimal_sets if works(variables) for name in variables}
    if names.issuperset(by_name):
        wrong = f"http://127.0.0.1:{cluster.api_port}/wrong"
        names |= {name for name in OPTIONAL if not works({**by_name, name: wrong})}
    return {f"variable {name}" for name in names}


def collect_passphrases(stored: ReleasedCluster) -> set[str]:
    """Each of these commands fails without its passphrase."""
    repository = str(stored.cluster.home / stored.encrypted_backups.repository)
    probes = (
        ("ASHLAR_BACKUP_PASSPHRASE", BACKUP_PASSPHRASE, ("backup", "passphrase", "check", "--repository", repository)),
        (
            "ASHLAR_METADATA_PASSPHRASE",
            METADATA_PASSPHRASE,
            ("mds", "verify-backup", stored.encryption.metadata_backup),
        ),
    )
    return {
        f"variable {name}"
        for name, passphrase, command in probes
        if stored.cluster.run(*command, **{name: passphrase}).returncode == 0
    }
