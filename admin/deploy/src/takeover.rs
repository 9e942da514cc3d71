//! A host's part in `ashlar site takeover`, which restores the metadata in one site and so splits the cluster in two.
//!
//! Neither half may hear the other again: one would halt (R14), or overwrite the other's disks. The hosts that take part
//! forget all other metadata nodes, and the restored metadata revokes all other hosts. On the data path, the epochs
//! that a restore skips keep the halves apart.

use crate::cluster;
use crate::config::{self, ApiConfig, ConfigFile as _, GatewayConfig, MdsConfig, OsdDaemonConfig};
use crate::disk::offline::Source;
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::progress::note;
use crate::setup::services::osd_of;
use ashlar_health::leaders::{self, Answer};
use ashlar_mds::backup::{ClusterState, encode_survey};
use ashlar_trust::hosts::{HOSTS, Host, HypervisorPools, POOLS, REVOKED};
use ashlar_trust::{Role, known_nodes, unix_now};
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::records::RecordsChange;
use ashlar_wire_control::records;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// Longer than an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// A witness may be far away.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The other half may revoke and readmit its own hosts meanwhile.
const GENERATIONS_SKIPPED: u64 = 100;

/// A stopped host that takes part.
#[derive(Debug, Serialize, Deserialize)]
pub struct Participant {
    pub cluster: String,
    pub host: Name,
    /// The address of the node that takes over.
    pub mds: String,
    /// In the format of `ashlar osd survey`.
    pub surveys: Vec<Vec<u8>>,
}

pub fn refusal(why: impl std::fmt::Display) -> DeployError {
    DeployError::Precondition { what: format!("cannot take over: {why}") }
}

/// Surveys this host's disks, and changes nothing. Refuses if a daemon runs here, or if the cluster has a leader,
/// even one that only another node reaches.
pub async fn survey(folder: &HostFolder, mds: String) -> Result<Participant, DeployError> {
    let (host, daemons) = (folder.load()?, daemons(folder)?);
    let credentials = folder.keyring().for_command(Role::Mds);
    let mut nodes: BTreeSet<String> = host.mds.iter().cloned().collect();
    nodes.extend(known_nodes::load(&credentials).unwrap_or_default());
    let control = cluster::connect(host.mds, Some(&credentials))?;
    if control.request_within(ControlRequest::MdsList, LEADER_TIMEOUT).await.is_ok() {
        return Err(refusal("the metadata service has a leader, so failover is automatic; see `ashlar site status`"));
    }
    let mut surveys = Vec::new();
    for daemon in &daemons {
        if is_listening(folder, daemon) {
            return Err(refusal(format!("the {daemon} daemon is running; run `systemctl stop 'ashlar-*'` first")));
        }
        if osd_of(daemon).is_some() {
            let config: OsdDaemonConfig = config::read(&folder.config(daemon))?;
            // A failed disk must not prevent the takeover, which lists it as not surveyed.
            match Source::of(&config).and_then(|source| source.open().map(|_| source)) {
                Ok(source) => surveys.extend(source.open_stopped()?.survey().as_ref().map(encode_survey)),
                Err(error) => note(&format!("cannot survey {}: {}", config.osd, error.one_line())),
            }
        }
    }
    // The voters have had time to forget a leader that stopped before this command began.
    check_no_leader(&leaders::ask(nodes, control.credentials(), ANSWER_TIMEOUT).await, &mds)?;
    Ok(Participant { cluster: host.cluster, host: host.name, mds, surveys })
}

/// `successor` is the node that takes over. It is stopped, whatever the others remember.
fn check_no_leader(answers: &BTreeMap<String, Answer>, successor: &str) -> Result<(), DeployError> {
    for (node, answer) in answers {
        if matches!(answer, Answer::Revoked) {
            return Err(refusal(format!(
                "the metadata node at {node} says that this host is revoked, so the cluster has gone on without it, and a \
                 takeover would split it. If you know that the other site is off, stop the node at {node} and try again"
            )));
        }
        if let Answer::Leader(leader) = answer
            && leader != successor
        {
            return Err(refusal(format!(
                "the metadata node at {node} follows a leader at {leader}, so the cluster still runs there, and a \
                 takeover would split it and lose writes. Repair the link to that host. If you know that it is off, \
                 stop the node at {node} and try again"
            )));
        }
    }
    Ok(())
}

