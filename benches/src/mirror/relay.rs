//! Counts the TCP payload between two clusters, including TLS, without relying on their own counters.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Debug, Default)]
pub struct Relay {
    bytes: Arc<AtomicU64>,
}

impl Relay {
    /// Returns an address that leads to `target` until the process ends.
    pub fn forward_to(&self, target: SocketAddr) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, relay) = (listener.local_addr()?, self.clone());
        // The caller sees a failure as a closed connection.
        std::thread::spawn(move || {
            listener.incoming().map_while(Result::ok).for_each(|caller| _ = relay.connect(caller, target))
        });
        Ok(address)
    }

    /// The bytes in both directions since the last call.
    pub fn take_bytes(&self) -> u64 {
        self.bytes.swap(0, Ordering::SeqCst)
    }

    fn connect(&self, caller: TcpStream, target: SocketAddr) -> io::Result<()> {
        let server = TcpStream::connect(target)?;
        for (mut from, mut to) in [(caller.try_clone()?, server.try_clone()?), (server, caller)] {
            to.set_nodelay(true)?;
            let bytes = self.bytes.clone();
            std::thread::spawn(move || {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(len @ 1..) = from.read(&mut buffer) {
                    bytes.fetch_add(len as u64, Ordering::SeqCst);
                    if to.write_all(&buffer[..len]).is_err() {
                        break;
                    }
                }
                let _ = to.shutdown(Shutdown::Write);
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_are_counted() -> io::Result<()> {
        let (relay, listener) = (Relay::default(), TcpListener::bind("127.0.0.1:0")?);
        let mut caller = TcpStream::connect(relay.forward_to(listener.local_addr()?)?)?;
        caller.write_all(b"question")?;
        let (mut server, _) = listener.accept()?;
        server.read_exact(&mut [0; 8])?;
        server.write_all(b"answer")?;
        drop(server);
        assert_eq!(io::read_to_string(caller)?, "answer");
        assert_eq!((relay.take_bytes(), relay.take_bytes()), (14, 0));
        Ok(())
    }
}
