//! Words the changes of records. The trail has only their keys, so "save" stands for both creating and changing.

use super::template::words;
use crate::names::{is_id, short};
use percent_encoding::percent_decode_str;
use serde_json::Value;

/// A key prefix, and what such a record is. `{}` is the rest of the key, and `-{}` completes a generated name.
const NOUNS: &[(&str, &str)] = &[
    ("attachment/", "attachment {}"),
    ("backup-repository/", "the identity of a backup repository"),
    ("backup/", "backup backup-{}"),
    ("binned-snapshot/", "the bin entry of snapshot snapshot-{}"),
    ("binned-volume/", "the bin entry of volume volume-{}"),
    ("cached-image/", "an entry of the image cache"),
    ("default-type/", "the default volume type of project project-{}"),
    ("group-snapshot/", "group snapshot group-snapshot-{}"),
    ("group-type/", "group type {}"),
    ("group/", "group group-{}"),
    ("identity-app-credential/", "application credential {}"),
    ("identity-domain/", "domain {}"),
    ("identity-endpoint/", "an endpoint of the service catalog"),
    ("identity-issuer/", "an issuer of the OpenID Connect provider"),
    ("identity-key/", "the key that signs tokens"),
    ("identity-project/", "project project-{}"),
    ("identity-region/", "region {}"),
    ("identity-revoked/", "the revocation of a token"),
    ("identity-role/", "role role-{}"),
    ("identity-rule/", "the rule that `admin` in a project gives no power over the cluster"),
    ("identity-secret-provider/", "the OpenID Connect provider and the roles of its groups"),
    ("identity-secret-totp/", "the second factor of user user-{}"),
    ("identity-service/", "a service of the catalog"),
    ("identity-terminal/", "the approval of a terminal's sign-in"),
    ("identity-user/", "user user-{}"),
    ("identity-widened-admin/", "the warning about administrator user-{}"),
    ("iscsi-gateway/", "the iSCSI portal of gateway {}"),
    ("iscsi-reservations/", "the persistent reservations of target {}"),
    ("iscsi-sessions/", "the list of iSCSI sessions at gateway {}"),
    ("iscsi-target/", "target {}"),
    ("metadata-restore/", "the limit for incremental backups after a metadata restore"),
    ("mirror-peer/", "mirror peer {}"),
    ("mirror-peering/endpoint", "this cluster's address for mirroring"),
    ("mirror-peering/key", "this cluster's key for mirroring"),
    ("mirror-peering/token/", "a peering token"),
    ("nvme-gateway/", "the NVMe portal of gateway {}"),
    ("protection/", "the protection state of a volume"),
    ("qos/", "QoS specs {}"),
    ("quota-class/", "quota class {}"),
    ("quota-set/", "the quotas of project project-{}"),
    ("replication/", "the replication state of a volume or group"),
    ("schedule/metadata/", "metadata backup schedule {}"),
    ("schedule/protection", "the protection summary"),
    ("schedule/volumes/", "schedule {}"),
    ("secret/", "secret {}"),
    ("service-setting/", "the settings of service {}"),
    ("snapshot/", "the record of snapshot snapshot-{}"),
    ("transfer/", "volume transfer {}"),
    ("trust-ca", "the state of the CA replacement"),
    ("trust-health/agent/", "the state of the disk agent on {}"),
    ("trust-health/api/", "the list of resources that API instance {} lacks"),
    ("trust-health/key-credentials/", "the expiry of a key server's credential on {}"),
    ("trust-health/paths/", "the state of the witness's paths, as seen from {}"),
    ("trust-health/sealing/", "the failure of the sealing key on {}"),
    ("trust-health/upgrade", "the state of the rolling upgrade"),
    ("trust-host/", "the membership of host {}"),
    ("trust-notify/target/", "notification target {}"),
    ("trust-notify/trial/", "a test of a notification target"),
    ("trust-osd/", "the new host of OSD {}"),
    ("trust-plan", "the cluster's setup plan"),
    ("trust-pools/", "the pools of hypervisor {}"),
    ("trust-renamed/", "the renaming of host {}"),
    ("trust-revoked/", "the certificate revocation of host {}"),
    ("trust-sealing", "the name of the sealing key"),
    ("trust-surplus-nodes", "the list of metadata nodes that the witness replaces"),
    ("trust-task/", "agent task {}"),
    ("volume-type/", "volume type type-{}"),
    ("volume/", "the record of volume volume-{}"),
];

/// These accompany other changes, and are mentioned only if there is nothing else. The first match counts.
const BOOKKEEPING: &[(&str, &str)] = &[
    ("message/", "update the messages for a project"),
    ("task/", "update a background task of the volume API"),
    ("report/", "acknowledge an operator's change to a project's volume"),
    ("notification/", "update the queue of notifications"),
    ("notify/ledger/", "record the state of a notification"),
    ("notify/verdict/", "record the result of a notification test"),
    ("trust-health/notify/", "record that a notification target fails"),
    ("outbox/", "update the queue of notifications"),
    ("former-name/", "update the names of deleted objects"),
    ("project-name/", "record the name of a project"),
    ("trust-join/", "record who presents a join token"),
    ("mirror-claim/", "record who presents a peering token"),
    ("trust-first-admin", "record that the first administrator is set up"),
    ("trust-health/machine/", "record where a daemon runs"),
    ("default-mirror-endpoint", "choose the API instance for new mirror peers"),
    ("instance/", "record that an API instance is active"),
];

