//! Whether the daemons of a folder speak TLS, and with which credentials. A new cluster does unless it is told not to; one that has run
//! stays as it is unless it is told to.

use super::Options;
use crate::cluster_file::ClusterFile;
use crate::config::{self, OsdDaemonConfig};
use crate::error::DeployError;
use crate::keyring::{Keyring, holder_name};
use crate::layout::{Layout, Service};
use crate::process;
use crate::progress::note;
use crate::setup::hosts;
use ashlar_trust::hosts::host_name;
use ashlar_trust::{Credentials, LIFETIME_DEFAULT, Role, local};
use ashlar_types::OsdId;
use ashlar_types::view::ClusterView;
use ashlar_wire_control::ControlClient;
use std::path::PathBuf;

const ROLES: [Role; 3] = [Role::Mds, Role::Api, Role::Admin];

pub fn decide(layout: &Layout, cluster: &mut ClusterFile, options: &Options) -> Result<(), DeployError> {
    let refuse = |what: &str| Err(DeployError::Precondition { what: what.to_owned() });
    if cluster.tls {
        return if options.plaintext {
            refuse("--plaintext: this cluster uses TLS, which cannot be turned off")
        } else {
            check_credentials(layout, cluster)
        };
    }
    let has_run = cluster.services().into_iter().any(|service| layout.config(service).exists());
    if options.plaintext || (has_run && !options.tls) {
        return Ok(());
    }
    for service in cluster.services() {
        if process::running(&layout.pid_file(service))?.is_some() {
            return refuse("--tls: the daemons must be restarted; run `ashlar down` first");
        }
    }
    let (keyring, id) = (Keyring::below(layout.root()), cluster.id(layout)?);
    keyring.check_reusable(id)?;
    keyring.create(id, &holder_name(&host_name())?, &ROLES, LIFETIME_DEFAULT)?;
    cluster.tls = true;
    cluster.save(layout)
}

/// With another cluster's credentials `up` would only see a metadata node that does not answer.
fn check_credentials(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    let (keyring, id) = (Keyring::below(layout.root()), cluster.id(layout)?);
    keyring.reissue_missing(id, &ROLES)?;
    Ok(Credentials::load(&keyring.path(Role::Admin))?.check_holder(Role::Admin, Some(id), None)?)
}

pub fn credentials(layout: &Layout, cluster: &ClusterFile, service: Service) -> Result<Option<PathBuf>, DeployError> {
    let Some(keyring) = cluster.keyring(layout) else { return Ok(None) };
    Ok(Some(match service {
        Service::Mds(_) => keyring.path(Role::Mds),
        Service::Api => keyring.path(Role::Api),
        Service::Osd(id) => keyring.provide(Role::Osd, &host_of(layout, id)?)?,
        Service::Gateway(number) => keyring.provide(Role::Gateway, &cluster.gateway(number).name)?,
    }))
}

/// A person may have given an OSD of the folder another host, to try failure domains; or the machine has another name by now.
pub async fn follow_host(
    layout: &Layout,
    control: &ControlClient,
    view: &ClusterView,
    service: Service,
) -> Result<(), DeployError> {
    let (Service::Osd(id), Some(_)) = (service, control.credentials()) else { return Ok(()) };
    // A file that is not readable is told of when the OSD is started.
    match (host_of(layout, id), view.osds.get(&id)) {
        (Ok(name), Some(osd)) if osd.host != name => hosts::assign(control, &name, id).await,
        _ => Ok(()),
    }
}

fn host_of(layout: &Layout, id: OsdId) -> Result<String, DeployError> {
    let path = layout.config(Service::Osd(id));
    if path.exists() { Ok(config::load::<OsdDaemonConfig>(&path)?.host) } else { Ok(host_name()) }
}

/// So that `--cluster HOST:PORT` works for this user, as long as the folder's nodes have those ports.
pub fn publish(layout: &Layout, cluster: &ClusterFile) {
    let admin = cluster.keyring(layout).map(|keyring| keyring.path(Role::Admin));
    for address in cluster.mds_addresses() {
        if let (Err(error), Some(admin)) = (local::remember(&address, admin.as_deref()), &admin) {
            let admin = admin.display();
            note(&format!(
                "--cluster {address} needs ASHLAR_CREDENTIALS={admin}: cannot update ~/.local/state/ashlar: {error}"
            ));
        }
    }
}

pub fn withdraw(layout: &Layout, cluster: &ClusterFile) {
    let Ok(admin) = Keyring::below(layout.root()).path(Role::Admin).canonicalize() else { return };
    for address in cluster.mds_addresses() {
        if local::find(std::slice::from_ref(&address)).as_ref() == Some(&admin) {
            // If it stays, the next `up` at that port replaces it.
            let _ = local::remember(&address, None);
        }
    }
}
