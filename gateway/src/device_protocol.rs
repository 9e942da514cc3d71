//! What the device manager asks a gateway on its control socket (docs/internals/gateway.md#ublk). Requests and replies
//! are lines of JSON, and take turns. Programs of different versions meet here, so a new field needs a default.

use crate::restart::socket_beside;
use ashlar_types::{AttachmentId, ClusterId, DiskName, SectorSize};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::BorrowedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// The first bytes of a connection.
pub(crate) const GREETING: &[u8; 8] = b"device \n";
pub(crate) const LINE_BYTES_MAX: usize = 8192;
/// Opening a volume may wait for a takeover, behind those of other volumes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// A device belongs to one attachment. It never continues on a later one, because another host may have written to the
/// volume in between, which would make the kernel's cached pages and waiting writes wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub cluster: ClusterId,
    pub disk: DiskName,
    pub attachment: AttachmentId,
    /// The attachment's `Terms::tenure`, which a takeover for the same gateway raises. 0 stands for the first.
    #[serde(default)]
    pub tenure: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub target: Target,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The periodic request, which waits for its turn at the metadata service.
    Poll,
    /// Like `Poll`, but at once. It also notices a takeover that kept the attachment.
    Refresh,
    /// Serves the queue whose character device comes with the request.
    Serve { depth: u16, buffer_bytes: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub size: u64,
    pub sector_size: SectorSize,
    pub read_only: bool,
    /// Whether this process serves a queue for the attachment.
    pub is_served: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The device has to be removed. All its requests fail.
    #[error("{0}")]
    Revoked(String),
    #[error("{0}")]
    Unavailable(String),
}

pub type Reply = Result<Status, Refusal>;

/// The manager's end.
#[derive(Debug)]
pub struct Connection(UnixStream);

impl Connection {
    pub fn open(nbd_socket: &Path) -> io::Result<Connection> {
        let mut stream = UnixStream::connect(socket_beside(nbd_socket))?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        stream.write_all(GREETING)?;
        Ok(Connection(stream))
    }

    /// Between requests, it is readable only when the gateway has gone.
    pub fn socket(&self) -> &UnixStream {
        &self.0
    }

    /// After an error, the connection must not be used again.
    pub fn ask(&mut self, target: &Target, action: Action, queue: Option<BorrowedFd<'_>>) -> io::Result<Reply> {
        let mut line = serde_json::to_vec(&Request { target: target.clone(), action })?;
        line.push(b'\n');
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut rights = SendAncillaryBuffer::new(&mut space);
        if queue.is_some() {
            assert!(rights.push(SendAncillaryMessage::ScmRights(queue.as_slice())), "the space is made for it");
        }
        let sent = sendmsg(&self.0, &[IoSlice::new(&line)], &mut rights, SendFlags::NOSIGNAL)?;
        self.0.write_all(&line[sent..])?;
        line.clear();
        match BufReader::new((&self.0).take(LINE_BYTES_MAX as u64)).read_until(b'\n', &mut line) {
            Ok(0) => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection")),
            Ok(_) => Ok(serde_json::from_slice(&line)?),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::ErrorKind::TimedOut.into()),
            Err(error) => Err(error),
        }
    }
}
