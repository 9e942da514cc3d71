//! The check of a peer's level, between two paired metadata nodes in this process. The test answers for the peer.

use crate::messages::{self, Reply, Request};
use crate::site::Site;
use ashlar_mirror_link::Connection;
use ashlar_mirror_link::pairing::{self, PairOptions};
use ashlar_types::{ClusterId, Level, Name};
use ashlar_wire_control::ControlClient;
use serde_json::json;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

struct Cluster {
    site: Site,
    accepted: mpsc::UnboundedReceiver<Connection>,
    stop: oneshot::Sender<()>,
    node: JoinHandle<Result<(), ashlar_mds::MdsError>>,
    _held: (TempDir, TcpSocket),
}

impl Cluster {
    async fn start(id: ClusterId) -> Cluster {
        // The bound socket keeps the node's port from other tests.
        let (directory, port) = (tempfile::tempdir().expect("a directory"), TcpSocket::new_v4().expect("a socket"));
        port.set_reuseaddr(true).and_then(|()| port.bind(([127, 0, 0, 1], 0).into())).expect("a free port");
        let mds = port.local_addr().expect("bound");
        let peers = json!([{ "id": 1, "address": mds }]);
        let config = json!({ "id": 1, "data_dir": directory.path().join("mds"), "listen": mds, "peers": peers });
        let config = serde_json::from_value(config).expect("a metadata configuration");
        let (stop, stopped) = oneshot::channel();
        let node = tokio::spawn(ashlar_mds::run(config, async { stopped.await.unwrap_or_default() }));
        let site = Site::new(ControlClient::new([mds.to_string()]).expect("an address"));

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        pairing::publish_endpoint(&site.control, id, &address).await.expect("published");
        let (sender, accepted) = mpsc::unbounded_channel();
        tokio::spawn(site.links.clone().serve(listener, move |_, connection| {
            sender.send(connection).expect("the cluster exists");
            async {}
        }));
        Cluster { site, accepted, stop, node, _held: (directory, port) }
    }
}

#[tokio::test]
async fn a_peer_older_than_0_4_0_is_refused_with_the_cause() {
    let (own, mut peer) = (Cluster::start(ClusterId(1)).await, Cluster::start(ClusterId(2)).await);
    let (name, options) = (Name::new("other").expect("a name"), PairOptions::default());
    let token = pairing::invite(&peer.site.control, &name, u64::MAX, &options).await.expect("a token");
    pairing::add(&own.site.control, &name, &token, &options, &Default::default()).await.expect("paired");

    let cases = [
        // 0.2.0 and 0.3.0 do not know the request.
        (
            Reply::Failed("the peer sent a message that this version does not expect".into()),
            Some(
                "the peer does not report its level (the peer sent a message that this version does not expect); if it \
                 runs a version before 0.4.0, upgrade it, and run `ashlar upgrade finish` there",
            ),
        ),
        // 0.4.0 before and after `upgrade finish`.
        (
            Reply::Level(Level(6)),
            Some(
                "the peer is at level 6, and mirroring needs level 7 at both sites; upgrade it, and run `ashlar upgrade \
                 finish` there",
            ),
        ),
        (Reply::Level(Level::SEVEN), None),
    ];
    for (reply, expected) in cases {
        let (site, name) = (own.site.clone(), name.clone());
        let check = tokio::spawn(async move { site.connect_checked(&name).await.err().map(|error| error.to_string()) });
        let accepted = timeout(Duration::from_secs(60), peer.accepted.recv()).await;
        let mut connection = accepted.expect("a connection").expect("the endpoint runs");
        let request = connection.receive().await.expect("a request");
        assert!(matches!(messages::decode::<Request>(&request), Ok(Request::Level)));
        messages::send(&mut connection, &reply).await.expect("sent");
        assert_eq!(check.await.expect("no panic").as_deref(), expected);
    }
    for cluster in [own, peer] {
        drop(cluster.stop);
        cluster.node.await.expect("no panic").expect("a clean shutdown");
    }
}
