//! Why a command failed on its way through the volume API.

use ashlar_tenant::SessionError;

#[derive(Debug, thiserror::Error)]
pub enum TenantError {
    #[error("--api cannot be used with --cluster: it finds the cluster through $OS_AUTH_URL")]
    TwoWays,
    #[error("$ASHLAR_API is {value:?}; set it to 1 to go through the volume API, or to 0")]
    Switch { value: String },
    #[error("`{what}` is not available through the volume API; {instead}")]
    NotOffered { what: String, instead: &'static str },
    #[error(
        "--type needs --api, because only the volume API has volume types; without --api, use --pool and --provision"
    )]
    TypeNeedsApi,
    #[error("the volume API takes sizes in whole GiB, not {bytes} bytes; the next valid size is {next_gib}GiB")]
    Size { bytes: u64, next_gib: u64 },
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error("the volume API requires an initiator name for iSCSI; specify it with --initiator IQN")]
    NoInitiator,
    #[error("the volume API requires a host NQN for NVMe/TCP; specify it with --host-nqn NQN")]
    NoHostNqn,
}
