//! Requests on the control socket about the clients of one disk. They count or close its NBD connections, because a client
//! learns a new size only by reconnecting, and they readmit its fenced guests.

use crate::error::GatewayError;
use crate::guests::Guests;
use crate::nbd::InUse;
use crate::restart::{REQUEST_PATIENCE, exchange};
use ashlar_types::DiskName;
use std::io;
use std::path::Path;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// A line with the disk's name follows each of these.
pub(crate) const CLOSE: &[u8; 8] = b"close  \n";
pub(crate) const COUNT: &[u8; 8] = b"count  \n";
pub(crate) const READMIT: &[u8; 8] = b"readmit\n";
const LINE_BYTES_MAX: u64 = 1024;

pub(crate) enum Action {
    Close,
    Count,
    Readmit,
}

/// Returns the number of the disk's NBD connections. Unless `dry_run` is set, their requests in flight have then been
/// answered, and they take no more.
pub async fn ask(nbd_socket: &Path, disk: &DiskName, dry_run: bool) -> Result<usize, GatewayError> {
    let answer = send(nbd_socket, if dry_run { COUNT } else { CLOSE }, disk).await;
    answer.map_err(|reason| GatewayError::Disconnect { disk: disk.to_string(), reason })
}

/// Lets the processes that have lost the disk use its present attachment, and returns their number.
pub async fn readmit(nbd_socket: &Path, disk: &DiskName) -> Result<usize, GatewayError> {
    send(nbd_socket, READMIT, disk).await.map_err(|reason| GatewayError::Readmit { disk: disk.to_string(), reason })
}

async fn send(nbd_socket: &Path, kind: &[u8], disk: &DiskName) -> Result<usize, String> {
    let request = [kind, format!("{disk}\n").as_bytes()].concat();
    exchange(nbd_socket, &request).await.unwrap_or_else(|error| Err(error.to_string()))
}

pub(crate) async fn answer(
    mut stream: UnixStream,
    action: Action,
    is_allowed: bool,
    in_use: InUse,
    guests: Guests,
) -> io::Result<()> {
    let (mut reader, mut line) = (BufReader::new((&mut stream).take(LINE_BYTES_MAX)), String::new());
    tokio::time::timeout(REQUEST_PATIENCE, reader.read_line(&mut line)).await??;
    let answer = match line.strip_suffix('\n').unwrap_or_default().parse::<DiskName>() {
        _ if !is_allowed => Err("only the gateway's own user and root may do that".to_owned()),
        Ok(disk) => match action {
            Action::Close => Ok(in_use.disconnect(&disk).await),
            Action::Count => Ok(in_use.connections(&disk)),
            Action::Readmit => match in_use.tenures(&disk).await {
                Ok(present) => Ok(guests.readmit(&disk, &present)),
                Err(error) => Err(error.to_string()),
            },
        },
        Err(error) => Err(error.to_string()),
    };
    stream.write_all(&serde_json::to_vec(&answer)?).await
}
