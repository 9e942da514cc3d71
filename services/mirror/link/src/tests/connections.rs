//! Messages, limits and hellos between paired sites.

use super::*;
use crate::dial::Dialer;
use crate::endpoint::HANDSHAKES_MAX;
use crate::frames::Frames;
use crate::hello::{Reply, Request};
use crate::links::CONNECTIONS_MAX;
use crate::tls::ClusterKey;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const OPEN: Request = Request::Open { bandwidth: None };

async fn dialer(site: &Site) -> Dialer {
    site.links.read_after(Instant::now().into()).await.and_then(|snapshot| snapshot.dialer()).expect("a key")
}

async fn transfer((client, server): &mut (Connection, Connection), bytes: usize) {
    let message: Vec<u8> = (0..bytes).map(|index| (index % 251) as u8).collect();
    let ((), received) = tokio::try_join!(server.send_bulk(&message), client.receive()).expect("transferred");
    assert!(received == message, "{bytes} bytes");
}

#[tokio::test]
async fn messages_arrive_intact_and_their_size_is_bounded() {
    with_sites(async |[east, west]| {
        let token = pair(east, west).await;
        let mut ends = connect(east, west).await;
        ends.0.send(b"pipelined").await.expect("sent");
        for bytes in [0, 1, 16 << 10, (5 << 20) + 3] {
            transfer(&mut ends, bytes).await;
        }
        let (mut client, mut server) = ends;
        assert_eq!(server.receive().await.expect("received"), "pipelined");
        assert!(matches!(failure(client.send(&vec![0; 65_537]).await), Failure::TooLong(65_536)));
        drop(client);
        assert!(matches!(failure(server.receive().await), Failure::Closed));

        let (mut frames, _) = dialer(west).await.call(&east.address, token.inviter, OPEN).await.expect("connected");
        frames.write(&65_537_u64.to_be_bytes()[..]).await.expect("sent");
        let (_, mut server) = east.accepted.lock().await.recv().await.expect("accepted");
        assert!(matches!(failure(server.receive().await), Failure::TooLong(65_536)));
    })
    .await;
}

#[tokio::test]
async fn connections_share_the_lower_of_both_limits() {
    with_sites(async |[east, west]| {
        pair(east, west).await;
        for (of_sender, of_receiver) in [(1 << 20, 1 << 30), (1 << 30, 1 << 20)] {
            east.limit("west", Some(of_sender)).await;
            west.limit("east", Some(of_receiver)).await;
            let (mut first, mut second) = (connect(east, west).await, connect(east, west).await);
            let start = Instant::now();
            tokio::join!(transfer(&mut first, 256 << 10), transfer(&mut second, 256 << 10));
            // Half a second, less the burst. A slow machine only takes longer.
            assert!(start.elapsed() >= Duration::from_millis(400));
        }
    })
    .await;
}

#[tokio::test]
async fn either_side_can_lift_its_limit_during_a_message() {
    with_sites(async |[east, west]| {
        pair(east, west).await;
        for (site, peer) in [(east, "west"), (west, "east")] {
            site.limit(peer, Some(Peer::BANDWIDTH_MIN)).await;
            let mut ends = connect(east, west).await;
            // At the old rate this would take twice the test's timeout.
            tokio::join!(transfer(&mut ends, 16 << 20), site.limit(peer, None));
        }
    })
    .await;
}

#[tokio::test]
async fn any_level_is_accepted_but_no_other_version_or_key() {
    with_sites(async |[east, west]| {
        let pinned = pair(east, west).await.inviter;
        for (version, level, expected) in [(1, 5, None), (1, 99, None), (2, 5, Some(Refusal::Incompatible))] {
            let mut frames = dialer(west).await.open(&east.address, pinned).await.expect("connected");
            let hello = json!({ "version": version, "level": level, "body": "Check" }).to_string();
            frames.write(Frames::frame(hello.as_bytes())).await.expect("sent");

            let (length, mut reply) = (frames.read_length(4096).await.expect("a reply"), Vec::new());
            while reply.len() < length {
                frames.read_more(&mut reply, length).await.expect("a reply");
            }
            let reply: serde_json::Value = serde_json::from_slice(&reply).expect("JSON");
            assert_eq!(reply["level"], 7, "0.4.0 requires the field");
            assert_eq!(serde_json::from_value::<Reply>(reply["body"].clone()).expect("a reply").err(), expected);
        }

        let tls = ClusterKey::generate(east.peers().await[0].cluster).and_then(|key| key.connector()).expect("a key");
        let refused = Dialer { tls }.call(&east.address, pinned, OPEN).await;
        assert!(matches!(refused, Err(Failure::Refused(Refusal::NotPaired))));
        assert!(east.accepted.lock().await.is_empty());
    })
    .await;
}

#[tokio::test]
async fn silent_connections_do_not_keep_a_peer_out_and_its_own_are_bounded() {
    with_sites(async |[east, west]| {
        pair(east, west).await;
        let mut open = connect(east, west).await;
        let mut silent = Vec::new();
        for _ in 0..HANDSHAKES_MAX + 10 {
            silent.push(TcpStream::connect(&east.address).await.expect("it listens"));
        }
        let second = connect(east, west).await;
        assert_eq!(silent[0].read(&mut [0]).await.expect("closed"), 0);
        transfer(&mut open, 1).await;

        let budget = east.links.budget(&name("west"));
        let _rest = budget.slots.try_acquire_many(CONNECTIONS_MAX as u32 - 2).expect("two are in use");
        assert_eq!(refusal(west.links.connect(&name("east")).await), Refusal::Busy);
        drop(second);
        connect(east, west).await;
    })
    .await;
}
