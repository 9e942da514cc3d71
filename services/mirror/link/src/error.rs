//! Why pairing or a connection failed. A text stays the same while its cause does, because mirrors store it.

use ashlar_types::{ClusterId, Name};
use ashlar_wire_control::ControlClientError;
use serde::{Deserialize, Serialize};
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error("cannot read the peers: the metadata service does not answer")]
    MetadataTimeout,
    #[error("cannot decode the record {key}")]
    Record { key: String, source: serde_json::Error },
    #[error("cannot create or load this cluster's mirroring key")]
    Key(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "this cluster has no mirror endpoint; run `ashlar up --mirror-listen IP` for a cluster directory (127.0.0.1 if \
         both clusters are on this machine), or add a [mirror] table with listen = \"IP:7380\" to /etc/ashlar/api.toml \
         and restart the API"
    )]
    NoEndpoint,
    #[error("{0}")]
    Invalid(String),
    #[error(
        "this is not a pairing token, or it is incomplete; copy the whole token that `ashlar mirror peer token` printed"
    )]
    Token,
    #[error("a cluster cannot be paired with itself or its copy; use this token on the other cluster")]
    OwnToken,
    #[error(
        "the peer name {0} is taken; choose another, or use --replace to pair a rebuilt or unpaired site under this name"
    )]
    NameTaken(Name),
    #[error(
        "mirrors still name the removed peer {0}; choose another name, or use --replace to continue them with the new peer"
    )]
    NameHasMirrors(Name),
    #[error("that cluster is already paired under the name {0}")]
    AlreadyPaired(Name),
    #[error("this cluster's peers changed during the command; run it again")]
    Changed,
    #[error("peer {0} does not exist; see `ashlar mirror peer list`")]
    UnknownPeer(Name),
    #[error("cannot remove peer {peer}: it has mirrors ({mirrors}); disable them first, or use --force")]
    InUse { peer: Name, mirrors: String },
    #[error("cannot connect to peer {peer} at {address}: {cause}")]
    Connect { peer: Name, address: String, cause: Failure },
    #[error("cannot pair with the cluster at {address}: {cause}")]
    Pair { address: String, cause: Failure },
    #[error("lost the connection to peer {peer}: {cause}")]
    Lost { peer: Name, cause: Failure },
}

/// Why one connection failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{0}; check the address, the firewall, and that `ashlar api` runs there with a mirror endpoint")]
    Unreachable(io::Error),
    #[error("the TLS handshake failed; check that the address is that of a running mirror endpoint")]
    Handshake,
    #[error(
        "another cluster ({0}) answers there; correct the address or, if the site was rebuilt, pair again with --replace"
    )]
    OtherCluster(ClusterId),
    #[error(
        "that cluster has removed the pairing or token and changed its key; pair again with a new token and --replace"
    )]
    OtherKey,
    #[error(
        "that cluster uses mirror protocol version {theirs}, and this one version {ours}; upgrade the older cluster"
    )]
    Version { ours: u32, theirs: u32 },
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the other side closed the connection")]
    Closed,
    #[error("no response for {0} s")]
    Timeout(u64),
    #[error("a message exceeds the limit of {0} bytes")]
    TooLong(usize),
    #[error("the other side sent a malformed hello")]
    Malformed,
    #[error("the peer was removed or replaced, or its address changed")]
    Unpaired,
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        match error.kind() {
            // Only timing decides which of these a closed connection causes.
            BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof => Failure::Closed,
            _ => Failure::Io(error),
        }
    }
}

/// An endpoint's reason to refuse a hello, worded for the operator of the calling cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("that cluster does not support this cluster's version; upgrade the older cluster")]
    Incompatible,
    #[error("that cluster's metadata service is unavailable")]
    Unavailable,
    #[error("that cluster has too many connections from this one")]
    Busy,
    #[error(
        "that cluster does not list this one as a peer; repeat an interrupted `ashlar mirror peer add`, or pair again"
    )]
    NotPaired,
    #[error("that cluster does not know this token, or has replaced it; run `ashlar mirror peer token` there again")]
    UnknownToken,
    #[error("the token has expired; run `ashlar mirror peer token` there again")]
    ExpiredToken,
    #[error("the token has been used; check `ashlar mirror peer list` there, and create a new token")]
    UsedToken,
    #[error("a cluster cannot be paired with itself or its copy")]
    SameCluster,
    #[error(
        "that cluster is already paired with this one under the name {0}; to pair again, run `ashlar mirror peer token {0} --replace` there"
    )]
    AlreadyPaired(Name),
    #[error(
        "that cluster cannot connect back to {}: {}. The token stays valid, and --advertise sets another address",
        printable(address),
        printable(reason)
    )]
    NoWayBack { address: String, reason: String },
}

/// Another cluster's text ends up on terminals and in logs.
fn printable(text: &str) -> String {
    text.chars().filter(|character| !character.is_control()).take(300).collect()
}
