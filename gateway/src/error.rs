//! Errors of the gateway, and of the requests that manage it.

use ashlar_driver_nbd::TlsError;
use ashlar_trust::TrustError;
use ashlar_types::control::ControlReply;
use ashlar_wire_control::ControlClientError;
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
    /// The metadata node has another version, or one side has a bug.
    #[error("unexpected reply from the metadata service to {request}: {reply}")]
    Unexpected { request: &'static str, reply: String },
    /// The record was written by a newer version, or is damaged.
    #[error("the cluster's record {key} is not readable: {source}")]
    Document { key: String, source: serde_json::Error },
    #[error(transparent)]
    DocumentKey(#[from] ashlar_types::records::RecordKeyError),
    #[error("the cluster has reached the limit of {} iSCSI gateways", u16::MAX)]
    TooManyPortals,
    #[error("{gateway} was not restarted: {reason}")]
    Restart { gateway: String, reason: String },
    #[error("this binary supports handover versions {oldest} to {newest}, not {version}")]
    HandoverVersion { version: u32, oldest: u32, newest: u32 },
    #[error("{what}")]
    System { what: &'static str, source: io::Error },
}

impl GatewayError {
    pub(crate) fn unexpected(request: &'static str, reply: &ControlReply) -> GatewayError {
        GatewayError::Unexpected { request, reply: format!("{reply:?}").chars().take(200).collect() }
    }

    /// Returns the error and its sources on one line.
    pub fn one_line(&self) -> String {
        ashlar_types::error_text::one_line(self)
    }
}
