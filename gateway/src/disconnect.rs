//! Requests on the control socket that close or count the NBD connections of one disk. NBD has no message for a new
//! size, so a client learns it only by reconnecting.

use crate::error::GatewayError;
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
const LINE_BYTES_MAX: u64 = 1024;

/// Returns the number of the disk's NBD connections. Unless `dry_run` is set, their requests in flight have then been
/// answered, and they take no more.
pub async fn ask(nbd_socket: &Path, disk: &DiskName, dry_run: bool) -> Result<usize, GatewayError> {
    let mut request = Vec::from(if dry_run { *COUNT } else { *CLOSE });
    request.extend_from_slice(format!("{disk}\n").as_bytes());
    let answer = exchange(nbd_socket, &request).await.unwrap_or_else(|error| Err(error.to_string()));
    answer.map_err(|reason| GatewayError::Disconnect { disk: disk.to_string(), reason })
}

pub(crate) async fn answer(mut stream: UnixStream, closes: bool, is_allowed: bool, in_use: InUse) -> io::Result<()> {
    let (mut reader, mut line) = (BufReader::new((&mut stream).take(LINE_BYTES_MAX)), String::new());
    tokio::time::timeout(REQUEST_PATIENCE, reader.read_line(&mut line)).await??;
    let answer = match line.strip_suffix('\n').unwrap_or_default().parse::<DiskName>() {
        _ if !is_allowed => Err("only the gateway's own user and root may do that".to_owned()),
        Ok(disk) if closes => Ok(in_use.disconnect(&disk).await),
        Ok(disk) => Ok(in_use.connections(&disk)),
        Err(error) => Err(error.to_string()),
    };
    stream.write_all(&serde_json::to_vec(&answer)?).await
}
