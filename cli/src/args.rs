//! The command line: its spelling, which other people's scripts rely on, and nothing else.

mod attach;
mod audit;
mod backup;
mod bin;
mod data_path;
mod diff;
mod gateway;
mod group;
mod host;
mod identity;
mod iscsi;
mod job;
mod mds;
mod mode;
mod new_size;
mod osd;
mod placement;
mod pool;
mod provision;
mod qos;
mod snapshot;
mod transfer;
mod upgrade;
mod volume;
mod wipe;
mod wipe_freed;

pub use attach::AttachCommand;
pub use audit::AuditCommand;
pub use backup::{BackupCommand, VerifyArgs};
pub use bin::{BinCommand, DeleteArgs, PurgeArgs};
pub use data_path::{DataPathCommand, TlsState};
pub use diff::{Compared, SnapshotDiffArgs, VolumeDiffArgs};
pub use gateway::{GatewayAction, GatewayCommand, RestartArgs, TakeOverArgs};
pub use group::SnapshotGroupCommand;
pub use host::{HostAddArgs, HostCommand, InitArgs, JoinArgs, SiteArgs};
pub use identity::{IdentityCommand, RestoreAdminArgs};
pub use iscsi::IscsiCommand;
pub use job::{FlattenArgs, JobArgs, JobCommand, MigrateArgs};
pub use mds::{MdsAction, MdsAddArgs, MdsCommand, MdsRestoreArgs};
pub use mode::DiskModeArg;
pub use new_size::NewSize;
pub use osd::{FsckArgs, InspectArgs, InspectKind, OsdAction, OsdCommand, OsdCreateArgs, OsdPlaceArgs};
pub use placement::{BalanceArgs, BalanceCommand, ExplainCommand, FailureDomainArg, WhatIfArgs};
pub use pool::{PoolCommand, PoolCreateArgs, PoolSetArgs};
pub use provision::{OverCommitArg, ProvisionArg, ReserveArgs, VolumeSetArgs};
pub use qos::{QosCommand, QosTarget};
pub use snapshot::{SnapshotArg, SnapshotCommand};
pub use transfer::{ExportArgs, ExportFormat, ImportArgs};
pub use upgrade::UpgradeCommand;
pub use volume::{AccessArgs, AttachArgs, CloneArgs, VolumeCommand};
pub use wipe::WipeCommand;
pub use wipe_freed::SwitchArg;

use crate::cluster_file::GATEWAYS_MAX;
use crate::down::STOP_SECONDS;
use crate::place::Place;
use ashlar_chaos::{Aim, Plant};
use ashlar_types::scrub::ScrubTarget;
use ashlar_types::{DiskName, Name, OsdId, PgId, PoolId, parse_size};
use clap::{Args, Parser, Subcommand};
use osd::osd;
use std::path::PathBuf;

