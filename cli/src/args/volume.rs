//! What `ashlar volume` takes.

use super::{
    DeleteArgs, DiskModeArg, ExportArgs, FlattenArgs, ImportArgs, JobArgs, MigrateArgs, ProvisionArg, ReserveArgs,
    SwitchArg, VolumeDiffArgs, VolumeSetArgs, disk, name, size,
};
use crate::commands::qos::attachment_limits;
use crate::error::CliError;
use crate::name_template::NameTemplate;
use ashlar_types::export::{ExportPolicy, Principal};
use ashlar_types::qos::{Limits, Setting};
use ashlar_types::{DiskName, Name};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// Make a volume; it takes space as it is written, unless it is told otherwise
    Create {
        #[arg(value_parser = name)]
        name: Name,
        /// Like 10GiB, 1.5TiB or 4096
        #[arg(long, value_parser = size, allow_hyphen_values = true)]
        size: u64,
        /// [default: the pool `default`]
        #[arg(long, value_parser = name)]
        pool: Option<Name>,
        /// With --api: its volume type, which says pool and provision [default: the project's]
        #[arg(long = "type", value_name = "TYPE")]
        volume_type: Option<String>,
        /// When it gets its space
        #[arg(long, value_name = "MODE", default_value = "thin")]
        provision: ProvisionArg,
        /// What becomes of what is written to it, and whether snapshot groups take it along
        #[arg(long, value_name = "MODE", default_value = "dependent")]
        disk_mode: DiskModeArg,
        /// Overwrite what it frees, on every OSD, soon after: earlier versions, what is discarded, and in the end all of it
        #[arg(long)]
        wipe_freed: bool,
        #[command(flatten)]
        reserve: ReserveArgs,
        #[command(flatten)]
        job: JobArgs,
    },
    /// Make volumes that are at first what a snapshot is, and share what it holds; takes no space and no time
    Clone(CloneArgs),
    /// List the volumes
    List,
    /// Everything about one volume
    Show {
        #[arg(value_parser = name)]
        name: Name,
    },
    /// Draw the layers of a volume, or of all, which snapshots they are and which clones stand on them
    Tree {
        #[arg(value_parser = name)]
        name: Option<Name>,
    },
    /// Delete a volume and its data; refused while it is attached or has snapshots. What its clones need is kept as long as they do
    Delete(DeleteArgs),
    /// Change when a volume gets its space, also while it is in use, its size, or its disk mode
    Set(VolumeSetArgs),
    /// Rename a volume; refused while it or one of its snapshots is attached
    Rename {
        #[arg(value_parser = name)]
        name: Name,
        /// The new name
        #[arg(value_name = "NEW_NAME", value_parser = name)]
        to: Name,
    },
    /// Set or remove labels of a volume, and print its labels
    Label {
        #[arg(value_parser = name)]
        name: Name,
        /// Labels to set
        #[arg(value_name = "KEY=VALUE", value_parser = label)]
        set: Vec<(String, String)>,
        /// Label to remove; may be repeated
        #[arg(long, value_name = "KEY")]
        remove: Vec<String>,
    },
    /// Give a clone what it reads from its origin, so that it needs that no more; also while it is in use
    Flatten(FlattenArgs),
    /// Move a volume to another pool, also while it is in use. Refused while it has snapshots
    Migrate(MigrateArgs),
    /// Make a volume larger
    Extend {
        #[arg(value_parser = name)]
        name: Name,
        /// The new size, or +SIZE to add so much
        #[arg(long, allow_hyphen_values = true)]
        size: super::NewSize,
    },
    /// What a volume has changed since a snapshot of it, attached or not
    Diff(VolumeDiffArgs),
    /// Make a volume of a disk image
    Import(ImportArgs),
    /// Make a disk image of a volume or a snapshot
    Export(ExportArgs),
    /// Give a volume, or VOLUME@SNAPSHOT to read, to a gateway and print how to reach it
    Attach(AttachArgs),
    /// Change who may use an attachment over NBD, and whether they may resize the volume; also while it is in use
    Access(AccessArgs),
    /// Take a volume, or VOLUME@SNAPSHOT, from the gateway that serves it
    Detach {
        #[arg(value_parser = disk)]
        name: DiskName,
        /// Only from this one [default: from all]
        #[arg(long)]
        gateway: Option<String>,
        /// Only from this one of the hosts that share it over iSCSI
        #[arg(long, value_name = "IQN", conflicts_with = "gateway", value_parser = initiator)]
        initiator: Option<String>,
    },
}

/// More than a pool has volumes.
const CLONES_MAX: u64 = 40_000;
/// Of the numbers in names.
const NUMBER_MAX: u64 = 1_000_000_000;

#[derive(Debug, Args)]
pub struct CloneArgs {
    /// The snapshot that they are at first
    #[arg(value_name = "VOLUME@SNAPSHOT", value_parser = disk)]
    pub source: DiskName,
    /// The clone's name
    #[arg(value_parser = name, required_unless_present = "count", conflicts_with_all = ["count", "name_template", "first"])]
    pub name: Option<Name>,
    /// Make so many
    #[arg(long, value_name = "N", requires = "name_template", value_parser = clap::value_parser!(u64).range(1..=CLONES_MAX), allow_hyphen_values = true)]
    pub count: Option<u64>,
    /// Their names, with a place for the number, as vdi-%04d
    #[arg(long, value_name = "TEMPLATE", requires = "count")]
    pub name_template: Option<NameTemplate>,
    /// The number of the first
    #[arg(long, value_name = "N", requires = "count", default_value_t = 1, value_parser = clap::value_parser!(u64).range(..=NUMBER_MAX), allow_hyphen_values = true)]
    pub first: u64,
    /// [default: that of the snapshot's volume]
    #[arg(long, value_parser = name)]
    pub pool: Option<Name>,
    /// When each gets its space. All of them get it or none is made; eager ones are flattened first
    #[arg(long, value_name = "MODE", default_value = "thin")]
    pub provision: ProvisionArg,
    /// What becomes of what is written to each, and whether snapshot groups take it along
    #[arg(long, value_name = "MODE", default_value = "dependent")]
    pub disk_mode: DiskModeArg,
    #[command(flatten)]
    pub reserve: ReserveArgs,
}

