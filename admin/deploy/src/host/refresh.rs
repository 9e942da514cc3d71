//! `ashlar host refresh`: updates this host's certificates, metadata addresses and list of OSDs.

use super::credentials;
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::place::Place;
use crate::setup::osd_journal::Journal;
use crate::setup::services;
use crate::{cluster, disk};
use ashlar_trust::{Credentials, Role};
use ashlar_types::OsdId;
use ashlar_wire_control::ControlClient;

#[derive(Debug)]
pub struct Refreshed {
    pub renewed: Vec<Role>,
    pub mds: Vec<String>,
    /// The OSDs whose configuration was deleted.
    pub retired: Vec<OsdId>,
}

pub async fn refresh(control: &ControlClient, place: &Place) -> Result<Refreshed, DeployError> {
    credentials(control).await?;
    let folder = place.host_for("`host refresh`")?;
    let mds = cluster::mds_addresses(control).await?;
    folder.set_mds(&mds)?;
    let roles: Vec<Role> = folder.keyring().roles().collect();
    // An expired certificate does not keep the others from being renewed.
    let mut outcome = control.follow_replacement().await.map(drop);
    for role in &roles {
        let credentials = Credentials::load(&folder.keyring().path(*role))?;
        outcome = outcome.and(ControlClient::with_credentials(mds.clone(), Some(credentials))?.renew().await);
    }
    outcome?;
    Ok(Refreshed { renewed: roles, mds, retired: retire_departed_osds(control, folder).await? })
}

/// Deletes the configuration of OSDs that were removed, or that run on another host and whose disks are not here.
async fn retire_departed_osds(control: &ControlClient, folder: &HostFolder) -> Result<Vec<OsdId>, DeployError> {
    let (view, journal, mut retired) = (cluster::view(control).await?, Journal(folder), Vec::new());
    for id in folder.tables()?.iter().filter_map(|(name, _)| services::osd_of(name)) {
        let Some(config) = journal.finished((view.cluster, id)) else { continue };
        let runs_elsewhere = view.osds.get(&id).is_some_and(|osd| osd.up && osd.host != config.host);
        let is_absent = || ashlar_osd::locate(&config).is_ok_and(|at| !disk::holds(&at, (view.cluster, id)));
        if disk::guard::is_removed(&view, id) || (runs_elsewhere && is_absent()) {
            journal.retire((view.cluster, id))?;
            retired.push(id);
        }
    }
    Ok(retired)
}
