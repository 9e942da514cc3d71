//! Why a command failed on its way through the volume API.

use hyper::StatusCode;
use std::error::Error;
use std::io;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum TenantError {
    #[error("--api finds the cluster by $OS_AUTH_URL; leave out --api or --cluster")]
    TwoWays,
    #[error("$ASHLAR_API is {value:?}; set it to 1 to go through the volume API, or to 0")]
    Switch { value: String },
    #[error("`{what}` does not go through the volume API; {instead}")]
    NotOffered { what: String, instead: &'static str },
    #[error("volume types are the volume API's: --type needs --api; without it there are --pool and --provision")]
    TypeNeedsApi,
    #[error("the volume API takes sizes in whole GiB, and {bytes} bytes is none; the next is {next_gib}GiB")]
    Size { bytes: u64, next_gib: u64 },
    #[error("${variable} is not set; read your project's openrc first: `. ./openrc`")]
    Unset { variable: &'static str },
    #[error("$OS_AUTH_TYPE is {kind:?}; sign in by `password` or `v3applicationcredential`")]
    AuthType { kind: String },
    #[error("{url:?} is not a URL like https://HOST:PORT/v3; check $OS_AUTH_URL and the catalog")]
    Url { url: String },
    #[error("cannot read the certificates of authorities from {from}; $OS_CACERT names a PEM file of them")]
    Authorities { from: String, source: io::Error },
    #[error("cannot sign in at {url} as the openrc says ({status}): {message}")]
    SignIn { url: String, status: StatusCode, message: String },
    #[error("the catalog has no volume API for {wanted}; check $OS_INTERFACE and $OS_REGION_NAME")]
    NoEndpoint { wanted: String },
    #[error("there is a volume API in each of the regions {regions}; choose one with $OS_REGION_NAME")]
    Regions { regions: String },
    #[error("no answer to {request}")]
    NoAnswer { request: String, source: Box<dyn Error + Send + Sync> },
    #[error("the answer has no readable {what}; check that the openrc and the catalog name the right services")]
    Form { what: &'static str, source: Option<serde_json::Error> },
    #[error("the volume API refuses ({}): {message}", status.as_u16())]
    Refused { status: StatusCode, message: String },
    #[error("{kind} {name:?} does not exist")]
    NotFound { kind: &'static str, name: String },
    #[error("{kind} {name:?} exists already")]
    Exists { kind: &'static str, name: String },
    #[error("several {kind}s are named {name:?}; name one by its id: {ids}")]
    Ambiguous { kind: &'static str, name: String, ids: String },
    #[error("{what} is left in state {status}: {why}")]
    Failed { what: String, status: String, why: String },
    #[error("{what} is still {status} after {} s; the API goes on with it, and `show` says when it is done", waited.as_secs())]
    Late { what: String, status: String, waited: Duration },
    #[error("volume {name} is encrypted by the host that uses it; attach it with `openstack server add volume`")]
    Encrypted { name: String },
    #[error("volume {name} is attached to server {server}; detach it with `openstack server remove volume`")]
    OfServer { name: String, server: String },
    #[error("the gateway of the volume API serves no iSCSI; leave out --iscsi")]
    NoIscsi,
    #[error("the volume API lets only named hosts log in; say which with --initiator IQN")]
    NoInitiator,
}
