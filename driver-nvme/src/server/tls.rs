//! TLS 1.3 with NVMe's pre-shared keys.
//!
//! OpenSSL asks for the key in a callback that cannot wait, so the identity is read from the ClientHello first. That
//! callback supports only SHA-256, not SHA-384.

mod hello;
mod psk;
#[cfg(test)]
mod tests;

use ashlar_types::nvme::Key;
use openssl::error::ErrorStack;
use openssl::ssl::{Ssl, SslContext, SslMethod, SslMode, SslOptions, SslVersion};
pub(super) use psk::Identity;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::pin::Pin;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

/// Waits for the ClientHello and returns its first usable identity, which is not yet proven. It consumes nothing.
pub(super) async fn identity(socket: &TcpStream) -> io::Result<Identity> {
    // Tokio's own `peek` returns at once while any data is queued, so waiting for the rest with it would spin.
    let peeker = std::net::TcpStream::from(socket.as_fd().try_clone_to_owned()?);
    let mut records = vec![0; hello::BYTES_MAX];
    let message = loop {
        let is_closed = socket.ready(Interest::READABLE).await?.is_read_closed();
        let peeked = socket.try_io(Interest::READABLE, || {
            let length = peeker.peek(&mut records)?;
            match hello::reassemble(&records[..length]) {
                Some(message) => Ok(message),
                None if length == records.len() => Err(invalid("the TLS ClientHello is too long")),
                None if is_closed => Err(ErrorKind::UnexpectedEof.into()),
                None => Err(ErrorKind::WouldBlock.into()),
            }
        });
        match peeked {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            peeked => break peeked?,
        }
    };
    let offers = hello::offers(&message).ok_or_else(|| invalid("the TLS ClientHello offers no pre-shared key"))?;
    let identity = offers.iter().find_map(Identity::parse);
    identity.ok_or_else(|| invalid("the host offers no NVMe TLS identity for SHA-256 of at most 255 bytes"))
}

/// Completes the handshake, which proves that the peer has `key` for the NQNs of `identity`.
pub(super) async fn accept(socket: TcpStream, identity: &Identity, key: &Key) -> io::Result<SslStream<TcpStream>> {
    let wrong_key = || io::Error::new(ErrorKind::PermissionDenied, "the host has a different TLS key");
    let psk = identity.matching_psk(key)?.ok_or_else(wrong_key)?;
    let mut stream = SslStream::new(session(identity.text.clone(), psk)?, socket)?;
    Pin::new(&mut stream).accept().await.map_err(|error| error.into_io_error().unwrap_or_else(io::Error::other))?;
    Ok(stream)
}

/// The session has no certificate, so a handshake without the key cannot succeed.
fn session(identity: String, psk: Vec<u8>) -> Result<Ssl, ErrorStack> {
    let mut context = SslContext::builder(SslMethod::tls_server())?;
    context.set_min_proto_version(Some(SslVersion::TLS1_3))?;
    context.set_ciphersuites("TLS_AES_128_GCM_SHA256")?;
    // After the handshake, Linux treats any record other than data as an error.
    context.set_num_tickets(0)?;
    context.set_options(SslOptions::NO_TICKET);
    // Otherwise, each record takes two system calls.
    context.set_read_ahead(true);
    // A write that was not ready may be repeated from another buffer.
    context.set_mode(SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE);
    context.set_psk_server_callback(move |_, offered, buffer| match buffer.get_mut(..psk.len()) {
        Some(buffer) if offered == Some(identity.as_bytes()) => {
            buffer.copy_from_slice(&psk);
            Ok(psk.len())
        }
        _ => Ok(0),
    });
    Ssl::new(&context.build())
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}
