//! The notice that a daemon sends to the metadata nodes when it cannot authenticate, so that health can name the cause.
//! It has a connection of its own, without TLS, and holds no secret.

use ashlar_trust::{Credentials, Fingerprint, Role, unix_now};
use ashlar_types::{Name, tagged};
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

const BYTES_MAX: u64 = 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockoutNotice {
    pub role: Role,
    pub name: Name,
    /// The CA that the sender trusts.
    pub authority: Fingerprint,
    /// The sender's time, in seconds since 1970.
    pub clock: u64,
}

impl LockoutNotice {
    /// Neither TLS nor HTTP/2 begins with this byte.
    pub const FIRST_BYTE: u8 = b'!';

    pub(crate) fn of(credentials: &Credentials) -> LockoutNotice {
        let own = credentials.identity();
        LockoutNotice { role: own.role, name: own.name, authority: credentials.authority(), clock: unix_now() }
    }

    pub(crate) async fn send(&self, address: &str) -> io::Result<()> {
        crate::dial::connect(address).await?.write_all(&tagged::append(vec![Self::FIRST_BYTE], self)).await
    }

    /// Reads to the end of the stream. The caller limits the time.
    pub async fn receive(stream: impl AsyncRead + Unpin) -> io::Result<LockoutNotice> {
        let mut bytes = Vec::new();
        stream.take(BYTES_MAX).read_to_end(&mut bytes).await?;
        tagged::decode(bytes.strip_prefix(&[Self::FIRST_BYTE]).unwrap_or_default()).map_err(io::Error::other)
    }
}
