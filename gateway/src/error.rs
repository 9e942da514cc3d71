//! Errors of the gateway, and of the requests that manage it.

use ashlar_driver_nbd::TlsError;
use ashlar_trust::TrustError;
use ashlar_wire_control::ControlClientError;
use ashlar_wire_control::records::RecordsError;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// `reason` starts with the configuration key.
    #[error("{reason}")]
    Config { reason: String },
    #[error(transparent)]
    Credentials(#[from] TrustError),
    #[error("nbd_tls")]
    NbdTls(#[source] TlsError),
    #[error("cannot read {}", path.display())]
    UnreadableSecret { path: PathBuf, source: io::Error },
    #[error("{}: {reason}", path.display())]
    InvalidSecret { path: PathBuf, reason: String },
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error(transparent)]
    Records(RecordsError),
    #[error("the cluster has reached the limit of {} iSCSI or NVMe/TCP gateways", u16::MAX)]
    TooManyPortals,
    #[error("{gateway} was not restarted: {reason}")]
    Restart { gateway: String, reason: String },
    #[error(
        "{gateway} has not finished its restart after {} s, and may still do so; its log shows what it is waiting for. \
         Stopping it would disconnect its guests",
        waited.as_secs()
    )]
    RestartLate { gateway: String, waited: std::time::Duration },
    #[error("cannot disconnect the clients of {disk}: {reason}")]
    Disconnect { disk: String, reason: String },
    #[error("cannot readmit the guests of {disk}: {reason}")]
    Readmit { disk: String, reason: String },
    #[error("this binary supports handover version {supported}, not {version}")]
    HandoverVersion { version: u32, supported: u32 },
    #[error("{what}")]
    System { what: &'static str, source: io::Error },
}

impl From<RecordsError> for GatewayError {
    fn from(error: RecordsError) -> GatewayError {
        match error {
            RecordsError::Control(error) => GatewayError::Control(error),
            error => GatewayError::Records(error),
        }
    }
}

impl GatewayError {
    /// Returns the error and its sources on one line.
    pub fn one_line(&self) -> String {
        ashlar_types::error_text::one_line(self)
    }
}