impl CloneArgs {
    pub fn names(&self) -> Result<Vec<Name>, CliError> {
        match (&self.name, &self.name_template, self.count) {
            (Some(name), None, None) => Ok(vec![name.clone()]),
            (None, Some(template), Some(count)) => {
                let names = (self.first..).take(usize::try_from(count).unwrap_or(usize::MAX)).map(|n| template.name(n));
                names.collect::<Result<_, _>>().map_err(|source| CliError::NameTemplate { source })
            }
            _ => Err(CliError::Conflict { what: "give the clone a name, or --count and --name-template".into() }),
        }
    }
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write a label as KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn initiator(text: &str) -> Result<String, String> {
    let name = text.to_ascii_lowercase();
    match ashlar_types::iscsi::is_name(&name) {
        true => Ok(name),
        false => Err("an initiator is named like iqn.1993-08.org.debian:01:abc".to_owned()),
    }
}

/// It stands in URLs of libiscsi and QEMU, which have no escapes.
fn chap_user(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    match (1..=64).contains(&text.len()) && text.bytes().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err("a user has 1 to 64 letters, digits, '.', '_' and '-'".to_owned()),
    }
}

#[derive(Debug, Args)]
pub struct AttachArgs {
    #[arg(value_parser = disk)]
    pub name: DiskName,
    /// Over NBD, which is the default
    #[arg(long)]
    pub nbd: bool,
    /// Over iSCSI
    #[arg(long, conflicts_with = "nbd")]
    pub iscsi: bool,
    /// Over vhost-user-blk, for QEMU on the gateway's machine; prints the socket
    #[arg(long, conflicts_with_all = ["nbd", "iscsi"])]
    pub vhost_user: bool,
    /// Only this initiator may log in [default: any]; with --shared the command can be repeated for others
    #[arg(long, value_name = "IQN", requires = "iscsi", value_parser = initiator)]
    pub initiator: Option<String>,
    /// It has to prove by CHAP that it is this user; the secret is made up and printed
    #[arg(long, value_name = "USER", requires = "iscsi", value_parser = chap_user)]
    pub chap: Option<String>,
    /// The target proves by CHAP that it is this user, to initiators that ask; its secret is made up and printed
    #[arg(long, value_name = "USER", requires = "chap", value_parser = chap_user)]
    pub chap_mutual: Option<String>,
    /// A file whose first line is the secret, 12 to 100 characters, instead of one that is made up
    #[arg(long, value_name = "FILE", requires = "chap")]
    pub chap_secret_file: Option<PathBuf>,
    /// The least loaded gateway of this host shall serve it
    #[arg(long, conflicts_with = "gateway")]
    pub host: Option<String>,
    /// The gateway that shall serve it [default: the least loaded of those nearest to this machine]
    #[arg(long)]
    pub gateway: Option<String>,
    /// Others may have it at the same time, if they also say so
    #[arg(long, conflicts_with = "force")]
    pub shared: bool,
    /// Take it from whoever has it: nothing they still send is carried out
    #[arg(long)]
    pub force: bool,
    /// Refuse writes
    #[arg(long)]
    pub read_only: bool,
    /// Only these NBD clients: an address or network like 10.0.0.0/8, cert:NAME of a TLS certificate, or uid:N on the Unix socket; may
    /// be repeated [default: all that reach the gateway; with --vhost-user, none]
    #[arg(long, value_name = "CLIENT", conflicts_with = "iscsi")]
    pub allow: Vec<Principal>,
    /// NBD clients may make the volume larger
    #[arg(long, conflicts_with_all = ["iscsi", "read_only"])]
    pub resizable: bool,
    /// A limit of this attachment alone, like total_iops_sec=5000 (see `qos set --help`); may be repeated
    #[arg(long, value_name = "SETTING=VALUE", value_parser = super::qos::setting)]
    pub limit: Vec<Setting>,
}

impl AttachArgs {
    pub fn policy(&self) -> Result<ExportPolicy, CliError> {
        if self.resizable && self.name.snapshot.is_some() {
            return Err(CliError::Conflict { what: format!("{} is a snapshot, which keeps its size", self.name) });
        }
        let limits = attachment_limits(Limits::default(), &self.limit)?;
        Ok(ExportPolicy { allow: self.allow.clone(), resizable: self.resizable, limits, vhost_user: self.vhost_user })
    }
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub struct AccessArgs {
    #[arg(value_parser = disk)]
    pub name: DiskName,
    /// The attachment at this gateway [default: the only one]
    #[arg(long)]
    pub gateway: Option<String>,
    /// The new access list, as for `volume attach`
    #[arg(long, value_name = "CLIENT", group = "change")]
    pub allow: Vec<Principal>,
    /// Take the access list away; what is attached with --vhost-user is then not served over NBD
    #[arg(long, group = "change", conflicts_with = "allow")]
    pub allow_all: bool,
    /// Whether NBD clients may make the volume larger
    #[arg(long, value_name = "on|off", group = "change")]
    pub resizable: Option<SwitchArg>,
}
