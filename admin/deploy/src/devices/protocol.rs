//! What commands ask the manager. A connection carries one line of JSON in each direction. After an upgrade, the manager
//! may be older than the command.

use super::record::{Mapping, Record};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;

const LINE_BYTES_MAX: u64 = 64 << 10;

/// Each can be repeated.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Creates the device, or updates the size of the one that exists.
    Map(Mapping),
    /// Removes the device, even if it is in use.
    Unmap(Record),
}

pub type Reply = Result<Record, String>;

pub fn send(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line)
}

pub fn receive<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}
