//! `ashlar volume attach --nvme`: makes a volume a subsystem, and prints the commands that connect to it.

use super::nvme_keys;
use super::target::{self, Served};
use crate::args::AttachArgs;
use crate::commands::cluster::up::shell_word;
use crate::commands::front_end::nvme::stored_keys;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::nvme::{Fabric, Key, namespace_id};
use ashlar_types::{Name, SectorSize};
use serde::Serialize;
use uuid::Uuid;

pub(super) async fn run(control: &Control, gateway: String, args: AttachArgs) -> Result<Output, CliError> {
    let entry = |needs_secret| Ok(nvme_keys::choose(&args.nvme, needs_secret)?.entry(args.nvme.host_nqn.clone()));
    let cluster = ashlar_ops::cluster_id(control).await?;
    let Served { volume, target, entry, portals } =
        target::attach(control, gateway, &args, Fabric::Nvme, entry).await?;
    let keys = stored_keys(&volume.name, &entry)?;
    let subsystem = Subsystem {
        nqn: target.name,
        portals,
        uuid: Uuid::from_bytes(namespace_id(cluster, volume.stable_id())).to_string(),
        host_nqn: entry.name,
        dhchap_secret: keys.host.as_ref().map(Key::text),
        dhchap_ctrl_secret: keys.controller.as_ref().map(Key::text),
        tls_key: keys.tls.as_ref().map(Key::text),
    };
    let (text, connection) = subsystem.describe();
    let value = NvmeAttachmentJson {
        volume: volume.name,
        gateway: target.gateways.first().cloned(),
        read_only: args.read_only,
        connection,
        sector_size: volume.properties.sector_size,
        hosts: target.initiators.into_iter().map(|entry| entry.name).collect(),
    };
    Ok(Output::new(text, value))
}

/// What one host needs to connect.
#[derive(Serialize)]
pub struct Subsystem {
    pub nqn: String,
    pub portals: Vec<String>,
    pub uuid: String,
    pub host_nqn: Option<String>,
    pub dhchap_secret: Option<String>,
    pub dhchap_ctrl_secret: Option<String>,
    pub tls_key: Option<String>,
}

impl Subsystem {
    /// The device is a comment in the text, so that a shell can run all of it.
    pub fn describe(self) -> (String, NvmeJson) {
        let commands: Vec<String> = self.portals.iter().map(|portal| self.command(portal)).collect();
        let device = format!("/dev/disk/by-id/nvme-uuid.{}", self.uuid);
        (format!("{}\n# device: {device}", commands.join("\n")), NvmeJson { subsystem: self, commands, device })
    }

    fn command(&self, portal: &str) -> String {
        let (address, port) = portal.rsplit_once(':').unzip();
        let options = [
            ("--traddr", address.map(|address| address.trim_matches(['[', ']']))),
            ("--trsvcid", port),
            ("--nqn", Some(self.nqn.as_str())),
            ("--hostnqn", self.host_nqn.as_deref()),
            ("--dhchap-secret", self.dhchap_secret.as_deref()),
            ("--dhchap-ctrl-secret", self.dhchap_ctrl_secret.as_deref()),
            ("--tls --tls-key", self.tls_key.as_deref()),
        ];
        let given: Vec<String> = options
            .into_iter()
            .filter_map(|(option, value)| Some(format!("{option} {}", shell_word(value?))))
            .collect();
        // By default Linux retries every ten seconds, and removes a path for good after ten minutes.
        format!("nvme connect --transport tcp {} --reconnect-delay 1 --ctrl-loss-tmo -1", given.join(" "))
    }
}

#[derive(Serialize)]
pub struct NvmeJson {
    #[serde(flatten)]
    subsystem: Subsystem,
    commands: Vec<String>,
    device: String,
}

#[derive(Serialize)]
struct NvmeAttachmentJson {
    volume: Name,
    gateway: Option<String>,
    read_only: bool,
    #[serde(flatten)]
    connection: NvmeJson,
    sector_size: SectorSize,
    hosts: Vec<Option<String>>,
}
