//! `ashlar host revoke`, and the revocation that is part of removing, replacing and renaming a host.

use super::{check_not_own, credentials, known};
use crate::error::DeployError;
use crate::progress::note;
use crate::{cluster, data_keys};
use ashlar_ops::fence::revoke_grants;
use ashlar_trust::Role;
use ashlar_trust::hosts::{HOSTS, Host, REVOKED};
use ashlar_types::control::AttachmentInfo;
use ashlar_types::{Name, Revision};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::records::{self, Versioned};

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
    Ok(records::change(control, change).await.map(drop)?)
}

/// Invalidates all current capabilities. Returns the OSDs of other hosts that are down, because an OSD that is only
/// partitioned still accepts the old ones.
pub async fn replace_keys(control: &ControlClient, host: &str) -> Result<Vec<String>, DeployError> {
    let before = cluster::view(control).await?;
    if before.data_path.key.is_none() {
        return Ok(Vec::new());
    }
    data_keys::rotate(control, KEYS_VALID).await?;
    let osds = cluster::view(control).await?.osds.into_values();
    // An OSD that has come up since may not have been waited for.
    let was_down = |id| before.osds.get(&id).is_some_and(|osd| !osd.up);
    Ok(osds.filter(|osd| (!osd.up || was_down(osd.id)) && osd.host != host).map(|osd| osd.id.to_string()).collect())
}

/// Assumes that one of the running metadata nodes is on this host, because their hosts may be unknown.
async fn check_spare_node(control: &ControlClient, name: &Name) -> Result<(), DeployError> {
    let mut voters = cluster::mds_nodes(control).await?;
    voters.retain(|node| node.votes);
    let heard = voters.iter().filter(|node| node.heard || node.leads).count();
    if heard.saturating_sub(1) > voters.len() / 2 {
        return Ok(());
    }
    Err(DeployError::Precondition {
        what: format!(
            "{heard} of {} metadata nodes are up; if one of them is on {name}, the service loses its majority, and \
             only a restore brings it back. Remove that node with `ashlar mds remove` first, or use --force if no \
             running node is on that host",
            voters.len()
        ),
    })
}
