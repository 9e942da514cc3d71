//! Arguments of `ashlar mirror`.

use super::{PeerCommand, TIMEOUT_SECONDS_MAX, bin, name};
use ashlar_types::Name;
use ashlar_types::mirror::{MirrorSettings, PointId};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Pair this cluster with others, and set bandwidth limits
    #[command(subcommand)]
    Peer(PeerCommand),
    /// Start mirroring a volume or a group of volumes to a peer
    ///
    /// The volumes can stay in use. If the peer cannot create the replica, no mirror is left behind.
    Enable(MirrorEnableArgs),
    /// Add a volume to a mirror, on the primary
    ///
    /// Only the new volume is copied in full. The replica stays at its last point until that copy is complete. This host
    /// must reach the peer's endpoint.
    Add {
        /// Name of the mirror or of one of its volumes
        #[arg(value_parser = name)]
        name: Name,
        /// Volume to add
        #[arg(value_parser = name)]
        volume: Name,
    },
    /// List the mirrors, or show the details of one
    #[command(visible_aliases = ["list", "show"], alias = "ls")]
    Status {
        /// Name of a mirror or of one of its volumes
        #[arg(value_parser = name)]
        name: Option<Name>,
    },
    /// Change a mirror's settings, on the primary
    #[command(group(ArgGroup::new("settings").required(true).multiple(true)))]
    Set {
        #[command(flatten)]
        mirrors: MirrorSelection,
        /// Recovery point objective, from 5s to 30d
        #[arg(long, value_name = "TIME", value_parser = rpo, allow_hyphen_values = true, group = "settings")]
        rpo: Option<u64>,
        /// Number of points that each side keeps
        #[arg(long, value_name = "N", value_parser = keep(), group = "settings")]
        keep: Option<u32>,
        /// Peer's pool for a replica that has not been created yet
        #[arg(long, value_parser = name, group = "settings")]
        pool: Option<Name>,
    },
    /// Stop sending changes to the peer, until the mirror is resumed or its roles change
    ///
    /// Run it on the primary. A transfer that has begun is finished, and `mirror sync` still works.
    Pause(MirrorSelection),
    /// Resume a paused mirror, which then sends only the changes
    Resume(MirrorSelection),
    /// Wait until the replica has every write made before this command
    Sync(MirrorBatch),
    /// Swap the roles of both sides without losing a write
    ///
    /// Run it on either side, after detaching the volumes. Both clusters must be up.
    Switchover {
        #[command(flatten)]
        batch: MirrorBatch,
        /// Side that becomes the primary, which makes the command safe to repeat [default: the replica]
        #[arg(long, value_name = "SIDE")]
        to: Option<MirrorSide>,
        /// Detach the volumes in this cluster and fence their clients
        #[arg(long)]
        force: bool,
    },
    /// Stop all writes to the primary, without promoting the peer
    Demote {
        #[command(flatten)]
        batch: MirrorBatch,
        /// Detach the volumes and fence their clients
        #[arg(long)]
        force: bool,
    },
    /// Make this side the primary, even if the peer is lost
    ///
    /// Without --force, the command reports what would be lost, and promotes only if that is nothing.
    #[command(visible_alias = "promote")]
    Failover {
        #[command(flatten)]
        batch: MirrorBatch,
        /// Accept the loss of the writes that have not arrived
        #[arg(long)]
        force: bool,
        /// Older point to continue from; later points are kept as snapshots [default: the newest]
        #[arg(long, value_name = "ID", value_parser = point, conflicts_with = "all")]
        point: Option<PointId>,
    },
    /// Make this side follow the peer, and keep its diverged writes as snapshots
    Resync {
        #[command(flatten)]
        batch: MirrorBatch,
        /// Copy all data instead of the differences
        #[arg(long)]
        full: bool,
    },
    /// Bring a returned site up to date, and make it the primary again
    ///
    /// Run it on the site that was lost. Writes that never reached the peer are kept as snapshots. After an
    /// interruption, repeat the command.
    Failback {
        #[command(flatten)]
        batch: MirrorBatch,
        /// Detach the volumes in this cluster and fence their clients
        #[arg(long)]
        force: bool,
        /// Stop before the switchover, so that the peer's clients can keep running
        #[arg(long)]
        resync_only: bool,
    },
    /// Create writable clones of a replica, without interrupting the mirror
    TestFailover(TestFailoverArgs),
    /// Compare the newest common point of both sides by checksums
    ///
    /// Exits with 1 if they differ. This host must reach the peer's endpoint.
    Verify(MirrorSelection),
    /// Stop mirroring, and keep this side's volumes as ordinary ones
    Disable {
        #[command(flatten)]
        batch: MirrorBatch,
        /// Also move the peer's replica to the bin, for its pool's retention or else for a week
        #[arg(long)]
        delete_replica: bool,
        /// Release a replica although its primary may still exist
        #[arg(long, conflicts_with = "delete_replica")]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub struct MirrorSelection {
    /// Names of mirrors; a volume's name selects its whole group
    #[arg(value_name = "NAME", value_parser = name, required_unless_present = "all", conflicts_with_all = ["all", "peer"])]
    pub names: Vec<Name>,
    /// Select all mirrors whose role allows the command
    #[arg(long)]
    pub all: bool,
    /// Limit --all to the mirrors with this peer
    #[arg(long, value_parser = name)]
    pub peer: Option<Name>,
}

