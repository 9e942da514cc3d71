//! Starts and stops a gateway through its library interface, with a metadata node in the same process.

use ashlar_gateway::{GatewayConfig, GatewayError, NbdTlsConfig, restart, run};
use ashlar_mds::MdsConfig;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_wire_control::ControlClient;
use serde_json::json;
use std::future::{pending, ready};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Uses a loopback address of this process alone, so that no other test takes the port once it is released.
fn listener() -> (TcpListener, String) {
    let [low, high, ..] = std::process::id().to_le_bytes();
    let listener = TcpListener::bind((Ipv4Addr::new(127, high, low, 2), 0)).expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    (listener, address)
}

fn config(directory: &Path, mds: &str) -> GatewayConfig {
    let config =
        json!({ "name": "g", "mds": [mds], "nbd_listen": "127.0.0.1:0", "nbd_socket": directory.join("nbd.sock") });
    serde_json::from_value(config).expect("a gateway configuration")
}

/// Gives `test` the configuration of a gateway whose metadata node runs until the test returns.
async fn with_metadata_node(test: impl AsyncFnOnce(GatewayConfig)) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (_, address) = listener();
    let peers = json!([{ "id": 1, "address": address }]);
    let node = json!({ "id": 1, "data_dir": directory.path().join("mds"), "listen": address, "peers": peers });
    let node: MdsConfig = serde_json::from_value(node).expect("a metadata configuration");
    let (stop, stopped) = oneshot::channel::<()>();
    let node = tokio::spawn(ashlar_mds::run(node, async { stopped.await.unwrap_or_default() }));
    let finished = timeout(TIMEOUT, test(config(directory.path(), &address))).await;
    drop(stop);
    node.await.expect("no panic").expect("a clean shutdown");
    finished.expect("the test finishes in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_registers_serves_nbd_and_cleans_up_at_shutdown() {
    with_metadata_node(async |config| {
        let control = ControlClient::with_credentials(config.mds.clone(), None).expect("valid addresses");
        let socket = config.nbd_socket.clone();
        let (stop, stopped) = oneshot::channel::<()>();
        let gateway = spawn_blocking(|| run(config, async { stopped.await.unwrap_or_default() }));
        // The gateway creates its socket after it has registered.
        while !socket.exists() {
            assert!(!gateway.is_finished(), "{:?}", gateway.await);
            sleep(Duration::from_millis(10)).await;
        }

        let reply = control.request(ControlRequest::GatewayList).await.expect("a reply");
        let ControlReply::Gateways(gateways) = reply else { panic!("{reply:?}") };
        let [listed] = &gateways[..] else { panic!("{gateways:?}") };
        assert_eq!(listed.name, "g");

        let mut client = TcpStream::connect(&listed.nbd_address).await.expect("it listens at the registered address");
        let mut greeting = [0; 16];
        client.read_exact(&mut greeting).await.expect("a greeting");
        assert_eq!(&greeting, b"NBDMAGICIHAVEOPT");
        drop(client);

        let restarted = restart::ask("g", &socket).await;
        assert!(matches!(restarted, Err(GatewayError::Restart { .. })), "it does not own the process: {restarted:?}");

        drop(stop);
        gateway.await.expect("no panic").expect("a clean shutdown");
        assert!(!socket.exists());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_in_use_is_reported_with_its_cause() {
    with_metadata_node(async |config| {
        let (_taken, address) = listener();
        let config = GatewayConfig { nbd_listen: address.parse().expect("an address"), ..config };
        let ended = spawn_blocking(|| run(config, async { sleep(TIMEOUT).await })).await.expect("no panic");
        let Err(GatewayError::System { source, .. }) = ended else { panic!("{ended:?}") };
        assert_eq!(source.kind(), ErrorKind::AddrInUse);
    })
    .await;
}

#[test]
fn shutdown_ends_the_wait_for_the_metadata_service() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (_silent, mds) = listener();
    run(config(directory.path(), &mds), ready(())).expect("a clean shutdown");
}

#[test]
fn an_invalid_configuration_is_refused() {
    let error = run(config(Path::new("/run"), "no-port"), pending()).expect_err("invalid");
    assert_eq!(error.one_line(), r#"mds: "no-port" is not HOST:PORT"#);
}

/// 0.4.0 offers version 2, and compares the reply with its own text.
#[tokio::test(flavor = "multi_thread")]
async fn a_successor_accepts_only_the_handover_version_of_the_previous_release() {
    with_metadata_node(async |config| {
        let identity = format!("g 127.0.0.1:0 {}", config.nbd_socket.display());
        let trials = spawn_blocking(move || [2, 1, 3].map(|version| restart::try_take_over(&config, version)));
        let [accepted, refused @ ..] = trials.await.expect("no panic");
        assert_eq!(accepted.expect("supported"), identity);
        assert!(refused.iter().all(|trial| matches!(trial, Err(GatewayError::HandoverVersion { .. }))));
    })
    .await;
}

#[test]
fn a_successor_without_its_certificate_refuses_the_handover() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let missing = directory.path().join("missing.pem");
    let tls = NbdTlsConfig { certificate: missing.clone(), key: missing, client_authority: None, unix: false };
    let config = GatewayConfig { nbd_tls: Some(tls), ..config(directory.path(), "127.0.0.1:7400") };
    assert!(matches!(restart::try_take_over(&config, 2), Err(GatewayError::NbdTls(_))));
}
