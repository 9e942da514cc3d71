//! The first message in each direction, in JSON. Every protocol version must keep the fields `version` and `level`.

use crate::frames::Frames;
use crate::token::Secret;
use crate::{Failure, Refusal};
use ashlar_types::{Level, Name};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Covers the frames and all messages in them.
const VERSION: u32 = 1;
const BYTES_MAX: usize = 4 << 10;

#[derive(Serialize, Deserialize)]
struct Hello<T> {
    version: u32,
    /// The least that the sender's cluster has. It is ignored on receipt, because 0.4.0 always states level 5.
    level: Level,
    #[serde(default)]
    body: T,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Opens a connection for mirroring.
    Open { bandwidth: Option<u64> },
    /// Asks whether the caller is a peer.
    Check,
    /// Redeems a token, and names the caller's endpoint.
    Pair { secret: Secret, address: String },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// The caller's name in the answering cluster.
    pub(crate) name: Name,
    pub(crate) bandwidth: Option<u64>,
}

pub(crate) type Reply = Result<Welcome, Refusal>;

pub(crate) async fn send(frames: &mut Frames, body: impl Serialize) -> Result<(), Failure> {
    let message =
        serde_json::to_vec(&Hello { version: VERSION, level: Level::OLDEST, body }).expect("a hello has a JSON form");
    frames.write(Frames::frame(&message)).await
}

/// Fails unless the other side has this protocol version. The caller sets the timeout.
pub(crate) async fn receive<T: DeserializeOwned>(frames: &mut Frames) -> Result<T, Failure> {
    let (length, mut message) = (frames.read_length(BYTES_MAX).await?, Vec::new());
    while message.len() < length {
        frames.read_more(&mut message, length).await?;
    }
    let hello: Hello<serde_json::Value> = serde_json::from_slice(&message).map_err(|_| Failure::Malformed)?;
    if hello.version != VERSION {
        return Err(Failure::Version { ours: VERSION, theirs: hello.version });
    }
    serde_json::from_value(hello.body).map_err(|_| Failure::Malformed)
}
