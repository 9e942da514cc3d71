//! What `ashlar volume` takes.

use super::nvme::{NvmeArgs, host_nqn};
use super::{
    DeleteArgs, DiskModeArg, ExportArgs, FlattenArgs, ImportArgs, JobArgs, MigrateArgs, NewKeyArgs, ProvisionArg,
    ReserveArgs, SwitchArg, VolumeDiffArgs, VolumeSetArgs, attachment_limits, disk, name, size,
};
use crate::error::CliError;
use crate::name_template::NameTemplate;
use ashlar_types::export::{ExportPolicy, Principal};
use ashlar_types::nvme::Fabric;
use ashlar_types::qos::{Limits, Setting};
use ashlar_types::{DiskName, Name, SectorSize, parse_labels};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// Create a volume
    Create {
        /// Volume name
        #[arg(value_parser = name)]
        name: Name,
        /// Size in bytes or with a unit, such as 10GiB or 1.5TiB
        #[arg(long, value_parser = size, allow_hyphen_values = true)]
        size: u64,
        /// Pool for the volume [default: default]
        #[arg(long, value_parser = name)]
        pool: Option<Name>,
        /// Volume type, which sets pool and provisioning; needs --api [default: the project's]
        #[arg(long = "type", value_name = "TYPE")]
        volume_type: Option<String>,
        /// Provisioning mode
        #[arg(long, value_name = "MODE", default_value = "thin")]
        provision: ProvisionArg,
        /// Disk mode
        #[arg(long, value_name = "MODE", default_value = "dependent")]
        disk_mode: DiskModeArg,
        /// Logical sector size: 512 or 4096
        #[arg(long, value_name = "BYTES", default_value = "512")]
        sector_size: SectorSize,
        /// Overwrite blocks on every OSD soon after a write, discard or deletion frees them
        #[arg(long)]
        wipe_freed: bool,
        /// Encrypt the volume with a key of its own [default: as its pool says]
        #[arg(long)]
        encrypt: bool,
        #[command(flatten)]
        reserve: ReserveArgs,
        #[command(flatten)]
        job: JobArgs,
    },
    /// Create copy-on-write clones of a snapshot
    Clone(CloneArgs),
    /// List the volumes with their used and provisioned space
    ///
    /// Raw sizes include all replicas and parity.
    ///
    /// RAW USED is what the OSDs last reported. It includes snapshots, but not a clone's parent.
    List {
        /// List only the volumes of this pool
        #[arg(long, value_parser = name)]
        pool: Option<Name>,
    },
    /// Show the details of a volume
    Show {
        /// Volume name
        #[arg(value_parser = name)]
        name: Name,
        /// Succeed if there is no such volume; --json then prints nothing
        #[arg(long)]
        if_exists: bool,
    },
    /// Show layers, snapshots and clones as a tree
    Tree {
        /// Volume to show [default: all]
        #[arg(value_parser = name)]
        name: Option<Name>,
    },
    /// Delete a volume; refused while it is attached or has snapshots
    ///
    /// Data that clones depend on is kept for as long as they need it.
    Delete(DeleteArgs),
    /// Change a volume's size, provisioning mode, disk mode, sector size or wiping
    Set(VolumeSetArgs),
    /// Rename a volume; refused while it or one of its snapshots is attached
    Rename {
        /// Volume name
        #[arg(value_parser = name)]
        name: Name,
        /// New name
        #[arg(value_name = "NEW_NAME", value_parser = name)]
        to: Name,
    },
    /// Set or remove labels of a volume, and print its labels
    Label {
        /// Volume name
        #[arg(value_parser = name)]
        name: Name,
        /// Labels to set, separated by spaces or commas; a backslash before a comma keeps it in the value
        #[arg(value_name = "KEY=VALUE", value_parser = labels)]
        set: Vec<LabelList>,
        /// Labels to remove, separated by commas; may be repeated
        #[arg(long, value_name = "KEY", value_delimiter = ',')]
        remove: Vec<String>,
    },
    /// Copy the parent's data into a clone to make the clone independent
    ///
    /// The clone can stay in use.
    Flatten(FlattenArgs),
    /// Move a volume and its snapshots to another pool, even while it is in use
    Migrate(MigrateArgs),
    /// Encrypt a volume and its snapshots, even while it is in use, and wipe the plaintext
    ///
    /// The pool needs room for a second copy meanwhile.
    Encrypt(NewKeyArgs),
    /// Encrypt a volume and its snapshots with a new key, even while it is in use, and wipe the old data
    ///
    /// The pool needs room for a second copy meanwhile.
    Rekey(NewKeyArgs),
    /// Increase the size of a volume
    Extend {
        /// Volume name
        #[arg(value_parser = name)]
        name: Name,
        /// New size, such as 20GiB, or +SIZE to grow by that amount
        #[arg(long, allow_hyphen_values = true)]
        size: super::NewSize,
    },
    /// List the ranges of a volume that have changed since a snapshot
    Diff(VolumeDiffArgs),
    /// Create a volume from a disk image
    Import(ImportArgs),
    /// Write a volume or snapshot to a disk image
    Export(ExportArgs),
    /// Attach a volume or snapshot to a gateway and print its address
    ///
    /// Snapshots are attached read-only.
    Attach(AttachArgs),
    /// Change an attachment's NBD access list and resize permission
    ///
    /// The attachment can stay in use.
    Access(AccessArgs),
    /// Detach a volume or snapshot from its gateway
    ///
    /// Its device on this host is removed first. The command fails if that device is in use.
    Detach {
        /// Volume name, or VOLUME@SNAPSHOT
        #[arg(value_parser = disk)]
        name: DiskName,
        /// Gateway to detach from [default: all]
        #[arg(long)]
        gateway: Option<String>,
        /// Initiator to detach from a shared iSCSI volume
        #[arg(long, value_name = "IQN", conflicts_with = "gateway", value_parser = initiator)]
        initiator: Option<String>,
        /// Hosts to detach from a shared NVMe/TCP volume, separated by commas
        #[arg(long, value_name = "NQN", conflicts_with_all = ["gateway", "initiator"], value_parser = host_nqn)]
        host_nqn: Option<String>,
        /// Do not ask at a terminal before cutting off a connected guest
        #[arg(long, conflicts_with_all = ["initiator", "host_nqn"])]
        force: bool,
    },
}

