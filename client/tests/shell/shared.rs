//! Sessions that share a socket.

use super::fake::{Caller, grant, name};
use super::{BOOT, MIB, PATIENCE, Setup, pattern};
use ashlar_client::{Cluster, Volume};
use ashlar_types::control::AttachGrant;
use ashlar_types::{BlockError, BlockOp, OsdId, SessionId, VolumeId};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Volume N has the session N, from 0.
async fn open(setup: &Setup, count: u64) -> Vec<Arc<Volume>> {
    let cluster = Cluster::connect(setup.mds.clone()).await.expect("a view");
    let mut volumes = Vec::new();
    for number in 0..count {
        setup.mds.will_grant([Ok(AttachGrant { volume: VolumeId(number), ..grant(number, 64 * MIB) })]);
        volumes.push(Volume::open(&cluster, &name(), "gw", BOOT, PATIENCE).await.expect("granted"));
    }
    volumes
}

/// All volumes at once write data of their own, and read it back.
async fn exercise(volumes: &[Arc<Volume>], len: u32, seed: u64) {
    let mut tasks = JoinSet::new();
    for volume in volumes {
        let (caller, data) = (Caller::new(volume.clone()), pattern(len.into(), seed + volume.session().0));
        tasks.spawn(async move {
            caller.write(0, data.clone()).await;
            assert!(caller.read(0, len).await == data);
        });
    }
    timeout(PATIENCE, tasks.join_all()).await.expect("all volumes are served");
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(PATIENCE, wait).await.expect("the condition holds in time");
}

#[tokio::test]
async fn a_thousand_active_volumes_use_one_socket_which_closes_with_the_last() {
    let setup = Setup::new(MIB).await;
    let mut volumes = open(&setup, 1000).await;
    exercise(&volumes, 4096, 0).await;
    until(|| setup.osds[0].connections() == 1).await;
    volumes.truncate(1);
    exercise(&volumes, 4096, 1).await;
    drop(volumes);
    until(|| !setup.osds[0].has_connections()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn volumes_on_several_threads_fill_their_socket_while_others_close() {
    let setup = Setup::new(MIB).await;
    let mut volumes = open(&setup, 12).await;
    while !volumes.is_empty() {
        exercise(&volumes, 1 << 20, volumes.len() as u64).await;
        volumes.drain(..3).for_each(drop);
    }
}

#[tokio::test]
async fn fenced_refused_and_closed_sessions_leave_the_others_connected() {
    let setup = Setup::new(MIB).await;
    setup.lock().refused.insert(SessionId(0));
    let volumes = open(&setup, 5).await;
    exercise(&volumes[1..], 4096, 0).await;
    let sockets = setup.lock().sockets;

    let refused = Caller::new(volumes[0].clone()).submit(BlockOp::Read { offset: 0, len: 4096 });
    until(|| setup.lock().hellos.iter().filter(|hello| hello.0 == SessionId(0)).count() >= 3).await;
    setup.lock().closed.insert(VolumeId(1));
    let fenced = Caller::new(volumes[1].clone()).run(BlockOp::Read { offset: 0, len: 4096 }).await;
    assert!(matches!(fenced, Err(BlockError::Fenced)), "{fenced:?}");
    volumes[2].close(PATIENCE).await;
    until(|| setup.lock().channels.values().all(|session| session.0 > 2)).await;
    exercise(&volumes[3..], 4096, 1).await;
    setup.lock().refused.clear();
    assert!(matches!(timeout(PATIENCE, refused).await, Ok(Ok(Ok(_)))));
    assert_eq!(setup.lock().sockets, sockets);
}

#[tokio::test]
async fn a_socket_that_breaks_or_falls_silent_is_replaced_for_all_its_sessions() {
    let setup = Setup::new(MIB).await;
    let volumes = open(&setup, 50).await;
    exercise(&volumes, 4096, 0).await;
    setup.lock().garbage = Some(Bytes::from(vec![0xff; 512]));
    exercise(&volumes, 4096, 1).await;
    let sockets = setup.lock().sockets;
    assert!(sockets > 1);
    setup.lock().dead_sockets = sockets;
    // The idle sessions keep the dead socket open.
    exercise(&volumes[..10], 4096, 2).await;
    exercise(&volumes, 4096, 3).await;
    until(|| setup.osds[0].connections() == 1).await;
}

#[tokio::test]
async fn all_sessions_of_a_socket_follow_when_its_osd_dies_with_requests_in_flight() {
    let mut setup = Setup::new(MIB).await;
    let volumes = open(&setup, 50).await;
    setup.lock().mute = true;
    let io = tokio::spawn(async move { exercise(&volumes, 4096, 0).await });
    until(|| setup.lock().numbers.len() == 50).await;
    setup.osds.remove(0).kill();
    setup.lock().mute = false;
    setup.mds.configure(&[&setup.osds[0]], Some(OsdId(1)));
    io.await.expect("nothing is lost");
}