fn daemons(folder: &HostFolder) -> Result<Vec<String>, DeployError> {
    Ok(folder.tables()?.into_iter().map(|(name, _)| name).filter(|name| name != "host").collect())
}

fn is_listening(folder: &HostFolder, daemon: &str) -> bool {
    let path = folder.config(daemon);
    let answers = |address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok();
    match daemon {
        "mds" => config::read::<MdsConfig>(&path).is_ok_and(|it| it.listen.parse().is_ok_and(answers)),
        "api" => config::read::<ApiConfig>(&path).is_ok_and(|it| answers(it.listen)),
        "gateway" => config::read::<GatewayConfig>(&path).is_ok_and(|it| UnixStream::connect(it.nbd_socket).is_ok()),
        _ => false,
    }
}

pub fn start_commands(folder: &HostFolder) -> Result<Vec<String>, DeployError> {
    let mut daemons = daemons(folder)?;
    daemons.sort_by_key(|daemon| (daemon != "mds", osd_of(daemon).is_none()));
    Ok(daemons.iter().map(|daemon| folder.start_command(daemon)).collect())
}

/// Points this host at the node that takes over. Its own node is set aside, because it could rejoin the other half.
pub fn follow(folder: &HostFolder, mds: &str) -> Result<(), DeployError> {
    let path = folder.config("mds");
    if path.exists() {
        let node: MdsConfig = config::read(&path)?;
        if node.peers.iter().any(|peer| peer.id == node.id && peer.address == mds) {
            return Err(refusal(format!("{mds} is this host's node; run `ashlar site takeover` here instead")));
        }
        for path in [node.data_dir, path].into_iter().filter(|path| path.exists()) {
            let renamed =
                std::fs::rename(&path, format!("{}.before-{}", path.components().as_path().display(), unix_now()));
            renamed.map_err(|source| DeployError::File { action: "move aside", path, source })?;
        }
    }
    folder.set_mds(&[mds.to_owned()])
}

/// The node as a group of one. It gets a new data directory, so that the old one stays intact.
pub fn sole_node(folder: &HostFolder, old: &MdsConfig) -> MdsConfig {
    let peers = old.peers.iter().filter(|peer| peer.id == old.id).cloned().collect();
    MdsConfig { data_dir: folder.data().join(format!("mds-{}", unix_now())), peers, join: false, ..old.clone() }
}

/// Makes the restored node this host's. Until the last step, an interrupted takeover can be repeated.
pub fn switch_to(folder: &HostFolder, node: &MdsConfig, address: &str) -> Result<(), DeployError> {
    folder.set_mds(&[address.to_owned()])?;
    folder.replace_config("mds", &node.to_toml())
}

/// Returns the hosts that do not take part, each with the change that revokes it.
pub fn revocations(state: &ClusterState, staying: &[Participant]) -> Result<Vec<(Name, RecordsChange)>, DeployError> {
    let mut changes = Vec::new();
    for (name, record) in state.records_below(HOSTS) {
        if staying.iter().any(|participant| participant.host.as_str() == name) {
            continue;
        }
        let host: Host = serde_json::from_slice(&record.value)
            .map_err(|error| refusal(format!("the record of host {name} is unreadable: {error}")))?;
        let key = format!("{POOLS}{name}");
        let pools = host.pools(state.record(&key).and_then(|it| serde_json::from_slice(&it.value).ok()));
        let mut host = Host { has_diverged: true, ..host.revoked() };
        host.generation = host.generation.saturating_add(GENERATIONS_SKIPPED);
        let mut change = records::put(record.key.as_str(), Some(record.revision), &host)?;
        change.put.extend(records::put(&format!("{REVOKED}{name}"), None, &host.generation)?.put);
        if pools.len() > 1 {
            change.put.extend(records::put(&key, None, &HypervisorPools { generation: host.generation, pools })?.put);
        }
        changes.push((host.name, change));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_witness_that_follows_the_other_site_prevents_a_takeover() {
        let check =
            |answer: Answer| check_no_leader(&BTreeMap::from([("witness:7400".to_owned(), answer)]), "west:7400");
        let refused = check(Answer::Leader("east:7400".into())).expect_err("the east runs").to_string();
        assert!(refused.contains("witness:7400 follows a leader at east:7400"), "{refused}");
        assert!(check(Answer::Revoked).is_err());
        assert!(check(Answer::NoLeader).is_ok());
        assert!(check(Answer::Leader("west:7400".into())).is_ok());
    }
}
