//! `ashlar host revoke`, and the revocation that is part of removing, replacing and renaming a host.

use super::hypervisor::{hypervisor_pools, save_pools};
use super::{check_not_own, credentials, known};
use crate::error::DeployError;
use crate::progress::{explain_wait, note};
use crate::{cluster, data_keys};
use ashlar_ops::fence::revoke_grants;
use ashlar_trust::Role;
use ashlar_trust::hosts::{HOSTS, Host, REVOKED};
use ashlar_types::control::{AttachmentInfo, ControlRequest, MdsNode};
use ashlar_types::monitoring::MonitorStatus;
use ashlar_types::{MdsId, Name, Revision};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::records::{self, Versioned};
use std::collections::BTreeMap;

pub const CA_KEY_WARNING: &str = "The host had the CA's key. If the key may have been stolen, run `ashlar ca replace --stolen` (docs/guide/security.md).";

/// The previous, current and next key. An OSD's host knows them all, and they are in a backup of the metadata.
const KEYS_VALID: usize = 3;

#[derive(Debug)]
pub struct Revoked {
    /// The disks that were attached to the host's gateway.
    pub fenced: Vec<String>,
    /// The OSDs that may lack the new keys.
    pub osds_down: Vec<String>,
    pub had_ca_key: bool,
}

/// Revokes a host's certificates, token and access to data. `wait_until_fenced` waits for an attachment's barrier.
pub async fn revoke<E: From<DeployError>>(
    control: &ControlClient,
    name: &Name,
    force: bool,
    wait_until_fenced: impl AsyncFn(&AttachmentInfo) -> Result<(), E>,
) -> Result<Revoked, E> {
    credentials(control).await?;
    check_not_own(control, name, "revoke")?;
    let Versioned { revision, value: host } = known(control, name).await?;
    let had_ca_key = host.has_ca_key();
    if host.roles.contains(&Role::Mds) && !force {
        check_spare_node(control, name).await?;
    }
    let knows_keys = needs_new_keys(&host);
    save_revoked(control, revision, &host.revoked()).await?;
    let keys = async { if knows_keys { replace_keys(control, name.as_str()).await } else { Ok(Vec::new()) } };
    // I/O does not pass the metadata service, so the gateway's grants must end at the OSDs.
    let fence = async {
        let mut fenced = Vec::new();
        for attachment in revoke_grants(control, name.as_str()).await.map_err(DeployError::from)? {
            wait_until_fenced(&attachment).await?;
            fenced.push(attachment.name.to_string());
        }
        Ok::<_, E>(fenced)
    };
    // They run concurrently, because a PG that is down delays the fence, and a silent OSD delays the keys.
    let (osds_down, fenced) = tokio::join!(keys, fence);
    if had_ca_key && (osds_down.is_err() || fenced.is_err()) {
        // A repeated command cannot warn, because the host's roles are gone.
        note(&format!("{name} is revoked. {CA_KEY_WARNING}"));
    }
    Ok(Revoked { osds_down: osds_down?, fenced: fenced?, had_ca_key })
}

pub fn needs_new_keys(host: &Host) -> bool {
    // A second revocation can't tell which roles the first took, and that one may have been interrupted.
    let is_again = host.roles.is_empty() && host.generation > 0;
    // A host that is only a gateway has just the grants of its own attachments, which the fence ends.
    is_again || host.takes_jobs || host.roles.iter().any(|role| *role != Role::Gateway)
}

/// Stores a host's record in place of the one of `revision`, and refuses all certificates of earlier generations.
pub async fn save_revoked(control: &ControlClient, revision: Revision, host: &Host) -> Result<(), DeployError> {
    let mut change = records::put(&format!("{HOSTS}{}", host.name), Some(revision), host)?;
    change.put.extend(records::put(&format!("{REVOKED}{}", host.name), None, &host.generation)?.put);
    if host.hypervisor.is_some() {
        // Its pools pass to the new generation, for its successor.
        let before = known(control, &host.name).await?.value;
        let pools = hypervisor_pools(control, &before).await?;
        save_pools(control, &mut change, host, pools).await?;
    }
    Ok(records::change(control, change).await.map(drop)?)
}