#[derive(Debug, Args)]
pub struct MirrorBatch {
    #[command(flatten)]
    pub mirrors: MirrorSelection,
    #[command(flatten)]
    pub stall: StallArgs,
}

#[derive(Debug, Args)]
pub struct StallArgs {
    /// Seconds without progress after which the command stops waiting
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = super::seconds_in(1..=TIMEOUT_SECONDS_MAX))]
    pub timeout: u64,
}

#[derive(Debug, Args)]
pub struct MirrorEnableArgs {
    /// Volume name
    #[arg(value_parser = name, required_unless_present = "group", conflicts_with_all = ["group", "volumes"])]
    pub volume: Option<Name>,
    /// Name for a group of volumes that stay consistent with each other
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub group: Option<Name>,
    /// Volumes of the group [default: those of the snapshot group or tenant's group of that name]
    #[arg(long, value_name = "A,B,...", value_delimiter = ',', value_parser = name)]
    pub volumes: Vec<Name>,
    /// Peer that keeps the replica
    #[arg(long, value_parser = name)]
    pub peer: Name,
    /// Recovery point objective, from 5s to 30d
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = rpo, allow_hyphen_values = true)]
    pub rpo: u64,
    /// Number of points that each side keeps
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = keep())]
    pub keep: u32,
    /// Peer's pool for the replica [default: the peer's default pool]
    #[arg(long, value_parser = name)]
    pub pool: Option<Name>,
    /// Wait until the first copy is complete
    #[arg(long)]
    pub wait: bool,
    #[command(flatten)]
    pub stall: StallArgs,
}

#[derive(Debug, Args)]
pub struct TestFailoverArgs {
    #[command(flatten)]
    pub mirrors: MirrorSelection,
    /// Ending of the clones' names, which are VOLUME-SUFFIX
    #[arg(long, default_value = "test", value_parser = name)]
    pub suffix: Name,
    /// Point to clone [default: the newest]
    #[arg(long, value_name = "ID", value_parser = point, conflicts_with_all = ["all", "clean_up"])]
    pub point: Option<PointId>,
    /// Delete the clones of an earlier test; refused while one is attached or has snapshots
    #[arg(long)]
    pub clean_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MirrorSide {
    Here,
    Peer,
}

fn keep() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(MirrorSettings::KEEP_MAX))
}

fn rpo(text: &str) -> Result<u64, &'static str> {
    let allowed = MirrorSettings::RPO_SECONDS_MIN..=MirrorSettings::RPO_SECONDS_MAX;
    let seconds = bin::retention(text).ok().filter(|seconds| allowed.contains(seconds));
    seconds.ok_or("the RPO must be a time from 5s to 30d, such as 30s, 15m or 1h")
}

/// Also accepts the name of the point's snapshots.
fn point(text: &str) -> Result<PointId, &'static str> {
    let digits = text.strip_prefix("mirror-").unwrap_or(text);
    let id = u64::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 16);
    id.map(PointId).ok_or("a point has 16 hexadecimal digits, as `ashlar mirror status NAME` shows")
}

#[cfg(test)]
mod tests {
    use super::super::{CommandLine, first_paragraph};
    use clap::Parser;

    #[test]
    fn a_mistake_names_the_argument() {
        for (line, expected) in [
            ("enable db", "--peer"),
            ("enable --volumes a,b --peer west", "required"),
            ("enable db --volumes a,b --peer west", "cannot be used with"),
            ("enable db --peer west --rpo 4s", "5s to 30d"),
            ("enable db --peer west --rpo 30", "such as 30s"),
            ("enable db --peer west --keep 0", "--keep"),
            ("set db", "--rpo"),
            ("promote --force", "<NAME>"),
            ("failover db --all", "cannot be used with"),
            ("failover db --peer east", "cannot be used with"),
            ("failover db --point 12", "16 hexadecimal digits"),
        ] {
            let error = CommandLine::try_parse_from(format!("ashlar mirror {line}").split(' ')).expect_err(line);
            assert!(first_paragraph(&error.to_string()).contains(expected), "{line}: {error}");
        }
    }
}
