//! Why a step of deployment failed.

use crate::layout::Service;
use ashlar_mds::MdsError;
use ashlar_mirror_link::LinkError;
use ashlar_types::OsdId;
use ashlar_wire_control::ControlClientError;
use ashlar_wire_control::records::RecordsError;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    #[error("cannot {action} {}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{}: {reason}", path.display())]
    Config { path: PathBuf, reason: String },
    /// The arguments are invalid or contradict each other. The caller has to change the command.
    #[error("{what}")]
    Usage { what: String },
    /// A name identifies nothing. The caller has to look up what exists.
    #[error("{what}")]
    NotFound { what: String },
    /// The state of the cluster or the host forbids the command. The caller has to change that state first.
    #[error("{what}")]
    Precondition { what: String },
    /// A drive cannot be divided as requested, and nothing was written to it.
    #[error("cannot use {}: {reason}", path.display())]
    Division { path: PathBuf, reason: String },
    /// Something is busy, late or was interrupted. The same command may succeed later.
    #[error("{what}")]
    Unavailable { what: String },
    #[error("cannot determine the home directory; specify the cluster with --cluster")]
    NoHome,
    #[error(
        "no cluster in {}; start one with `ashlar up`, or name another with --cluster DIR|HOST:PORT",
        folder.display()
    )]
    NoCluster { folder: PathBuf },
    #[error("`{command}` needs a cluster directory on this machine; specify it with --cluster DIR")]
    NeedsFolder { command: &'static str },
    #[error("{service} is not in this cluster directory, which has {have}")]
    UnknownService { service: Service, have: String },
    #[error("another ashlar command has held the lock on {} for {} s; try again when it has finished", folder.display(), waited.as_secs())]
    FolderBusy { folder: PathBuf, waited: Duration },
    #[error("{} is locked by process {holder}, which is already running", path.display())]
    AlreadyRuns { path: PathBuf, holder: i32 },
    #[error("cannot start {service}")]
    Start { service: Service, source: io::Error },
    #[error("cannot stop {service}")]
    Stop { service: Service, source: io::Error },
    #[error("{service} exited during startup ({status}): {last_line}; its log is {}", log.display())]
    Died { service: Service, status: String, last_line: String, log: PathBuf },
    #[error(
        "cannot start {service}: {address} is taken by another program, and {told} expect it at that address; stop \
         that program, or move {service} with `ashlar down` and `ashlar up`, which interrupts attached volumes"
    )]
    AddressTaken { service: Service, address: String, told: String },
    #[error(
        "cannot create {id}: that id has been used, so the metadata or cluster.toml is older than the disks; no \
         disk was formatted. Restore the current state (see docs/guide/recover.md)"
    )]
    OsdIdUsed { id: OsdId },
    #[error("no free port for {service} at or above {first}")]
    NoPort { service: Service, first: u16 },
    #[error("{what} after {} s; see {}", waited.as_secs(), log.display())]
    NotReady { what: String, waited: Duration, log: PathBuf },
    #[error("the cluster in {} is down; start it with `ashlar up`", folder.display())]
    Down { folder: PathBuf },
    #[error("{} is in use by a running OSD; stop the OSD first", path.display())]
    DiskInUse { path: PathBuf },
    #[error("{osd} does not exist; see `ashlar osd list`")]
    UnknownOsd { osd: OsdId },
    #[error(
        "the keys were rotated, but {osds} may still accept the old keys; stop or restart these OSDs, and repeat \
         the command"
    )]
    KeysUnconfirmed { osds: String },
    #[error("cannot create the NBD certificates")]
    NbdCertificates { source: rcgen::Error },
    #[error("{what}")]
    System { what: &'static str, source: io::Error },
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error(transparent)]
    Records(RecordsError),
    #[error(transparent)]
    Trust(#[from] ashlar_trust::TrustError),
    #[error(transparent)]
    Osd(#[from] ashlar_osd::OsdError),
    #[error(transparent)]
    Mds(Box<MdsError>),
    #[error(transparent)]
    Attachment(#[from] ashlar_ops::AttachmentError),
    #[error(transparent)]
    Gateway(#[from] ashlar_gateway::GatewayError),
    #[error(transparent)]
    Link(Box<LinkError>),
    #[error(transparent)]
    Api(#[from] ashlar_api_daemon::DaemonError),
    #[error(transparent)]
    Host(#[from] ashlar_system::SystemError),
}

impl From<MdsError> for DeployError {
    fn from(error: MdsError) -> DeployError {
        DeployError::Mds(Box::new(error))
    }
}

impl From<LinkError> for DeployError {
    fn from(error: LinkError) -> DeployError {
        DeployError::Link(Box::new(error))
    }
}

impl From<RecordsError> for DeployError {
    fn from(error: RecordsError) -> DeployError {
        match error {
            RecordsError::Control(error) => DeployError::Control(error),
            error => DeployError::Records(error),
        }
    }
}

impl DeployError {
    /// Whether the metadata service has refused because its state is older than a disk.
    pub fn is_rollback(&self) -> bool {
        matches!(self, DeployError::Control(ControlClientError::Rollback(_)))
    }

    /// Whether the metadata service has refused because it serves only after `ashlar upgrade finish`.
    pub fn needs_finish(&self) -> bool {
        matches!(self, DeployError::Control(error) if error.needs_finish())
    }

    /// Returns the error and its sources in one line.
    pub fn one_line(&self) -> String {
        ashlar_types::error_text::one_line(self)
    }
}
