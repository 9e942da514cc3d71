//! The steps that `volume attach --iscsi` and `--nvme` share.

use crate::args::AttachArgs;
use crate::commands::{barrier, upgrade};
use crate::control::Control;
use crate::error::CliError;
use crate::output::note;
use ashlar_ops::iscsi::{self, Attached, TargetOptions};
use ashlar_types::control::VolumeInfo;
use ashlar_types::iscsi::{IscsiGateway, IscsiInitiator, IscsiTarget};
use ashlar_types::nvme::{Fabric, LEVEL};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a gateway that has just started may take to register its portal.
const PORTAL_TIMEOUT: Duration = Duration::from_secs(5);
const PORTAL_PAUSE: Duration = Duration::from_millis(100);

pub struct Served {
    pub volume: VolumeInfo,
    pub target: IscsiTarget,
    /// The host's entry as it was stored.
    pub entry: IscsiInitiator,
    /// At least one `HOST:PORT`. That of the gateway with the volume comes first.
    pub portals: Vec<String>,
}

/// Refuses what no gateway could serve.
pub async fn check(control: &Control, args: &AttachArgs) -> Result<(), CliError> {
    let (Some(fabric), name) = (args.fabric(), &args.name) else { return Ok(()) };
    if name.snapshot.is_some() {
        let what = format!(
            "cannot attach snapshot {name} over {fabric}; attach it over NBD, or clone it and attach the clone"
        );
        return Err(CliError::Usage { what });
    }
    if fabric == Fabric::Nvme && upgrade::level(control).await? < LEVEL {
        let what = format!("{fabric} needs {LEVEL}; upgrade all daemons and run `ashlar upgrade finish`");
        return Err(CliError::Precondition { what });
    }
    Ok(())
}

/// Admits a host, and returns when the volume's previous holders are fenced.
pub async fn attach(
    control: &Control,
    gateway: String,
    args: &AttachArgs,
    fabric: Fabric,
    requested: IscsiInitiator,
) -> Result<Served, CliError> {
    let volume = control.volume(args.name.volume.clone()).await?;
    let known = wait_for_portal(control, fabric, &gateway).await?;
    let (file, kept, replaced) = match fabric {
        Fabric::Iscsi => (
            &args.chap_secret_file,
            "keeping the current CHAP secret; use --chap-secret-file to replace it",
            "replacing the CHAP credentials; the initiator's sessions will be closed, and must log in again",
        ),
        Fabric::Nvme => (
            &args.nvme.nvme_key_file,
            "keeping the host's current keys; use --nvme-key-file to replace them",
            "replacing the host's keys; it must connect again with the new ones",
        ),
    };
    let mut options = TargetOptions::new(super::options(args, gateway)?, requested.clone());
    options.fabric = fabric;
    options.keep_secrets = file.is_none();
    options.sets_limits = !args.limit.is_empty();
    let Attached { target, entry, previous } = iscsi::attach(control, &volume, &known, options).await?;
    if entry.login != requested.login {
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
