//! TLS records between a connection's socket and its frames, once the handshake is done (handshake.rs). No I/O.
//! Why in user space: docs/internals/osd.md#sockets-and-tls.

use ashlar_trust::{Identity, Role};
use ashlar_wire::{Message, PeerHello, SignedHello};
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::io::{self, BufRead, IoSlice, Write};

/// Ciphertext that is received at once.
const RECEIVE_BYTES: usize = 64 << 10;
/// Plaintext that is encrypted at once: the peer decrypts this while the next is encrypted, and a peer that doesn't read holds no second copy
/// of all that waits for it.
const SEAL_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(crate) struct Tls {
    session: rustls::Connection,
    /// By its certificate.
    pub peer: Identity,
    received: BytesMut,
    /// Bytes of `received` that the session has taken.
    taken: usize,
}

impl Tls {
    pub(crate) fn new(mut session: rustls::Connection, peer: Identity) -> Tls {
        // `seal` bounds it.
        session.set_buffer_limit(None);
        Tls { session, peer, received: BytesMut::with_capacity(RECEIVE_BYTES), taken: 0 }
    }

    /// Whether the peer's role fits what it says hello as.
    pub(crate) fn allows(&self, message: &Message) -> bool {
        let (Message::Hello(hello) | Message::SignedHello(SignedHello { hello, .. })) = message else { return true };
        match hello.from {
            PeerHello::Osd { .. } => self.peer.role == Role::Osd,
            PeerHello::Client(_) => matches!(self.peer.role, Role::Gateway | Role::Api | Role::Admin),
        }
    }

    /// Where to receive; it comes back by [`Tls::put_buffer`].
    pub(crate) fn take_buffer(&mut self) -> BytesMut {
        assert!(self.taken == self.received.len(), "all that was received is opened before more is");
        self.taken = 0;
        self.received.clear();
        std::mem::take(&mut self.received)
    }

    pub(crate) fn put_buffer(&mut self, buffer: BytesMut) {
        self.received = buffer;
    }

    /// Appends plaintext, up to the capacity of `into`. False: there is none until more is received.
    pub(crate) fn open(&mut self, into: &mut BytesMut) -> io::Result<bool> {
        let before = into.len();
        while into.len() < into.capacity() {
            let mut reader = self.session.reader();
            match reader.fill_buf() {
                Ok([]) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(plain) => {
                    let bytes = plain.len().min(into.capacity() - into.len());
                    into.extend_from_slice(&plain[..bytes]);
                    reader.consume(bytes);
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.taken == self.received.len() => break,
                Err(_) => {
                    self.taken += self.session.read_tls(&mut &self.received[self.taken..])?;
                    self.session.process_new_packets().map_err(io::Error::other)?;
                }
            }
        }
        Ok(into.len() > before)
    }

    /// Encrypts from the front of `waiting`. Gives how many bytes of it, and their records.
    pub(crate) fn seal(&mut self, waiting: &mut VecDeque<Bytes>) -> io::Result<(usize, Bytes)> {
        let (mut pieces, mut bytes) = (Vec::new(), 0);
        while bytes < SEAL_BYTES
            && let Some(mut piece) = waiting.pop_front()
        {
            if bytes + piece.len() > SEAL_BYTES {
                waiting.push_front(piece.split_off(SEAL_BYTES - bytes));
            }
            bytes += piece.len();
            pieces.push(piece);
        }
        // In one call, so that small frames share a record.
        let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        if self.session.writer().write_vectored(&slices)? < bytes {
            return Err(io::ErrorKind::WriteZero.into());
        }
        let mut records = Vec::new();
        while self.session.wants_write() {
            self.session.write_tls(&mut records)?;
        }
        Ok((bytes, records.into()))
    }
}
