//! What TLS handshakes cost other clients. Real clients and bad certificates: cli/tests/process/nbd_exports.rs.

use super::FOR_EVER;
use crate::support::raw::{Raw, option, request};
use crate::support::{MIB, Running};
use ashlar_driver_nbd::protocol::spec::*;
use ashlar_driver_nbd::{Limits, Listen, TlsServer};
use ashlar_memory_disk::{Completing, until};
use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::crypto::{CryptoProvider, GetRandomFailed, SecureRandom};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

#[expect(deprecated)] // for its lack of post-quantum algorithms; it is what the gateway has
fn default_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// A server with one thread, and the address of its listener with TLS.
fn start(provider: CryptoProvider, limits: Limits) -> (Running, SocketAddr) {
    let running = Running::with_threads(limits, 1);
    running.add("disk", MIB, false, Completing::AtOnce);
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let pem = |label, der: &[u8]| {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der))
    };
    let both = pem("CERTIFICATE", made.cert.der()) + &pem("PRIVATE KEY", made.signing_key.serialized_der());
    let path = running.folder.path().join("server.pem");
    std::fs::write(&path, both).expect("written");
    let tls = Some(TlsServer::load(provider.into(), &path, &path, None).expect("usable"));
    let listening = running.server.listen_tcp(([127, 0, 0, 1], 0).into(), Listen { tls, inherited: None });
    let address = running.runtime.block_on(listening).expect("a free port");
    (running, address)
}

fn patient() -> Limits {
    Limits { handshake_time: FOR_EVER, handshake_silence: FOR_EVER, ..Limits::default() }
}

fn start_tls(address: SocketAddr) -> Raw {
    let mut client = Raw::connect_to(address);
    client.send(&[&3u32.to_be_bytes()[..], &option(NBD_OPT_STARTTLS, &[])].concat());
    assert_eq!(client.receive(18 + 20)[30..34], NBD_REP_ACK.to_be_bytes());
    client
}

/// It can be sent again and again for nothing, and has the server exchange keys and sign each time.
fn client_hello() -> Vec<u8> {
    let config = ClientConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions();
    let config = config.expect("it has them").with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    let (name, mut hello) = ("localhost".try_into().expect("a name"), Vec::new());
    ClientConnection::new(Arc::new(config), name).expect("a client").write_tls(&mut hello).expect("in memory");
    hello
}

fn assert_server_hello(client: &mut Raw) {
    assert_eq!(client.receive(1), [22], "a handshake record (RFC 8446, 5.1)");
}

/// Stands for arithmetic that takes as long as `held` is locked.
#[derive(Debug)]
struct SlowRandom {
    is_asked: AtomicBool,
    held: Mutex<()>,
}

impl SecureRandom for SlowRandom {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        self.is_asked.store(true, Ordering::SeqCst);
        drop(self.held.lock());
        default_provider().secure_random.fill(bytes)
    }
}

#[test]
fn while_a_tls_handshake_computes_requests_are_served_and_newcomers_stay_in_the_backlog() {
    static RANDOM: SlowRandom = SlowRandom { is_asked: AtomicBool::new(false), held: Mutex::new(()) };
    let (running, address) = start(CryptoProvider { secure_random: &RANDOM, ..default_provider() }, patient());
    let (mut guest, mut newcomer) = (Raw::open(&running, "disk"), start_tls(address));
    let held = RANDOM.held.lock();
    newcomer.send(&client_hello());
    until("it computes", || RANDOM.is_asked.load(Ordering::SeqCst));
    let mut crowd: Vec<Raw> = (0..10).map(|_| Raw::connect_to(address)).collect();
    for cookie in 0..100 {
        guest.send(&request(0, NBD_CMD_FLUSH, cookie, 0, 0));
        assert_eq!(guest.reply(), (0, cookie));
    }
    assert!(running.server.connections() <= 3, "the listener was ready for one more at most");
    drop(held);
    assert_server_hello(&mut newcomer);
    crowd.iter_mut().for_each(|client| assert_eq!(client.receive(8), b"NBDMAGIC"));
}

#[test]
fn a_client_that_halts_in_its_tls_handshake_is_closed() {
    let (_running, address) =
        start(default_provider(), Limits { handshake_silence: Duration::from_secs(3), ..patient() });
    assert!(start_tls(address).is_closed());
}

#[test]
fn a_tls_handshake_gives_way_to_a_newcomer() {
    let (running, address) = start(default_provider(), Limits { connections_max: 1, ..patient() });
    let mut halted = start_tls(address);
    let _guest = Raw::open(&running, "disk");
    assert!(halted.is_closed());
}

#[test]
#[ignore = "a measurement"]
fn a_steady_client_beside_400_client_hellos() {
    let (running, address) = start(default_provider(), patient());
    let (mut guest, hello) = (Raw::open(&running, "disk"), client_hello());
    for _ in 0..5 {
        let mut crowd: Vec<Raw> = (0..400).map(|_| start_tls(address)).collect();
        let (began, mut times) = (Instant::now(), Vec::new());
        std::thread::scope(|threads| {
            let siege = threads.spawn(|| {
                crowd.iter_mut().for_each(|client| client.send(&hello));
                crowd.iter_mut().for_each(assert_server_hello);
            });
            while times.is_empty() || !siege.is_finished() {
                let asked = Instant::now();
                guest.send(&request(0, NBD_CMD_READ, 5, 0, 4096));
                guest.receive(16 + 4096);
                times.push(asked.elapsed());
            }
        });
        times.sort_unstable();
        let [p99, worst] = [times.len() * 99 / 100, times.len() - 1].map(|rank| times[rank]);
        println!(
            "answered in {:.0?}; meanwhile {} reads, p99 {p99:.1?}, worst {worst:.1?}",
            began.elapsed(),
            times.len()
        );
    }
}