/// More than a pool has volumes.
const CLONES_MAX: u64 = 100_000;
/// Of the numbers in names.
const NUMBER_MAX: u64 = 1_000_000_000;

#[derive(Debug, Args)]
pub struct CloneArgs {
    /// Snapshot to clone
    #[arg(value_name = "VOLUME@SNAPSHOT", value_parser = disk)]
    pub source: DiskName,
    /// Name of the new clone
    #[arg(value_parser = name, required_unless_present = "count", conflicts_with_all = ["count", "name_template", "first"])]
    pub name: Option<Name>,
    /// Number of clones to create
    #[arg(long, value_name = "N", requires = "name_template", value_parser = clap::value_parser!(u64).range(1..=CLONES_MAX), allow_hyphen_values = true)]
    pub count: Option<u64>,
    /// Name pattern with a placeholder for the number, such as vdi-%04d
    #[arg(long, value_name = "TEMPLATE", requires = "count")]
    pub name_template: Option<NameTemplate>,
    /// Number of the first clone
    #[arg(long, value_name = "N", requires = "count", default_value_t = 1, value_parser = clap::value_parser!(u64).range(..=NUMBER_MAX), allow_hyphen_values = true)]
    pub first: u64,
    /// Pool for the clones [default: the parent's pool]
    #[arg(long, value_parser = name)]
    pub pool: Option<Name>,
    /// Provisioning mode
    ///
    /// No clone is created unless there is space for all of them. Eager clones are flattened first.
    #[arg(long, value_name = "MODE", default_value = "thin")]
    pub provision: ProvisionArg,
    /// Disk mode
    #[arg(long, value_name = "MODE", default_value = "dependent")]
    pub disk_mode: DiskModeArg,
    /// Encrypt what the clones write [default: if the parent is encrypted, or their pool says so]
    #[arg(long)]
    pub encrypt: bool,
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
            _ => Err(CliError::Usage { what: "give the clone a name, or --count and --name-template".into() }),
        }
    }
}

/// The keys and values in one argument.
#[derive(Clone, Debug)]
pub struct LabelList(pub Vec<(String, String)>);

fn labels(text: &str) -> Result<LabelList, &'static str> {
    let pairs: Option<_> = parse_labels(text).into_iter().map(|label| Some((label.key, label.value?))).collect();
    pairs.map(LabelList).ok_or("write a label as KEY=VALUE")
}

fn initiator(text: &str) -> Result<String, String> {
    let name = text.trim().to_ascii_lowercase();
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
        false => Err("a CHAP user name must have 1 to 64 letters, digits, '.', '_' and '-'".to_owned()),
    }
}

