//! The requests and replies between two clusters (docs/internals/mirroring.md#requests).

use crate::MirrorError;
use ashlar_mirror_core::{Difference, Listing, Page, RangeDigest};
use ashlar_mirror_link::Connection;
use ashlar_types::mirror::{Cursor, MirrorId, PointId};
use ashlar_types::{Level, Revision, tagged};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const TAGGED: u8 = 0;
const PAGE: u8 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    List {
        since: Revision,
        only: Option<MirrorId>,
    },
    /// Answered by pages and `End`.
    Read {
        difference: Difference,
        from: Cursor,
    },
    /// Answered by digests and `End`.
    Digest {
        mirror: MirrorId,
        point: PointId,
    },
    Unsent {
        mirror: MirrorId,
        since: PointId,
    },
    Level,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Listing(Listing),
    #[serde(skip)]
    Page(Bytes),
    Digest(RangeDigest),
    Unsent {
        bytes: u64,
    },
    Level(Level),
    End,
    /// Keeps the connection from timing out.
    Working,
    Gone,
    Failed(String),
}

pub(crate) fn encode_page(page: &Page, of: Difference) -> Vec<u8> {
    page.encode(of, vec![PAGE])
}

pub(crate) async fn send(connection: &mut Connection, message: &impl Serialize) -> Result<(), MirrorError> {
    Ok(connection.send(&tagged::append(vec![TAGGED], message)).await?)
}

pub(crate) fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, MirrorError> {
    match message.split_first() {
        Some((&TAGGED, body)) => tagged::decode_known(body).map_err(|_| MirrorError::UnexpectedMessage),
        _ => Err(MirrorError::UnexpectedMessage),
    }
}

/// Skips `Working`, and turns the peer's failures into errors.
pub(crate) async fn next_reply(connection: &mut Connection) -> Result<Reply, MirrorError> {
    loop {
        let message = connection.receive().await?;
        if message.first() == Some(&PAGE) {
            return Ok(Reply::Page(message.slice(1..)));
        }
        match decode(&message)? {
            Reply::Working => {}
            Reply::Gone => return Err(MirrorError::Gone),
            // The text goes to logs and terminals.
            Reply::Failed(text) => {
                return Err(MirrorError::Peer(text.chars().filter(|c| !c.is_control()).take(500).collect()));
            }
            reply => return Ok(reply),
        }
    }
}

pub(crate) async fn ask(connection: &mut Connection, request: &Request) -> Result<Reply, MirrorError> {
    send(connection, request).await?;
    next_reply(connection).await
}

/// Fails if the peer is below the oldest level that this version works with.
pub(crate) async fn check_level(connection: &mut Connection) -> Result<(), MirrorError> {
    judge_level(ask(connection, &Request::Level).await)
}

fn judge_level(answer: Result<Reply, MirrorError>) -> Result<(), MirrorError> {
    match answer {
        Ok(Reply::Level(level)) if level >= Level::OLDEST => Ok(()),
        Ok(Reply::Level(level)) => Err(MirrorError::OldPeer(level)),
        Ok(_) => Err(MirrorError::UnexpectedMessage),
        Err(MirrorError::Peer(why)) => Err(MirrorError::UnknownLevel(why)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_older_than_0_4_0_is_refused_with_the_cause() {
        let refusal = |answer| judge_level(answer).unwrap_err().to_string();
        // 0.2.0 and 0.3.0 do not know the request.
        let text = refusal(Err(MirrorError::Peer("unexpected".into())));
        assert!(text.contains("if it runs a version before 0.4.0, upgrade it"), "{text}");
        let text = refusal(Ok(Reply::Level(Level(6))));
        assert!(text.contains("is at level 6") && text.contains("ashlar upgrade finish"), "{text}");
        judge_level(Ok(Reply::Level(Level::SEVEN))).unwrap();
    }
}