/// Invalidates all current capabilities. Returns the OSDs of other hosts that are down, because an OSD that is only
/// partitioned still accepts the old ones.
pub async fn replace_keys(control: &ControlClient, host: &str) -> Result<Vec<String>, DeployError> {
    let before = cluster::view(control).await?;
    if before.data_path.key.is_none() {
        return Ok(Vec::new());
    }
    let text = format!(
        "waiting for the OSDs to confirm new keys; if you interrupt this command, repeat it, because the old keys of \
         {host} may still open volumes"
    );
    explain_wait(&text, data_keys::rotate(control, KEYS_VALID)).await?;
    let osds = cluster::view(control).await?.osds.into_values();
    // An OSD that has come up since may not have been waited for.
    let was_down = |id| before.osds.get(&id).is_some_and(|osd| !osd.up);
    Ok(osds.filter(|osd| (!osd.up || was_down(osd.id)) && osd.host != host).map(|osd| osd.id.to_string()).collect())
}

async fn check_spare_node(control: &ControlClient, name: &Name) -> Result<(), DeployError> {
    let nodes = cluster::mds_nodes(control).await?;
    let hosts: Vec<Versioned<Host>> = records::all(control, HOSTS).await?;
    let monitor: MonitorStatus = control.call(ControlRequest::MonitorStatus).await?;
    // The node of a renamed host reports the old name until it is restarted, so it could be anywhere.
    let placed = monitor.daemons.iter().filter_map(|daemon| {
        let host = hosts
            .iter()
            .find(|host| host.value.name.as_str() == daemon.info.host && host.value.roles.contains(&Role::Mds))?;
        Some((daemon.id.mds()?, host.value.name.as_str()))
    });
    match threat_to_majority(&nodes, &placed.collect(), name.as_str()) {
        Some(what) => Err(DeployError::Precondition { what }),
        None => Ok(()),
    }
}

/// A node that is not in `hosts` may be on this host.
fn threat_to_majority(nodes: &[MdsNode], hosts: &BTreeMap<MdsId, &str>, name: &str) -> Option<String> {
    let voters = nodes.iter().filter(|node| node.votes).count();
    let up: Vec<MdsId> =
        nodes.iter().filter(|node| node.votes && (node.heard || node.leads)).map(|node| node.id).collect();
    if up.len().saturating_sub(1) > voters / 2 {
        return None;
    }
    let (cause, otherwise) = match up.iter().copied().find(|id| hosts.get(id).copied() == Some(name)) {
        Some(own) if up.len() == voters => {
            (format!("without {own} on {name}"), format!("Remove that node first, with `ashlar mds remove {}`", own.0))
        }
        Some(own) => (format!("without {own} on {name}"), "Start or remove the nodes that are down first".to_owned()),
        None => {
            let unplaced = up.iter().copied().find(|id| !hosts.contains_key(id))?;
            (format!("if {unplaced} is on {name}"), "Use --force if that node is on another host".to_owned())
        }
    };
    Some(format!(
        "{} of {voters} metadata nodes are up; {cause}, the service loses its majority, and only a restore brings it \
         back. {otherwise}",
        up.len()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_that_may_run_a_needed_node_is_refused() {
        let nodes = [1, 2, 3].map(|id| MdsNode {
            id: MdsId(id),
            address: String::new(),
            votes: true,
            leads: id == 1,
            behind: 0,
            heard: id != 3,
            host: None,
        });
        let mut hosts = BTreeMap::from([(MdsId(1), "a"), (MdsId(2), "b"), (MdsId(3), "c")]);
        assert!(threat_to_majority(&nodes, &hosts, "b").is_some_and(|why| why.contains("the nodes that are down")));
        assert_eq!(threat_to_majority(&nodes, &hosts, "c"), None, "its node is down already");
        assert_eq!(threat_to_majority(&nodes, &hosts, "d"), None, "it has no node");
        hosts.remove(&MdsId(2));
        let why = threat_to_majority(&nodes, &hosts, "d").expect("mds.2 may be there");
        assert!(why.contains("--force") && !why.contains("mds remove"), "{why}");
    }
}
