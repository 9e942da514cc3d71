//! The steps that `volume attach --iscsi` and `--nvme` share.

use crate::args::AttachArgs;
use crate::commands::barrier;
use crate::commands::cluster::upgrade;
use crate::control::Control;
use crate::error::CliError;
use crate::output::note;
use ashlar_ops::iscsi::{self, Attached, Join, TargetOptions};
use ashlar_types::Level;
use ashlar_types::control::VolumeInfo;
use ashlar_types::iscsi::{IscsiGateway, IscsiInitiator, IscsiTarget};
use ashlar_types::nvme::Fabric;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a gateway that has just started may take to register its portal.
const PORTAL_TIMEOUT: Duration = Duration::from_secs(5);
const PORTAL_PAUSE: Duration = Duration::from_millis(100);
const NO_DEFAULTS: &str = "new targets get a secret once `ashlar upgrade finish` has raised the cluster to level 8";

pub struct Served {
    pub volume: VolumeInfo,
    pub target: IscsiTarget,
    /// The host's entry as it was stored.
    pub entry: IscsiInitiator,
    /// At least one `HOST:PORT`. That of the gateway with the volume comes first.
    pub portals: Vec<String>,
}

/// Refuses what no gateway could serve.
pub fn check(args: &AttachArgs) -> Result<(), CliError> {
    if args.open && args.fabric().is_none() {
        return Err(CliError::Usage { what: "--open needs --iscsi or --nvme".to_owned() });
    }
    let (Some(fabric), name) = (args.fabric(), &args.name) else { return Ok(()) };
    if name.snapshot.is_some() {
        let what = format!(
            "cannot attach snapshot {name} over {fabric}; attach it over NBD, or clone it and attach the clone"
        );
        return Err(CliError::Usage { what });
    }
    Ok(())
}

fn asks_for_secret(args: &AttachArgs) -> bool {
    let nvme = &args.nvme;
    args.chap.is_some() || nvme.dhchap || nvme.dhchap_mutual || nvme.tls || nvme.nvme_key_file.is_some()
}

/// Whether the options leave it to the default who may use the target.
fn is_access_omitted(args: &AttachArgs) -> bool {
    !args.open && args.initiator.is_none() && args.nvme.host_nqn.is_none() && !asks_for_secret(args)
}

fn join(args: &AttachArgs) -> Join {
    if args.open || args.chap_secret_file.is_some() || args.nvme.nvme_key_file.is_some() {
        Join::Replace
    } else if asks_for_secret(args) {
        Join::KeepSecrets
    } else if is_access_omitted(args) && args.gateway.is_some() && !args.libvirt {
        Join::PathOnly
    } else {
        Join::KeepEntry
    }
}

/// Admits a host, and returns when the volume's previous holders are fenced.
///
/// `entry` returns the host's entry. Its argument says that the options protect nothing, so it must generate a secret.
pub async fn attach(
    control: &Control,
    gateway: String,
    args: &AttachArgs,
    fabric: Fabric,
    entry: impl FnOnce(bool) -> Result<IscsiInitiator, CliError>,
) -> Result<Served, CliError> {
    // Below level 8 a gateway may run that refuses MD5, which is all that QEMU offers for CHAP.
    let has_defaults = upgrade::level(control).await? >= Level::EIGHT;
    let mut requested = entry(has_defaults && is_access_omitted(args))?;
    requested.open = has_defaults && args.open;
    let volume = control.volume(args.name.volume.clone()).await?;
    let known = wait_for_portal(control, fabric, &gateway).await?;
    let (kept, replaced) = match fabric {
        Fabric::Iscsi => (
            "keeping the current CHAP secret; use --chap-secret-file to replace it",
            "replacing the CHAP credentials; the initiator's sessions will be closed, and must log in again",
        ),
        Fabric::Nvme => (
            "keeping the host's current keys; use --nvme-key-file to replace them",
            "replacing the host's keys; it must connect again with the new ones",
        ),
    };
    let mut options = TargetOptions::new(super::options(args, gateway)?, requested.clone());
    options.fabric = fabric;
    options.join = join(args);
    options.sets_limits = !args.limit.is_empty();
    let Attached { target, entry, previous } = iscsi::attach(control, &volume, &known, options).await?;
    if !args.open && target.initiators.iter().any(|entry| entry.admits_any_host() && !entry.open) {
        let remedy = if has_defaults { "`ashlar health` has the command that closes it" } else { NO_DEFAULTS };
        note(&format!("any host may use {}; {remedy}", volume.name));
    } else if !target.initiators.contains(&entry) {
        note("the path is added for the present hosts, which keep their names and secrets");
    } else if entry.login.is_some() && entry.login != requested.login {
        note(kept);
    } else if entry.login.is_some() && previous.is_some_and(|previous| previous.login != entry.login) {
        note(replaced);
    }
    barrier::wait_until_passed(control, &args.name, volume.id, "attached").await?;
    let paths = target.gateways.iter().filter_map(|name| known.iter().find(|portal| portal.name == *name));
    let portals = paths.map(|portal| portal.address.clone()).collect();
    Ok(Served { volume, target, entry, portals })
}

/// Returns the open portals once that of `gateway` is among them.
async fn wait_for_portal(control: &Control, fabric: Fabric, gateway: &str) -> Result<Vec<IscsiGateway>, CliError> {
    let deadline = Instant::now() + PORTAL_TIMEOUT;
    loop {
        let mut known = iscsi::portals(control, fabric).await?;
        known.retain(|portal| !portal.address.is_empty());
        if known.iter().any(|portal| portal.name == gateway) {
            return Ok(known);
        }
        if Instant::now() >= deadline {
            return Err(CliError::NoPortal { gateway: gateway.to_owned(), fabric });
        }
        sleep(PORTAL_PAUSE).await;
    }
}
