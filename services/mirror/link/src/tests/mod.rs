//! Sites for tests: a real metadata node and a mirror endpoint, both in this process.

mod connections;
mod pairings;

use crate::pairing::{self, PairOptions};
use crate::{Connection, Failure, LinkError, Links, Peer, PeerChange, Refusal, Token};
use ashlar_types::{ClusterId, Name};
use ashlar_wire_control::ControlClient;
use serde_json::json;
use std::fmt::Debug;
use std::net::SocketAddr;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinHandle;

const USUAL: PairOptions = PairOptions { advertise: None, replace: false };
const REPLACE: PairOptions = PairOptions { advertise: None, replace: true };

/// A port that refuses connections, and that the kernel gives to no other test.
pub(crate) fn reserved_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).and_then(|()| socket.bind(([127, 0, 0, 1], 0).into())).expect("a free port");
    let address = socket.local_addr().expect("bound");
    (socket, address)
}

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

#[track_caller]
fn failure(result: Result<impl Debug, LinkError>) -> Failure {
    match result {
        Err(LinkError::Connect { cause, .. } | LinkError::Pair { cause, .. } | LinkError::Lost { cause, .. }) => cause,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn refusal(result: Result<impl Debug, LinkError>) -> Refusal {
    match failure(result) {
        Failure::Refused(refusal) => refusal,
        other => panic!("{other:?}"),
    }
}

struct Site {
    control: ControlClient,
    links: Links,
    address: String,
    accepted: Mutex<mpsc::UnboundedReceiver<(Name, Connection)>>,
    stop: oneshot::Sender<()>,
    node: JoinHandle<Result<(), ashlar_mds::MdsError>>,
    _held: (TempDir, TcpSocket),
}

impl Site {
    async fn start(cluster: ClusterId) -> Site {
        let (directory, (port, mds)) = (tempfile::tempdir().expect("a directory"), reserved_port());
        let peers = json!([{ "id": 1, "address": mds }]);
        let config = json!({ "id": 1, "data_dir": directory.path().join("mds"), "listen": mds, "peers": peers });
        let config = serde_json::from_value(config).expect("a metadata configuration");
        let (stop, stopped) = oneshot::channel();
        let node = tokio::spawn(ashlar_mds::run(config, async { stopped.await.unwrap_or_default() }));
        let control = ControlClient::new([mds.to_string()]).expect("an address");

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        pairing::publish_endpoint(&control, cluster, &address).await.expect("published");
        let (links, (sender, accepted)) = (Links::new(control.clone()), mpsc::unbounded_channel());
        tokio::spawn(links.clone().serve(listener, move |peer, connection| {
            sender.send((peer, connection)).expect("the site exists");
            async {}
        }));
        Site { control, links, address, accepted: Mutex::new(accepted), stop, node, _held: (directory, port) }
    }

    async fn invite(&self, peer: &str, options: &PairOptions) -> Result<Token, LinkError> {
        pairing::invite(&self.control, &name(peer), u64::MAX, options).await
    }

    async fn add(&self, peer: &str, token: &Token, options: &PairOptions) -> Result<(Peer, Name), LinkError> {
        pairing::add(&self.control, &name(peer), token, options, &PeerChange::default()).await
    }

    async fn limit(&self, peer: &str, bandwidth: Option<u64>) {
        let change = PeerChange { bandwidth: Some(bandwidth), ..PeerChange::default() };
        pairing::set(&self.control, &name(peer), &change).await.expect("set");
    }

    async fn peers(&self) -> Vec<Peer> {
        crate::peers(&self.control).await.expect("listed")
    }
}

async fn with_sites<const N: usize>(test: impl AsyncFnOnce(&[Site; N])) {
    let mut sites = Vec::new();
    for index in 0..N {
        sites.push(Site::start(ClusterId(u128::MAX - index as u128)).await);
    }
    let test = test(sites.first_chunk().expect("N sites"));
    tokio::time::timeout(std::time::Duration::from_secs(120), test).await.expect("the test finishes");
    for site in sites {
        drop(site.stop);
        site.node.await.expect("no panic").expect("a clean shutdown");
    }
}

async fn pair(east: &Site, west: &Site) -> Token {
    let token = east.invite("west", &USUAL).await.expect("a token");
    assert_eq!(west.add("east", &token, &USUAL).await.expect("paired").1, name("west"));
    token
}

/// Returns the client's end in `west`, and the server's in `east`.
async fn connect(east: &Site, west: &Site) -> (Connection, Connection) {
    let client = west.links.connect(&name("east")).await.expect("connected");
    let (peer, server) = east.accepted.lock().await.recv().await.expect("the endpoint runs");
    assert_eq!(peer, name("west"));
    (client, server)
}
