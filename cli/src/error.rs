//! Why a command failed, as one line for people.

pub use ashlar_types::error_text::reasons;

use ashlar_api_daemon::DaemonError;
use ashlar_client::{AttachError, OpenError};
use ashlar_deploy::DeployError;
use ashlar_deploy::process::EXIT_ADDRESS_IN_USE;
use ashlar_gateway::GatewayError;
use ashlar_mirror_link::LinkError;
use ashlar_ops::{AttachmentError, PointError};
use ashlar_types::control::ControlError;
use ashlar_types::nvme::Fabric;
use ashlar_types::{BlockError, JobId, Name, NameError, WipeId};
use ashlar_wire_control::ControlClientError;
use ashlar_wire_control::records::RecordsError;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum CliError {
    #[error("cannot {action} {}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{}: {reason}", path.display())]
    Config { path: PathBuf, reason: String },
    /// The arguments are invalid or contradict each other. The caller has to change the command.
    #[error("{what}")]
    Usage { what: String },
    /// A name or a selection identifies nothing, or is ambiguous. The caller has to look up what exists.
    #[error("{what}")]
    NotFound { what: String },
    /// The state of the cluster or the host forbids the command. The caller has to change that state first.
    #[error("{what}")]
    Precondition { what: String },
    /// Something is busy, late or was interrupted. The same command may succeed later.
    #[error("{what}")]
    Unavailable { what: String },
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error(transparent)]
    Tenant(#[from] crate::tenant::TenantError),
    #[error(transparent)]
    Trust(#[from] ashlar_trust::TrustError),
    #[error(transparent)]
    Token(#[from] ashlar_trust::TokenError),
    #[error(transparent)]
    Records(RecordsError),
    #[error(
        "gateway {gateway:?} does not serve {fabric}: its configuration has no [{}] section, or it has not started yet",
        if *fabric == Fabric::Nvme { "nvme" } else { "iscsi" }
    )]
    NoPortal { gateway: String, fabric: Fabric },
    #[error("no {wanted} is up; see `ashlar gateway list`, and start one or choose one with --gateway")]
    NoGateway { wanted: String },
    #[error("the audit trail {of} is broken")]
    Chain { of: String, source: ashlar_types::audit::ChainError },
    #[error("the gateway at {address} does not serve {volume:?} yet: {reason}")]
    Gateway { address: String, volume: String, reason: String },
    /// Whoever had it may still write to these PGs.
    #[error(
        "volume {name:?} was {done}, but the previous holder is still not fenced after {} s: waiting for {pgs}; it \
         will be fenced when they respond; see `ashlar status`",
        waited.as_secs()
    )]
    NotFenced { name: String, done: &'static str, waited: Duration, pgs: String },
    #[error(
        "snapshot {name} was created, but after {} s it is not available and may still change: waiting for {pgs}; \
         check its state with `ashlar snapshot show {name}`",
        waited.as_secs()
    )]
    NotAvailable { name: String, waited: Duration, pgs: String },
    #[error(
        "cannot reserve space for volume {name}: other volumes used the free space in the meantime; see `ashlar \
         pool show`"
    )]
    NotReserved { name: String },
    #[error(
        "not all OSDs have confirmed the space reservation of volume {name} after {} s; look for down OSDs with \
         `ashlar status`, and check the reservation with `ashlar volume show {name}`",
        waited.as_secs()
    )]
    StillReserving { name: String, waited: Duration },
    #[error(
        "{done}, but there was not enough space to reserve, so volume {name} is now thin; retry with `ashlar volume \
         set {name} --provision lazy`"
    )]
    BecameThin { name: String, done: String },
    #[error("{made}, but volume {name} is not {mode} yet (retry with `ashlar volume set {name} --disk-mode {mode}`)")]
    ModeNotSet { made: String, name: String, mode: &'static str, source: Box<CliError> },
    #[error("{job} does not exist: it may have finished or been cancelled; see `ashlar job list`")]
    NoJob { job: JobId },
    #[error("{wipe} does not exist; see `ashlar wipe list`")]
    NoWipe { wipe: WipeId },
    #[error("{job} of volume {volume} was cancelled before it finished; its completed work is kept")]
    JobGivenUp { job: JobId, volume: Name },
    #[error(
        "{job} was cancelled before volume {volume} was fully migrated to pool {pool}; no data is lost; resume with \
         `ashlar volume migrate {volume} --pool {pool}`"
    )]
    MigrationGivenUp { job: JobId, volume: Name, pool: Name },
    #[error(
        "volume {volume} was migrated to pool {pool}, but is now thin because other volumes used the free space; \
         reserve space again with `ashlar volume set {volume} --provision MODE`"
    )]
    MigratedThin { volume: Name, pool: Name },
    #[error(
        "{job} was cancelled while shrinking volume {volume}; any data discarded under --force is lost; check the \
         size with `ashlar volume show {volume}`"
    )]
    ShrinkGivenUp { job: JobId, volume: Name },
    #[error("volume {name} was not shrunk: cannot discard the data beyond the new size: {source}")]
    Shrink { name: Name, source: BlockError },
    #[error("pool {name:?} does not exist")]
    NoPool { name: Name },
    #[error(
        "snapshot group {name} was created, but after {} s its snapshots may still change, and writes to its \
         volumes are blocked: waiting for {pgs}; check its state with `ashlar snapshot group show {name}`, or \
         cancel it with `ashlar snapshot group delete {name}`",
        waited.as_secs()
    )]
    GroupNotAvailable { name: String, waited: Duration, pgs: String },
    /// The first requests for many clones were done, and then one was not.
    #[error(
        "only {made} of {wanted} clones were created, up to {last}; continue with `--first {first_left} --count {}` \
         after fixing this error",
        wanted - made
    )]
    Cloned { made: usize, wanted: usize, last: Name, first_left: u64, source: Box<CliError> },
    #[error("cloning failed and was rolled back{}", if left.is_empty() { String::new() } else { format!(", but {} could not be deleted", left.join(", ")) })]
    NotCloned { left: Vec<String>, source: Box<CliError> },
    #[error("cannot import volume {name}: {reason}{what_now}")]
    Import { name: Name, reason: String, what_now: String },
    #[error("cannot export {name}: {reason}")]
    Export { name: String, reason: String },
    #[error("cannot {action}")]
    Backup { action: String, source: Box<ashlar_backup::BackupError> },
    #[error("cannot use {place} as a backup repository")]
    Repository { place: String, source: Box<dyn Error + Send + Sync> },
    #[error(transparent)]
    Passphrase(#[from] ashlar_seal::PassphraseError),
    #[error("cannot compare {name} at byte {offset}")]
    Compare { name: String, offset: u64, source: BlockError },
    #[error("cannot open the volume from this host")]
    Open { source: Box<OpenError> },
    #[error("--name-template produces an invalid volume name")]
    NameTemplate { source: NameError },
    #[error(transparent)]
    Osd(#[from] ashlar_osd::OsdError),
    #[error(transparent)]
    Mds(#[from] ashlar_mds::MdsError),
    #[error(transparent)]
    GatewayDaemon(GatewayError),
    #[error(transparent)]
    Csi(ashlar_csi::CsiError),
    /// A daemon could not begin or go on.
    #[error("{what}")]
    Daemon { what: &'static str, source: Box<dyn Error + Send + Sync> },
    #[error("{what}")]
    System { what: &'static str, source: io::Error },
    #[error(transparent)]
    Link(LinkError),
    #[error(transparent)]
    Deploy(DeployError),
    #[error(transparent)]
    Api(#[from] DaemonError),
    #[error(transparent)]
    Host(#[from] ashlar_system::SystemError),
    #[error("{0}")]
    Schedule(ashlar_schedule_core::RequestError),
}

impl From<DeployError> for CliError {
    fn from(error: DeployError) -> CliError {
        match error {
            DeployError::Control(error) => error.into(),
            DeployError::Attachment(error) => error.into(),
            error => CliError::Deploy(error),
        }
    }
}

impl From<AttachError> for CliError {
    fn from(error: AttachError) -> CliError {
        match error {
            AttachError::Control(error) => error.into(),
            AttachError::Open(source) => CliError::Open { source },
        }
    }
}

impl From<RecordsError> for CliError {
    fn from(error: RecordsError) -> CliError {
        match error {
            RecordsError::Control(error) => CliError::Control(error),
            error => CliError::Records(error),
        }
    }
}

impl From<PointError> for CliError {
    fn from(error: PointError) -> CliError {
        let what = match error {
            PointError::Control(error) => return error.into(),
            PointError::Refused(what) => what,
            PointError::CloneExists { .. } => format!("{error}; use --clean-up first, or another --suffix"),
            PointError::CloneName { .. } => format!("{error}; use a shorter --suffix"),
            PointError::NotCloned { left, source } => {
                return CliError::NotCloned { left, source: Box::new(source.into()) };
            }
        };
        CliError::Precondition { what }
    }
}

/// Adds the options and commands that help.
impl From<AttachmentError> for CliError {
    fn from(error: AttachmentError) -> CliError {
        let what = match error {
            AttachmentError::Control(error) => return error.into(),
            AttachmentError::Records(error) => return error.into(),
            AttachmentError::LocksOutNbd { volume, gateway } => format!(
                "{volume} is attached to {gateway} over NBD, and a host list or a secret would lock out the NBD \
                 clients; detach it there first"
            ),
            AttachmentError::SharedLimits { .. } => {
                format!("{error}; set its limits with `ashlar qos set --attachment`")
            }
            AttachmentError::OpenTarget { .. } => format!("{error}; detach it without --initiator or --host-nqn"),
            AttachmentError::IscsiOnly { .. }
            | AttachmentError::OtherFabric { .. }
            | AttachmentError::UnknownInitiator { .. } => error.to_string(),
        };
        CliError::Precondition { what }
    }
}

impl From<ashlar_tenant::SessionError> for CliError {
    fn from(error: ashlar_tenant::SessionError) -> CliError {
        CliError::Tenant(error.into())
    }
}

impl From<LinkError> for CliError {
    fn from(error: LinkError) -> CliError {
        match error {
            LinkError::Control(error) => CliError::Control(error),
            error => CliError::Link(error),
        }
    }
}

impl From<GatewayError> for CliError {
    fn from(error: GatewayError) -> CliError {
        match error {
            // Commands match on this variant, for example to report that the cluster is down.
            GatewayError::Control(error) => CliError::Control(error),
            error => CliError::GatewayDaemon(error),
        }
    }
}

impl CliError {
    /// Adds the running command's own `--force` to a refusal of an attached volume. Most commands have none.
    pub fn suggest_force(self, command: &str) -> CliError {
        match self {
            CliError::Control(ControlClientError::Refused(refusal @ ControlError::Attached { .. })) => {
                CliError::Precondition {
                    what: format!("{refusal}, or fence its holder with `ashlar {command} --force`"),
                }
            }
            other => other,
        }
    }

    pub fn exit_status(&self) -> u8 {
        if is_address_in_use(self) { EXIT_ADDRESS_IN_USE } else { 1 }
    }

    /// The whole chain of reasons in one line.
    pub fn one_line(&self) -> String {
        ashlar_types::error_text::one_line(self)
    }
}

fn is_address_in_use(error: &(dyn Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if error.downcast_ref::<io::Error>().is_some_and(|e| e.kind() == io::ErrorKind::AddrInUse) {
            return true;
        }
        next = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_make_one_line() {
        let source = io::Error::new(io::ErrorKind::PermissionDenied, "not\nyours");
        let error = CliError::File { action: "read", path: "/x".into(), source };
        assert_eq!(error.one_line(), "cannot read /x: not yours");
    }

    #[test]
    fn force_is_suggested_only_by_the_command_that_has_it() {
        let refusal = ControlError::Attached { name: "v".into(), holder: "g".into() };
        let error = CliError::Control(refusal.into());
        assert!(!error.one_line().contains("--force"), "{error}");
        assert!(error.suggest_force("snapshot revert").one_line().ends_with("`ashlar snapshot revert --force`"));
        let other = CliError::from(DeployError::NoHome).suggest_force("volume attach");
        assert!(matches!(other, CliError::Deploy(DeployError::NoHome)));
    }

    #[test]
    fn a_taken_address_has_its_own_exit_status() {
        let taken: Box<dyn Error + Send + Sync> = Box::new(io::Error::from(io::ErrorKind::AddrInUse));
        assert_eq!(
            CliError::from(DaemonError::Start { what: "api", source: taken }).exit_status(),
            EXIT_ADDRESS_IN_USE
        );
        let listen = GatewayError::System { what: "cannot listen", source: io::ErrorKind::AddrInUse.into() };
        assert_eq!(CliError::from(listen).exit_status(), EXIT_ADDRESS_IN_USE);
        let other: Box<dyn Error + Send + Sync> = Box::new(io::Error::from(io::ErrorKind::NotFound));
        assert_eq!(CliError::Daemon { what: "mds", source: other }.exit_status(), 1);
    }
}