#[derive(Clone, Debug, Args)]
pub struct AttachArgs {
    /// Volume name, or VOLUME@SNAPSHOT
    #[arg(value_parser = disk)]
    pub name: DiskName,
    /// Attach over NBD (the default)
    #[arg(long)]
    pub nbd: bool,
    /// Attach over iSCSI
    #[arg(long, conflicts_with = "nbd")]
    pub iscsi: bool,
    /// Attach over vhost-user-blk, for QEMU on the gateway's host
    #[arg(long, conflicts_with_all = ["nbd", "iscsi"])]
    pub vhost_user: bool,
    /// Attach as a block device of this host, through ublk; needs root and a gateway on this host
    #[arg(long, conflicts_with_all = ["nbd", "iscsi", "vhost_user", "libvirt", "libvirt_target", "resizable"])]
    #[arg(conflicts_with_all = ["initiator", "chap", "chap_mutual", "chap_secret_file"])]
    pub device: bool,
    /// Initiator that may log in; with --shared, repeat the command to add more [default: any with the secret]
    #[arg(long, value_name = "IQN", requires = "iscsi", value_parser = initiator)]
    pub initiator: Option<String>,
    /// CHAP user name of the initiator; a secret is generated and printed
    #[arg(long, value_name = "USER", requires = "iscsi", value_parser = chap_user)]
    pub chap: Option<String>,
    /// CHAP user name of the target, for mutual CHAP; a secret is generated and printed
    #[arg(long, value_name = "USER", requires = "chap", value_parser = chap_user)]
    pub chap_mutual: Option<String>,
    /// File whose first line is the CHAP secret, 12 to 100 characters [default: generated]
    #[arg(long, value_name = "FILE", requires = "chap")]
    pub chap_secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub nvme: NvmeArgs,
    /// Let any host use the iSCSI target or NVMe subsystem, without a secret
    ///
    /// Otherwise a secret is generated and printed, unless --initiator or --host-nqn names the host.
    #[arg(long, conflicts_with_all = ["initiator", "chap", "chap_mutual", "chap_secret_file"])]
    #[arg(conflicts_with_all = ["host_nqn", "dhchap", "dhchap_mutual", "tls", "nvme_key_file"])]
    pub open: bool,
    /// Use the least loaded gateway on this host
    #[arg(long, conflicts_with = "gateway")]
    pub host: Option<String>,
    /// Gateway to use [default: the least loaded of those nearest to this machine]
    #[arg(long)]
    pub gateway: Option<String>,
    /// Allow other attachments that also use --shared
    #[arg(long, conflicts_with = "force")]
    pub shared: bool,
    /// Take over the volume and fence its current holder
    #[arg(long)]
    pub force: bool,
    /// Refuse writes
    #[arg(long)]
    pub read_only: bool,
    /// Permitted NBD or vhost-user client; may be repeated [default: local and this user; uid:0 with --device]
    ///
    /// Give an address, a network such as 10.0.0.0/8, cert:NAME for TLS, uid:N for the Unix socket, or
    /// local for root and QEMU's user on the gateway's host and for verified TLS clients.
    #[arg(long, value_name = "CLIENT", conflicts_with = "iscsi")]
    pub allow: Vec<Principal>,
    /// Allow NBD clients to extend the volume
    #[arg(long, conflicts_with_all = ["iscsi", "read_only"])]
    pub resizable: bool,
    /// QoS limit for this attachment (see `ashlar qos set --help`); may be repeated
    #[arg(long, value_name = "SETTING=VALUE", value_parser = super::qos::setting)]
    pub limit: Vec<Setting>,
    /// Print the disk's XML for a libvirt domain instead of its address
    ///
    /// With --json, the XML is the value of libvirt_xml.
    #[arg(long, conflicts_with = "chap_mutual")]
    pub libvirt: bool,
    /// Name of the disk in the libvirt domain
    #[arg(long, value_name = "DEVICE", default_value = "vdb", requires = "libvirt", value_parser = virtio_device)]
    pub libvirt_target: String,
}

fn virtio_device(text: &str) -> Result<String, String> {
    let is_index = |index: &str| (1..=3).contains(&index.len()) && index.bytes().all(|byte| byte.is_ascii_lowercase());
    match text.strip_prefix("vd").is_some_and(is_index) {
        true => Ok(text.to_owned()),
        false => Err("expected the name of a virtio disk, such as vda or vdb".to_owned()),
    }
}

impl AttachArgs {
    pub fn fabric(&self) -> Option<Fabric> {
        self.iscsi.then_some(Fabric::Iscsi).or(self.nvme.is_chosen.then_some(Fabric::Nvme))
    }

    pub fn policy(&self) -> Result<ExportPolicy, CliError> {
        if self.resizable && self.name.snapshot.is_some() {
            return Err(CliError::Usage { what: format!("{} is a snapshot and cannot be resized", self.name) });
        }
        let limits = attachment_limits(Limits::default(), &self.limit)?;
        let mut allow = self.allow.clone();
        if self.device && !allow.contains(&Principal::User(0)) {
            allow.push(Principal::User(0));
        }
        Ok(ExportPolicy { allow, resizable: self.resizable, limits, vhost_user: self.vhost_user })
    }
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub struct AccessArgs {
    /// Volume name, or VOLUME@SNAPSHOT
    #[arg(value_parser = disk)]
    pub name: DiskName,
    /// Gateway of the attachment [default: the only one]
    #[arg(long)]
    pub gateway: Option<String>,
    /// Entry of the new access list, as for `volume attach`; may be repeated
    #[arg(long, value_name = "CLIENT", group = "change")]
    pub allow: Vec<Principal>,
    /// Admit every client that reaches the gateway; a vhost-user attachment is then no longer served over NBD
    #[arg(long, group = "change", conflicts_with = "allow")]
    pub allow_all: bool,
    /// Allow NBD clients to extend the volume
    #[arg(long, value_name = "on|off", group = "change")]
    pub resizable: Option<SwitchArg>,
}