/// Distributed block storage: `ashlar up` starts a whole cluster on this machine.
#[derive(Debug, Parser)]
#[command(name = "ashlar", version, arg_required_else_help = true, infer_subcommands = false)]
pub struct CommandLine {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// What every command takes.
#[derive(Clone, Debug, Args)]
pub struct Global {
    /// The cluster: its folder, or HOST:PORT of its metadata nodes (several with commas) [default: $ASHLAR_CLUSTER, else
    /// ~/.ashlar, the folder of `ashlar up`, else /etc/ashlar, that of `ashlar init` and `join`]
    #[arg(long, global = true, value_name = "DIR|HOST:PORT", value_parser = Place::parse)]
    pub cluster: Option<Place>,
    /// Give a `volume` or `snapshot` command to the volume API, as the user and project of an openrc ($OS_AUTH_URL and the
    /// rest) [default: if $ASHLAR_API is 1 and there is no --cluster]
    #[arg(long, global = true)]
    pub api: bool,
    /// Print JSON for programs
    #[arg(long, global = true)]
    pub json: bool,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a whole cluster in a folder of this machine, or what is missing of it; prints how to reach it
    Up(UpArgs),
    /// Stop the cluster of a folder; its data stays
    Down(DownArgs),
    /// Begin a cluster of several machines on this one: its id, its CA and its first metadata node
    Init(InitArgs),
    /// Make this machine a host of a cluster, with a token of `ashlar host add`
    Join(JoinArgs),
    /// Hosts: who may join, with which roles, and who is shut out
    #[command(subcommand)]
    Host(HostCommand),
    /// How the cluster is, what is wrong and what to do about it
    Status,
    /// Only what is wrong, what it means and what to do; fails if anything is
    Health,
    /// OSDs: one process and one disk each
    Osd(Box<OsdCommand>),
    /// Whether PGs exchange members to be better balanced, and what moves
    Balance(BalanceArgs),
    /// Capabilities and TLS between gateways and OSDs
    #[command(subcommand)]
    DataPath(DataPathCommand),
    /// Where copies are, and why
    #[command(subcommand)]
    Explain(ExplainCommand),
    /// What would move, how much, and what would be unavailable; changes nothing
    WhatIf(WhatIfArgs),
    /// Pools: how often and how far apart data is kept
    #[command(subcommand)]
    Pool(PoolCommand),
    /// Volumes: the disks that machines attach
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Snapshots: what volumes held at a moment, named VOLUME@SNAPSHOT
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Quality of service: limits of operations and bytes a second, and shares of busy OSDs
    #[command(subcommand)]
    Qos(QosCommand),
    /// iSCSI: which volumes are targets, who is logged in, and which reservations initiators hold
    #[command(subcommand)]
    Iscsi(IscsiCommand),
    /// The clients of attached volumes, and how they fare; `ashlar volume attach` attaches one
    #[command(subcommand)]
    Attach(AttachCommand),
    /// Jobs: what gateways do for volumes in the background
    #[command(subcommand)]
    Job(JobCommand),
    /// Volumes that were deleted and can be brought back
    #[command(subcommand)]
    Bin(BinCommand),
    /// Volumes that were deleted so that nothing of them is left on any disk
    #[command(subcommand)]
    Wipe(WipeCommand),
    /// Backups that the volume API has made
    #[command(subcommand)]
    Backup(BackupCommand),
    /// The users that the volume API knows, where there is no Keystone
    #[command(subcommand)]
    Identity(IdentityCommand),
    /// Compare the copies of what is stored, and repair what is damaged
    Scrub(ScrubArgs),
    /// Where the time of requests goes, in each OSD and in all of them
    Perf(PerfArgs),
    /// The audit trail: who changed what, and when
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Rolling upgrades: which daemons are new, and the step that ends one
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Try the code against faults
    #[command(subcommand)]
    Chaos(ChaosCommand),
    /// Metadata nodes: who they are; `--config` runs one in the foreground
    Mds(MdsCommand),
    /// Gateways, which serve volumes over NBD and iSCSI; `--config` runs one in the foreground
    Gateway(GatewayCommand),
    /// Run an instance of the volume API (OpenStack Block Storage v3) in the foreground
    Api(DaemonArgs),
}

#[derive(Debug, Args)]
pub struct ScrubArgs {
    /// Read every block of every copy too, and verify its checksum
    #[arg(long)]
    pub deep: bool,
    /// Only the placement groups of this pool [default: all]
    #[arg(long, value_parser = name, conflicts_with_all = ["pg", "osd"])]
    pub pool: Option<Name>,
    /// Only this placement group, as pg.1.0
    #[arg(long, value_parser = pg, conflicts_with = "osd")]
    pub pg: Option<PgId>,
    /// Only the placement groups with a copy on this OSD
    #[arg(long, value_name = "ID")]
    pub osd: Option<u32>,
    /// Return when it is done, with an exit status that says whether all copies are good
    #[arg(long)]
    pub wait: bool,
    /// Withdraw what was asked for and is not done
    #[arg(long, conflicts_with_all = ["deep", "wait"])]
    pub cancel: bool,
}

impl ScrubArgs {
    pub fn target(&self) -> ScrubTarget {
        match (&self.pool, self.pg, self.osd) {
            (Some(pool), ..) => ScrubTarget::Pool(pool.clone()),
            (None, Some(pg), _) => ScrubTarget::Pgs(vec![pg]),
            (None, None, Some(osd)) => ScrubTarget::Osd(OsdId(osd)),
            (None, None, None) => ScrubTarget::All,
        }
    }
}

/// What is waited for at most between two looks.
const WATCH_SECONDS_MAX: u64 = 24 * 60 * 60;

#[derive(Debug, Args)]
pub struct PerfArgs {
    /// Only this OSD [default: the cluster and each OSD]
    #[arg(long, value_name = "ID")]
    pub osd: Option<u32>,
    /// What has come in the next so many seconds, again and again [default: what has come since each OSD's start]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=WATCH_SECONDS_MAX), allow_hyphen_values = true)]
    pub watch: Option<u64>,
    /// So often [default: until it is stopped]
    #[arg(long, value_name = "N", requires = "watch", value_parser = clap::value_parser!(u64).range(1..), allow_hyphen_values = true)]
    pub times: Option<u64>,
}

impl PerfArgs {
    pub fn osd(&self) -> Option<OsdId> {
        self.osd.map(OsdId)
    }
}

#[derive(Debug, Args)]
pub struct UpArgs {
    /// The cluster's folder [default: --cluster, else ~/.ashlar]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// How many OSDs; more than there are adds some [default: 3, or as many as there are]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64), allow_hyphen_values = true)]
    pub osds: Option<u32>,
    /// Make the pool `default` of a new cluster erasure-coded, as 4+2; it has K+M OSDs then unless told more
    #[arg(long, value_name = "K+M", allow_hyphen_values = true)]
    pub ec: Option<ashlar_types::erasure::Code>,
    /// Size of the file behind each new OSD [default: 10GiB]
    #[arg(long, value_name = "SIZE", value_parser = size, allow_hyphen_values = true)]
    pub osd_size: Option<u64>,
    /// Reserve the whole file on the host's disk now, rather than as it fills
    #[arg(long)]
    pub preallocate: bool,
    /// A block device or file to use as an OSD's disk; repeat it for more OSDs
    #[arg(long, value_name = "PATH", conflicts_with_all = ["osd_size", "preallocate"])]
    pub disk: Vec<PathBuf>,
    /// Destroy what the new disks hold; those that are OSDs of this cluster are left alone
    #[arg(long, requires = "disk")]
    pub wipe: bool,
    /// How many gateways; hosts reach a volume over iSCSI by two of them [default: 1, or as many as there are]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(GATEWAYS_MAX)), allow_hyphen_values = true)]
    pub gateways: Option<u8>,
    /// Stay, restart what dies, and stop everything at Ctrl-C
    #[arg(long)]
    pub foreground: bool,
    /// Make a new cluster without TLS: every user of this machine may do everything with it
    #[arg(long, conflicts_with = "tls")]
    pub plaintext: bool,
    /// Turn TLS on for a cluster that was made without, and is down
    #[arg(long)]
    pub tls: bool,
    /// From now on serve NBD over TCP only with TLS, to clients with the certificate that is made in nbd-tls/
    #[arg(long)]
    pub nbd_tls: bool,
}

/// A day: whoever waits longer waits for ever.
const TIMEOUT_SECONDS_MAX: u64 = 24 * 60 * 60;

#[derive(Debug, Args)]
pub struct DownArgs {
    /// The cluster's folder [default: --cluster, else ~/.ashlar]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// How long each process may take to end by itself before it is killed
    #[arg(long, value_name = "SECONDS", default_value_t = STOP_SECONDS, value_parser = clap::value_parser!(u64).range(..=TIMEOUT_SECONDS_MAX))]
    pub timeout: u64,
}

#[derive(Debug, Args)]
pub struct DaemonArgs {
    /// Its configuration, a TOML file; docs/operate.md lists the fields
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Print the configuration with every default filled in, and exit
    #[arg(long)]
    pub print_config: bool,
    /// Hold a lock on this file and write the process id into it, as long as the process lives
    #[arg(long, value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
    /// What to log, to stderr: error, warn, info, debug or trace, also per module, as info,ashlar_mds=debug
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub log: String,
    /// Leave the terminal: its end and its Ctrl-C don't reach the process
    #[arg(long)]
    pub own_session: bool,
}

#[derive(Debug, Subcommand)]
pub enum ChaosCommand {
    /// Run the cores through faults drawn from seeds, and check what clients saw
    Sim(SimArgs),
}

#[derive(Debug, Args)]
pub struct SimArgs {
    /// How many seeds
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: u64,
    /// The first of them
    #[arg(long, value_name = "S", default_value_t = 0)]
    pub first_seed: u64,
    /// Only this one: replays a failure
    #[arg(long, value_name = "S", conflicts_with_all = ["seeds", "first_seed"])]
    pub seed: Option<u64>,
    /// Build the cores with this bug in them; the simulator has to find it
    #[arg(long, value_name = "NAME")]
    pub plant: Option<Plant>,
    /// Aim the faults like this; otherwise each seed draws its own way
    #[arg(long, value_name = "NAME")]
    pub aim: Option<Aim>,
    /// With an erasure-coded pool, of a code that each seed draws
    #[arg(long)]
    pub ec: bool,
    /// How many seeds at a time [default: one for each processor]
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
    /// Print every event
    #[arg(long)]
    pub trace: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("a placement group is named pg.POOL.INDEX, as pg.1.0")]
struct PgError;

fn pg(text: &str) -> Result<PgId, PgError> {
    let (pool, index) = text.strip_prefix("pg.").unwrap_or(text).split_once('.').ok_or(PgError)?;
    let (pool, index) = (pool.parse().map_err(|_| PgError)?, index.parse().map_err(|_| PgError)?);
    Ok(PgId { pool: PoolId(pool), index })
}

fn size(text: &str) -> Result<u64, ashlar_types::SizeError> {
    parse_size(text)
}

fn name(text: &str) -> Result<Name, ashlar_types::NameError> {
    Name::new(text)
}

fn disk(text: &str) -> Result<DiskName, ashlar_types::NameError> {
    text.parse()
}

/// What clap says of a mistake, without the usage that it adds, in one line.
pub fn first_paragraph(text: &str) -> String {
    let lines = text.lines().map(str::trim).take_while(|line| !line.is_empty());
    let joined = lines.collect::<Vec<_>>().join(" ");
    joined.strip_prefix("error: ").unwrap_or(&joined).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn mistake(line: &str) -> String {
        let error = CommandLine::try_parse_from(line.split(' ')).expect_err(line);
        first_paragraph(&error.to_string())
    }

    #[test]
    fn the_command_line_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn the_spellings_that_scripts_use_are_understood() {
        for line in [
            "ashlar up",
            "ashlar up --dir /d --osds 5 --osd-size 10GiB --foreground",
            "ashlar up --disk /dev/a --disk /dev/b",
            "ashlar down --dir /d",
            "ashlar status --json",
            "ashlar --json status --cluster host:7400",
            "ashlar osd list",
            "ashlar osd kill 1",
            "ashlar osd start 1 --cluster /d",
            "ashlar osd --config /c",
            "ashlar osd inspect /disk",
            "ashlar osd inspect /disk log --json",
            "ashlar osd inspect /disk chunk layer.1/chunk.0",
            "ashlar osd fsck /disk",
            "ashlar pool create p --replicas 3 --min-size 2",
            "ashlar pool create p --ec 4+2 --failure-domain host --degraded-ok",
            "ashlar pool create p --replicas 3 --over-commit 1.5",
            "ashlar pool set p --over-commit none",
            "ashlar volume create v --size 1G --provision eager --rate 50MiB",
            "ashlar volume set v --provision eager --no-wait",
            "ashlar volume flatten v --rate 1GiB --no-wait --json",
            "ashlar volume migrate v --pool fast --provision lazy --rate 1GiB --no-wait",
            "ashlar job list --json",
            "ashlar job show job.3",
            "ashlar job pause 3",
            "ashlar job resume 3",
            "ashlar job rate 3 none",
            "ashlar job rate job.3 50MiB",
            "ashlar job cancel 3",
            "ashlar pool show p --json",
            "ashlar pool list",
            "ashlar identity restore-admin --config /etc/ashlar/api.toml",
            "ashlar volume create v --size 10GiB --pool p",
            "ashlar volume create v --size 1G --provision lazy --timeout 5",
            "ashlar volume set v --provision thin",
            "ashlar volume set v --size 1G --shrink --force",
            "ashlar volume set v --size 1G --provision lazy",
            "ashlar snapshot create v@s --thin-snapshots",
            "ashlar volume list --json",
            "ashlar volume show v",
            "ashlar volume delete v",
            "ashlar volume extend v --size 1.5TiB",
            "ashlar volume attach v --nbd",
            "ashlar volume attach v --force --read-only --gateway g",
            "ashlar volume attach v --iscsi",
            "ashlar volume attach v --iscsi --initiator iqn.2026-12.example:host --chap host --shared",
            "ashlar volume attach v --iscsi --chap host --chap-secret-file /s --json",
            "ashlar volume attach v --iscsi --chap host --chap-mutual target",
            "ashlar iscsi targets",
            "ashlar iscsi sessions --json",
            "ashlar iscsi reservations v",
            "ashlar volume detach v",
            "ashlar volume attach v@s",
            "ashlar volume detach v@s --gateway g",
            "ashlar volume delete v --snapshots",
            "ashlar volume clone v@s c",
            "ashlar volume clone v@s c --pool p",
            "ashlar volume clone v@s --count 1000 --name-template vdi-%04d --pool p",
            "ashlar volume clone v@s --count 1000 --name-template vdi-%04d --first 0 --json",
            "ashlar volume tree",
            "ashlar volume tree v --json",
            "ashlar snapshot create v s",
            "ashlar snapshot create v@s --timeout 5",
            "ashlar snapshot list",
            "ashlar snapshot list v --json",
            "ashlar snapshot show v@s",
            "ashlar snapshot delete v@s",
            "ashlar snapshot delete v s --json",
            "ashlar snapshot revert v@s --force",
            "ashlar snapshot diff v@a v@b --json",
            "ashlar snapshot diff v a b",
            "ashlar volume diff v@s --json",
            "ashlar volume diff c --origin",
            "ashlar scrub",
            "ashlar scrub --deep --wait --json",
            "ashlar scrub --pool p --wait",
            "ashlar scrub --pg pg.1.0 --deep",
            "ashlar scrub --osd 2",
            "ashlar scrub --cancel",
            "ashlar perf",
            "ashlar perf --osd 2 --json",
            "ashlar perf --watch 5",
            "ashlar perf --watch 5 --times 3 --json",
            "ashlar mds --config /c --print-config",
            "ashlar mds list --json",
            "ashlar mds add 2 10.0.0.2:7400",
            "ashlar mds add mds.4 h:7400 --data-dir /d",
            "ashlar mds remove mds.3",
            "ashlar mds transfer-leader 2",
            "ashlar gateway --config /c",
            "ashlar gateway restart gateway.2",
            "ashlar gateway restart --config /c",
            "ashlar api --config /c",
            "ashlar chaos sim --seeds 2000 --first-seed 7",
        ] {
            CommandLine::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn mistakes_make_one_clear_line() {
        assert!(mistake("ashlar volume create v --size -1").contains("\"-1\" is not a size"));
        assert!(mistake("ashlar volume create v --size 0").contains("a size must be more than 0"));
        assert!(mistake("ashlar volume create v --size ten").contains("\"ten\" is not a size"));
        assert!(mistake("ashlar volume create v").contains("--size <SIZE>"));
        assert!(mistake("ashlar volume create a@b --size 1G").contains("a name takes letters"));
        assert!(mistake("ashlar pool create p --replicas -3").contains("'-3'"));
        assert!(mistake("ashlar pool set p --over-commit -1").contains("an over-commit ratio is 0.01 to 10000"));
        assert!(mistake("ashlar pool set p").contains("--over-commit <RATIO>"));
        assert!(mistake("ashlar job show vol.3").contains("a job is named like job.7"));
        assert!(mistake("ashlar job rate 3 fast").contains("or `none`"));
        assert!(
            mistake("ashlar volume create v --size 1G --provision thick")
                .contains("[possible values: thin, lazy, eager]")
        );
        assert!(mistake("ashlar volume set v").contains("--provision <MODE>"));
        assert!(mistake("ashlar volume set v --shrink").contains("--size <SIZE>"));
        assert!(mistake("ashlar volume set v --size 1G --force").contains("--shrink"));
        assert!(mistake("ashlar up --osds 0").contains("'0'"));
        assert!(mistake("ashlar down --timeout 18446744073709551615").contains("is not in 0..=86400"));
        assert!(mistake("ashlar chaos sim --seeds 0").contains("'0'"));
        assert!(mistake("ashlar osd kill x").contains("'x'"));
        assert!(mistake("ashlar mds remove x").contains("named like mds.3"));
        assert!(mistake("ashlar vol").contains("'vol'"));
        assert!(mistake("ashlar snapshot create v@").contains("name"));
        assert!(mistake("ashlar volume attach v@s@t").contains("a name takes letters"));
        assert!(mistake("ashlar volume attach v --iscsi --initiator host").contains("iqn."));
        assert!(mistake("ashlar volume attach v --iscsi --chap a%b").contains("1 to 64 letters"));
        assert!(mistake("ashlar volume attach v --chap a").contains("--iscsi"));
        assert!(mistake("ashlar volume extend v@s --size 1G").contains("a name takes letters"));
        assert!(mistake("ashlar volume clone v@s").contains("<NAME>"));
        assert!(mistake("ashlar volume clone v@s a b").contains("'b'"));
        assert!(mistake("ashlar volume clone v@s a@b").contains("a name takes letters"));
        assert!(mistake("ashlar volume clone v@s --count 3").contains("--name-template <TEMPLATE>"));
        assert!(mistake("ashlar volume clone v@s --name-template c%d").contains("--count <N>"));
        assert!(mistake("ashlar volume clone v@s a --count 3 --name-template c%d").contains("--count"));
        assert!(mistake("ashlar volume clone v@s --count 3 --name-template c").contains("as %d or"));
        for count in ["0", "-1", "40001", "x"] {
            let line = format!("ashlar volume clone v@s --count {count} --name-template c%d");
            assert!(mistake(&line).contains(&format!("'{count}'")), "{line}");
        }
        assert!(mistake("ashlar volume clone v@s a --first 7").contains("--first <N>"));
        assert!(mistake("ashlar snapshot diff v@a").contains("2"));
        assert!(mistake("ashlar snapshot diff v a b c").contains("'c'"));
        assert!(mistake("ashlar volume diff v@a@b").contains("a name takes letters"));
        assert!(mistake("ashlar scrub --pg 7").contains("pg.POOL.INDEX"));
        assert!(mistake("ashlar scrub --pg pg.1.0 --osd 2").contains("--osd"));
        assert!(mistake("ashlar scrub --cancel --deep").contains("--deep"));
        assert!(mistake("ashlar perf --watch 0").contains("0 is not in 1..=86400"));
        assert!(mistake("ashlar perf --watch -1").contains("'-1'"));
        assert!(mistake("ashlar perf --times 2").contains("--watch <SECONDS>"));
        assert!(mistake("ashlar perf --osd two").contains("'two'"));
    }
}