/// The sentence of a command already covers these.
const IMPLIED: &[&str] =
    &["volume/", "snapshot/", "attachment/", "binned-", "iscsi-", "group-snapshot/", "replication/"];
const CLEANED: &[&str] = &["admin-task/", "trust-task/", "trust-ticket/"];

pub(super) fn clauses(args: &Value, has_command: bool) -> Vec<String> {
    let keys = |field: &'static str| args[field].as_array().into_iter().flatten().filter_map(Value::as_str);
    let changes: Vec<_> =
        keys("records_put").map(|key| (key, true)).chain(keys("records_deleted").map(|key| (key, false))).collect();
    let is_minor = |key: &str| {
        BOOKKEEPING.iter().any(|(prefix, _)| key.starts_with(prefix))
            || (has_command && IMPLIED.iter().any(|prefix| key.starts_with(prefix)))
    };
    // Old tickets and finished tasks are removed along with other changes.
    let is_cleanup = |key: &str| CLEANED.iter().any(|prefix| key.starts_with(prefix));
    let has_more = changes.iter().any(|(key, is_put)| *is_put || !is_cleanup(key));
    let major = changes.iter().filter(|(key, is_put)| !is_minor(key) && (*is_put || !has_more || !is_cleanup(key)));
    let mut clauses: Vec<String> = major.map(|(key, is_put)| clause(key, *is_put)).collect();
    clauses.dedup();
    if clauses.is_empty() && !has_command {
        let found = BOOKKEEPING.iter().find(|(prefix, _)| changes.iter().any(|(key, _)| key.starts_with(prefix)));
        clauses.push(found.map_or("check records without changing them", |(_, clause)| *clause).to_owned());
    }
    clauses
}

fn clause(key: &str, is_put: bool) -> String {
    if let Some(clause) = special(key, is_put) {
        return clause;
    }
    let noun = match NOUNS.iter().find_map(|(prefix, noun)| Some((*noun, key.strip_prefix(prefix)?))) {
        Some((noun, rest)) => insert(noun, rest),
        None => match key.split_once('/') {
            Some((kind, rest)) => format!("the {} record {}", words(kind), insert("{}", rest)),
            None => format!("the {} record", words(key)),
        },
    };
    format!("{} {noun}", if is_put { "save" } else { "delete" })
}

/// Words the records whose keys say more than what they are.
fn special(key: &str, is_put: bool) -> Option<String> {
    let decode = |name: &str| percent_decode_str(name).decode_utf8_lossy().into_owned();
    Some(match (&key.splitn(4, '/').collect::<Vec<_>>()[..], is_put) {
        (["identity-assignment", id], _) => assignment(id, is_put)?,
        (["trust-ticket", ..], true) => "sign in as an administrator".to_owned(),
        (["trust-ticket", ..], false) => "sign out".to_owned(),
        (["trust-admin", _, user], true) => format!("authorize user {} to administer the cluster", decode(user)),
        (["trust-admin", _, user], false) => format!("revoke the cluster authority of user {}", decode(user)),
        (["trust-task", host, "scan", ..], true) => format!("ask host {host} to scan its disks"),
        (["trust-task", host, verb @ ("add" | "adopt"), ..], true) => format!("ask host {host} to {verb} a disk"),
        (["trust-task", host, "retire", ..], true) => format!("ask host {host} to stop an empty OSD"),
        (["trust-task", host, ..], false) => format!("cancel a task of host {host}"),
        (["trust-agent", host, "fault-request"], true) => format!("ask host {host} for a fault or its daemons"),
        (["trust-agent", host, "faults"], true) => format!("report the faults that host {host} allows"),
        (["trust-agent", host, ..], true) => format!("report the disks of host {host}"),
        (["admin-task", _, action, subject], true) => {
            let (verb, action) = action.strip_prefix("cancel-").map_or(("start", *action), |action| ("cancel", action));
            format!("{verb} the task \"{}\" for {subject}", words(action))
        }
        (["admin-task", ..], false) => "remove the record of a finished task".to_owned(),
        _ => return None,
    })
}

fn insert(noun: &str, id: &str) -> String {
    match (noun.ends_with("-{}"), is_id(id)) {
        (true, false) => format!("{} {id}", noun.rsplit_once(' ').map_or(noun, |(start, _)| start)),
        (false, true) => noun.replace("{}", short(id)),
        _ => noun.replace("{}", id),
    }
}

/// The id is `USER.ROLE.SCOPE`.
fn assignment(id: &str, is_put: bool) -> Option<String> {
    let mut parts = id.splitn(4, '.');
    let (user, role) = (insert("user user-{}", parts.next()?), insert("role role-{}", parts.next()?));
    let scope = match (parts.next()?, parts.next()) {
        ("project", Some(id)) => insert("in project project-{}", id),
        ("domain", Some(id)) => insert("in domain {}", id),
        ("system", _) => "for the whole system".to_owned(),
        _ => return None,
    };
    Some(if is_put { format!("grant {role} to {user} {scope}") } else { format!("revoke {role} from {user} {scope}") })
}
