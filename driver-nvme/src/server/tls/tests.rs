//! Known answers from libnvme and Linux, and handshakes with OpenSSL's client. tests/nvme runs them with tlshd.

use super::hello::Offer;
use super::psk::Derivation;
use super::*;
use ashlar_types::nvme::KeyKind;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const VERSION_0: &str = "NVMe0R01 nqn.host nqn.disk";

fn parse(text: &str) -> Option<Identity> {
    Identity::parse(&Offer { identity: text.as_bytes(), binder: &[], transcript: &[] })
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (host, listener.accept().await.unwrap().0)
}

/// Starts a host that sends one byte after the handshake, and returns the controller's socket.
async fn connection(text: &'static str, psk: Vec<u8>) -> TcpStream {
    let (host, controller) = sockets().await;
    let mut context = SslContext::builder(SslMethod::tls_client()).unwrap();
    context.set_psk_client_callback(move |_, _, name, key| {
        name[..=text.len()].copy_from_slice(format!("{text}\0").as_bytes());
        key[..psk.len()].copy_from_slice(&psk);
        Ok(psk.len())
    });
    let mut stream = SslStream::new(Ssl::new(&context.build()).unwrap(), host).unwrap();
    tokio::spawn(async move { Pin::new(&mut stream).connect().await.is_ok() && stream.write_u8(42).await.is_ok() });
    controller
}

async fn client_hello() -> Vec<u8> {
    let mut socket = connection(VERSION_0, vec![1; 32]).await;
    socket.read_exact(&mut [0; 3]).await.unwrap();
    let mut message = vec![0; socket.read_u16().await.unwrap().into()];
    socket.read_exact(&mut message).await.unwrap();
    message
}

#[test]
fn the_digests_equal_those_of_old_and_new_libnvme() {
    let key = "NVMeTLSkey-1:01:VRLbtnN9AQb2WXW3c9+wEf/DRLz0QuLdbYvEhwtdWwNf9LrZ:".parse().unwrap();
    let identity = parse("NVMe1R01 nqn.psk-test-host nqn.psk-test-subsys -").unwrap();
    let digest = |derivation| identity.digest(&identity.retained(&key, derivation).unwrap()).unwrap();
    assert_eq!(digest(Derivation::Specified), "iSbjiStwJ/1TrTvDlt2fjFmzvsytOJelidNnA+X5lEU=");
    assert_eq!(digest(Derivation::OldLibnvme), "66GuqV08TsAGII39teWUfwQwizjv06Jy8jOcX3NAAzM=");
}

#[test]
fn the_specified_derivation_equals_that_of_linux() {
    let hex = |text| openssl::bn::BigNum::from_hex_str(text).unwrap().to_vec();
    let bytes = hex("1733c59fa7f48fcf37f5f26fc4ff0268ad4f78e030f4f3b0bfd1d47e7bb1447a");
    let key = Key { kind: KeyKind::Tls, hash: 0, bytes };
    let psk = parse("NVMe1R01 hostnqn subsysnqn -").unwrap().psk(&key, Derivation::Specified).unwrap();
    assert_eq!(psk, hex("3c17da628474a04d2247c4cab47968c915388193f7c071bd9489cc3666cd7cc8"));
}

#[test]
fn other_kinds_of_identity_are_refused() {
    let long = format!("NVMe0R01 {0} {0}", "n".repeat(123));
    for text in ["", "NVMe0R02 a b", "NVMe1G01 a b c", "NVMe2R01 a b c", "NVMe1R01 a b", "NVMe0R01 a b c", &long] {
        assert!(parse(text).is_none(), "{text}");
    }
}

#[tokio::test]
async fn both_versions_and_derivations_connect_but_only_with_the_right_key() {
    let [key, other] = [1, 2].map(|byte| Key::new(KeyKind::Tls, [byte; 32]));
    for text in [VERSION_0, "NVMe1R01 nqn.host nqn.disk digest"] {
        for derivation in [Derivation::Specified, Derivation::OldLibnvme] {
            for (configured, expected) in [(&key, Ok(42)), (&other, Err(ErrorKind::PermissionDenied))] {
                let socket = connection(text, parse(text).unwrap().psk(&key, derivation).unwrap()).await;
                let offered = identity(&socket).await.unwrap();
                assert_eq!([&offered.host, &offered.subsystem], ["nqn.host", "nqn.disk"]);
                let byte = async { accept(socket, &offered, configured).await?.read_u8().await }.await;
                assert_eq!(byte.map_err(|error| error.kind()), expected, "{text} {derivation:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_hello_may_arrive_in_several_records_and_segments() {
    let (mut host, controller) = sockets().await;
    let mut waiting = pin!(identity(&controller));
    for part in client_hello().await.chunks(100) {
        assert!(poll_fn(|context| Poll::Ready(waiting.as_mut().poll(context).is_pending())).await);
        host.write_all(&[&[0x16, 3, 1, 0, part.len() as u8], part].concat()).await.unwrap();
        controller.readable().await.unwrap();
    }
    assert_eq!(waiting.await.unwrap().text, VERSION_0);
}

#[tokio::test]
async fn a_truncated_oversized_or_empty_hello_is_an_error() {
    let cases = [
        (vec![0x16, 3, 1, 1, 0, 1], ErrorKind::UnexpectedEof),
        (vec![0x16; hello::BYTES_MAX], ErrorKind::InvalidData),
        (vec![0x16, 3, 1, 0, 4, 1, 0, 0, 0], ErrorKind::InvalidData),
    ];
    for (bytes, kind) in cases {
        let (mut host, controller) = sockets().await;
        host.write_all(&bytes).await.unwrap();
        drop(host);
        assert_eq!(identity(&controller).await.unwrap_err().kind(), kind);
    }
    let message = client_hello().await;
    assert!((0..message.len()).all(|length| hello::offers(&message[..length]).is_none()));
}
