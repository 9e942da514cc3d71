//! Tokens, names and the replacement of peers.

use super::*;
use crate::store;

#[tokio::test]
async fn wrong_replaced_expired_and_cancelled_tokens_pair_nothing() {
    with_sites(async |[east, west]| {
        let first = east.invite("west", &USUAL).await.expect("a token");
        assert!(matches!(east.add("east", &first, &USUAL).await, Err(LinkError::OwnToken)));
        let wrong = Token { secret: [0; 16], ..first.clone() };
        assert_eq!(refusal(west.add("east", &wrong, &USUAL).await), Refusal::UnknownToken);
        let expired = pairing::invite(&east.control, &name("west"), 1, &USUAL).await.expect("a token");
        assert_eq!(refusal(west.add("east", &expired, &USUAL).await), Refusal::ExpiredToken);
        assert_eq!(refusal(west.add("east", &first, &USUAL).await), Refusal::UnknownToken);
        let cancelled = east.invite("west", &USUAL).await.expect("a token");
        assert_eq!(pairing::remove(&east.control, &name("west"), false).await.expect("cancelled"), None);
        assert_eq!(refusal(west.add("east", &cancelled, &USUAL).await), Refusal::UnknownToken);
        assert!(matches!(east.invite(&"w".repeat(255), &USUAL).await, Err(LinkError::Invalid(_))));
        assert_eq!((east.peers().await, west.peers().await), (vec![], vec![]));
    })
    .await;
}

#[tokio::test]
async fn neither_of_two_racing_clusters_redeems_a_token() {
    with_sites(async |[east, west, north]| {
        let token = east.invite("west", &USUAL).await.expect("a token");
        let (first, second) = tokio::join!(west.add("east", &token, &USUAL), north.add("east", &token, &USUAL));
        assert_eq!([refusal(first), refusal(second)], [Refusal::UsedToken, Refusal::UsedToken]);
        assert_eq!(refusal(north.add("east", &token, &USUAL).await), Refusal::UsedToken);
        assert_eq!(east.peers().await, vec![]);

        let token = pair(east, west).await;
        assert_eq!(refusal(north.add("east", &token, &USUAL).await), Refusal::UsedToken);
        connect(east, west).await;
    })
    .await;
}

#[tokio::test]
async fn an_interrupted_pairing_is_completed_by_repeating_it() {
    with_sites(async |[east, west]| {
        let token = pair(east, west).await;
        // The state after a crash before the last step.
        store::update(&west.control, |registry| registry.remove(&name("east"))).await.expect("removed");
        assert_eq!(refusal(east.links.connect(&name("west")).await), Refusal::NotPaired);
        let completed = west.add("east", &token, &USUAL).await.expect("completed");
        assert_eq!(west.add("east", &token, &USUAL).await.expect("repeated"), completed);
        east.links.check(&name("west")).await.expect("paired");
    })
    .await;
}

#[tokio::test]
async fn a_token_stays_valid_until_both_directions_connect() {
    with_sites(async |[east, west]| {
        let (token, (_port, closed)) = (east.invite("west", &USUAL).await.expect("a token"), reserved_port());
        let at = |address| Token { address, ..token.clone() };
        assert!(matches!(failure(west.add("east", &at(closed.to_string()), &USUAL).await), Failure::Unreachable(_)));
        assert!(matches!(failure(west.add("east", &at(west.address.clone()), &USUAL).await), Failure::OtherCluster(_)));
        for address in [closed.to_string(), east.address.clone()] {
            let options = PairOptions { advertise: Some(address), replace: false };
            assert!(matches!(refusal(west.add("east", &token, &options).await), Refusal::NoWayBack { .. }));
        }
        assert_eq!((east.peers().await, west.peers().await), (vec![], vec![]));
        west.add("east", &token, &USUAL).await.expect("paired");
    })
    .await;
}

#[tokio::test]
async fn a_cluster_has_one_name_and_a_name_has_one_cluster() {
    with_sites(async |[east, west, north]| {
        let leftover = west.invite("east", &USUAL).await.expect("a token");
        pair(east, west).await;
        assert_eq!(refusal(north.add("west", &leftover, &USUAL).await), Refusal::UnknownToken);
        let second = east.invite("again", &USUAL).await.expect("a token");
        assert!(matches!(west.add("again", &second, &REPLACE).await, Err(LinkError::AlreadyPaired(_))));
        assert_eq!(refusal(west.add("east", &second, &REPLACE).await), Refusal::AlreadyPaired(name("west")));

        assert!(matches!(east.invite("west", &USUAL).await, Err(LinkError::NameTaken(_))));
        let of_north = north.invite("west", &USUAL).await.expect("a token");
        assert!(matches!(west.add("east", &of_north, &USUAL).await, Err(LinkError::NameTaken(_))));
        assert_eq!(north.peers().await, vec![]);
        west.add("east", &of_north, &REPLACE).await.expect("replaced");
        connect(north, west).await;
    })
    .await;
}

#[tokio::test]
async fn a_rebuilt_site_takes_over_the_name_and_settings_and_locks_the_old_one_out() {
    with_sites(async |[east, west, rebuilt]| {
        pair(east, west).await;
        east.limit("west", Some(1 << 20)).await;
        let token = east.invite("west", &REPLACE).await.expect("a token");
        let (_client, mut server) = connect(east, west).await;
        rebuilt.add("east", &token, &USUAL).await.expect("paired");
        assert_eq!(refusal(west.links.connect(&name("east")).await), Refusal::NotPaired);
        assert!(matches!(failure(server.send(b"data").await), Failure::Unpaired));
        assert_eq!(east.peers().await[0].bandwidth, Some(1 << 20));
        connect(east, rebuilt).await;
    })
    .await;
}

#[tokio::test]
async fn removing_the_last_peer_ends_its_connections_and_replaces_the_key() {
    with_sites(async |[east, west]| {
        pair(east, west).await;
        east.limit("west", Some(Peer::BANDWIDTH_MIN)).await;
        let (_client, mut server) = connect(east, west).await;
        let sender = tokio::spawn(async move { server.send_bulk(&vec![0; 32 << 20]).await });
        pairing::remove(&east.control, &name("west"), false).await.expect("removed");
        assert!(matches!(failure(sender.await.expect("no panic")), Failure::Unpaired));
        assert!(matches!(failure(west.links.connect(&name("east")).await), Failure::OtherKey));
        let token = east.invite("west", &USUAL).await.expect("a token");
        west.add("east", &token, &REPLACE).await.expect("paired again");
        connect(east, west).await;
    })
    .await;
}
