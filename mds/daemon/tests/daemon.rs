//! Real daemons in one process, over loopback and temporary folders.

use ashlar_mds::backup::{self, ClusterState};
use ashlar_mds::{MdsConfig, MdsError, PeerConfig, bin_window_default, osd_out_after_default, run};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, OsdHeartbeat, Provision, SpaceReport};
use ashlar_types::records::{RecordKey, RecordsChange};
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, ClusterId, LayerId, Level, MdsId, Name, OsdId, Revision};
use ashlar_wire_control::proto::control_client::ControlClient as Stub;
use ashlar_wire_control::proto::raft_transport_client::RaftTransportClient;
use ashlar_wire_control::{ControlClient, ControlClientError, Security, convert, dial, encode_request, proto};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

const PATIENCE: Duration = Duration::from_secs(20);

/// Each test stops its own: RocksDB crashes a process that ends while a thread uses it.
struct Daemon {
    config: MdsConfig,
    running: Option<Running>,
}

struct Running {
    stop: oneshot::Sender<()>,
    ended: JoinHandle<Result<(), MdsError>>,
}

impl Daemon {
    fn start(&mut self) {
        let (stop, stopped) = oneshot::channel();
        let shutdown = async {
            let _ = stopped.await;
        };
        self.running = Some(Running { stop, ended: tokio::spawn(run(self.config.clone(), shutdown)) });
    }

    async fn stop(&mut self) {
        let Running { stop, ended } = self.running.take().expect("running");
        let _ = stop.send(());
        ended.await.expect("no panic").expect("a clean end");
    }
}

/// On a loopback address of its own: while a daemon is stopped, its port could go to another test's, and their clients would mix.
fn free_address() -> String {
    static NEXT: AtomicU8 = AtomicU8::new(2);
    let [low, high, ..] = std::process::id().to_le_bytes();
    let host = Ipv4Addr::new(127, high, low, NEXT.fetch_add(1, Ordering::Relaxed));
    TcpListener::bind((host, 0)).and_then(|listener| listener.local_addr()).expect("a port").to_string()
}

fn group(folder: &Path, size: u64) -> Vec<Daemon> {
    let peers: Vec<_> = (1..=size).map(|id| PeerConfig { id, address: free_address() }).collect();
    let config = |peer: &PeerConfig| MdsConfig {
        id: peer.id,
        data_dir: folder.join(format!("mds.{}", peer.id)),
        listen: peer.address.clone(),
        peers: peers.clone(),
        cluster: Some("000000000000000000000000000000c1".into()),
        bin_window: bin_window_default(),
        osd_out_after: osd_out_after_default(),
        backup_passphrase_file: None,
        metrics_listen: None,
        join: false,
        credentials: None,
        allow_plaintext: false,
    };
    peers.iter().map(|peer| Daemon { config: config(peer), running: None }).collect()
}

fn client(daemons: &[Daemon]) -> ControlClient {
    ControlClient::new(daemons.iter().map(|d| d.config.listen.clone())).expect("good addresses")
}

fn name(text: &str) -> Name {
    Name::new(text).expect("a good name")
}

fn create_osd() -> ControlRequest {
    ControlRequest::OsdCreate { host: "h".into() }
}

fn register(osd: u32, boot: u64) -> ControlRequest {
    ControlRequest::OsdRegister {
        osd: OsdId(osd),
        boot: BootId(boot),
        address: "127.0.0.1:1".into(),
        host: "h".into(),
        capacity: 1 << 30,
    }
}

async fn view(client: &ControlClient) -> ClusterView {
    let request = ControlRequest::ViewSince { revision: Revision(0) };
    match client.request_within(request, PATIENCE).await {
        Ok(ControlReply::View(view)) => *view,
        other => panic!("{other:?}"),
    }
}

/// The view once the leader has made the first key of capabilities, which it does by itself.
async fn view_with_key(client: &ControlClient) -> ClusterView {
    let begin = Instant::now();
    loop {
        let view = view(client).await;
        if view.data_path.key.is_some() {
            return view;
        }
        assert!(begin.elapsed() < PATIENCE, "no key is made");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A new leader begins an era, and may change nothing else.
fn assert_unchanged(mut after: ClusterView, before: &ClusterView) {
    assert!(after.revision >= before.revision);
    after.data_path.eras.retain(|era| era.since <= before.revision);
    after.revision = before.revision;
    assert_eq!(after, *before);
}

/// Asks for an OSD until one is made; says how long that took.
async fn create_osd_somehow(client: &ControlClient) -> Duration {
    let begin = Instant::now();
    loop {
        match client.request_within(create_osd(), PATIENCE).await {
            Ok(ControlReply::OsdCreated { .. }) => return begin.elapsed(),
            // Not safe to repeat for others; here one OSD more does no harm.
            Err(ControlClientError::Broken { .. } | ControlClientError::Refused(ControlError::Undecided)) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_answers_and_restarts_with_its_state() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 1);
    daemons[0].start();
    let client = client(&daemons);
    let begin = Instant::now();
    client.request(create_osd()).await.expect("made");
    assert!(begin.elapsed() < Duration::from_secs(3), "a group of one waits for nobody: {:?}", begin.elapsed());
    client.request(register(1, 11)).await.expect("registered");
    let pool = ControlRequest::pool_create(name("p"), 1, None, None);
    client.request(pool).await.expect("made");
    let volume = ControlRequest::VolumeCreate {
        name: name("v"),
        size: 1 << 30,
        pool: None,
        provision: Provision::Thin,
        wipe_freed: false,
    };
    let ControlReply::Volume(made) = client.request(volume.clone()).await.expect("made") else { panic!("a volume") };
    let before = view_with_key(&client).await;
    daemons[0].stop().await;
    daemons[0].start();
    assert_unchanged(view(&client).await, &before);
    let shown = client.request(ControlRequest::VolumeShow { name: name("v") }).await.expect("kept");
    assert_eq!(shown, ControlReply::Volume(made));
    let again = client.request(volume).await;
    assert!(matches!(again, Err(ControlClientError::Refused(ControlError::Exists { .. }))), "{again:?}");
    daemons[0].stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_survive_the_loss_of_any_and_catch_up() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 3);
    daemons.iter_mut().for_each(Daemon::start);
    let client = client(&daemons);
    create_osd_somehow(&client).await;
    for (victim, daemon) in daemons.iter_mut().enumerate() {
        let known = view(&client).await.osds.len();
        daemon.stop().await;
        let outage = create_osd_somehow(&client).await;
        assert!(outage < Duration::from_secs(5), "an election took {outage:?}");
        assert!(view(&client).await.osds.len() > known, "nothing acknowledged is lost");
        // More than the log keeps, so that who was away needs a snapshot (once for the three of them is enough).
        for _ in 0..if victim == 0 { 2200 } else { 20 } {
            client.request(register_gateway(victim)).await.expect("two of three are enough");
        }
        daemon.start();
    }
    let expected = view(&client).await;
    // Each alone with one other: whoever leads has everything.
    daemons[1].stop().await;
    assert_unchanged(view(&client).await, &expected);
    daemons[1].start();
    daemons[2].stop().await;
    assert_unchanged(view(&client).await, &expected);
    daemons[0].stop().await;
    daemons[1].stop().await;
}

/// An idle node is asked this on the network's thread, and a busy one on its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_new_has_every_answered_change_and_takes_a_majority() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 3);
    daemons.iter_mut().for_each(Daemon::start);
    let client = client(&daemons);
    let question = ControlRequest::RecordsSince { revision: Revision(0), whole_at: Revision(0) };
    for number in 0..50 {
        let put = vec![(RecordKey::new("test/number").expect("a good key"), vec![number])];
        let change = ControlRequest::RecordsChange(Box::new(RecordsChange { put, ..RecordsChange::default() }));
        let (changed, _) = tokio::join!(client.request(change), client.request(question.clone()));
        let Ok(ControlReply::Records(new)) = client.request(question.clone()).await else { panic!("records") };
        // An election may leave a change undecided.
        assert!(changed.is_err() || new.records.iter().any(|record| record.value[..] == [number]), "{new:?}");
    }
    let Ok(ControlReply::Status(status)) = client.request(ControlRequest::ServiceStatus).await else {
        panic!("a status")
    };
    let mut leader = daemons.remove(daemons.iter().position(|d| d.config.id == status.leader.0).expect("one leads"));
    for follower in &mut daemons {
        follower.stop().await;
    }
    let alone = client.request_within(question, Duration::from_secs(1)).await;
    leader.stop().await;
    assert!(alone.is_err(), "{alone:?}");
}

/// A change of state that makes the state no larger.
fn register_gateway(victim: usize) -> ControlRequest {
    ControlRequest::RegisterGateway {
        gateway: format!("g{victim}"),
        boot: BootId(1),
        nbd_address: String::new(),
        nbd_socket: String::new(),
    }
}

/// A node that joins the group of the first one.
fn newcomer(folder: &Path, id: u64, first: &MdsConfig) -> Daemon {
    let address = free_address();
    let config = MdsConfig {
        id,
        data_dir: folder.join(format!("mds.{id}")),
        listen: address.clone(),
        peers: vec![PeerConfig { id, address }],
        join: true,
        ..first.clone()
    };
    Daemon { config, running: None }
}

async fn voters(client: &ControlClient) -> Vec<u64> {
    match client.request_within(ControlRequest::MdsList, PATIENCE).await {
        Ok(ControlReply::MdsNodes(nodes)) => {
            nodes.into_iter().filter(|node| node.votes).map(|node| node.id.0).collect()
        }
        other => panic!("{other:?}"),
    }
}

async fn wait_for_voters(client: &ControlClient, expected: &[u64]) {
    let begin = Instant::now();
    while voters(client).await != expected {
        assert!(begin.elapsed() < 3 * PATIENCE, "not {expected:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Each change of members is followed by a snapshot, and a large one may take longer than a request waits.
async fn remove_somehow(client: &ControlClient, node: MdsId) {
    for attempt in 0..5 {
        match client.request_within(ControlRequest::MdsRemove { node }, PATIENCE).await {
            Ok(_) => return,
            Err(ControlClientError::Refused(ControlError::NotFound { .. })) if attempt > 0 => return,
            Err(ControlClientError::Refused(ControlError::Undecided)) => {}
            other => panic!("{other:?}"),
        }
    }
    panic!("the removal of {node} stays undecided");
}

/// More than fits into one message, of gRPC's usual limit and of Raft's.
async fn make_state_large(client: &ControlClient) {
    for number in 0..52 {
        let key = |part| RecordKey::new(&format!("large/{number}/{part}")).expect("a good key");
        let put = (0..4).map(|part| (key(part), vec![number; 250 << 10])).collect();
        let change = RecordsChange { put, ..RecordsChange::default() };
        client.request(ControlRequest::RecordsChange(Box::new(change))).await.expect("taken");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_with_a_large_state_grows_and_then_loses_its_first_node() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 1);
    daemons[0].start();
    let client = client(&daemons);
    make_state_large(&client).await;
    // It hears of the new nodes: nobody tells this client their addresses.
    let _changes = client.watch(Revision(0));
    for id in [2, 3] {
        let mut daemon = newcomer(folder.path(), id, &daemons[0].config);
        let add = ControlRequest::MdsAdd { node: MdsId(id), address: daemon.config.listen.clone() };
        client.request(add).await.expect("added");
        daemon.start();
        daemons.push(daemon);
    }
    wait_for_voters(&client, &[1, 2, 3]).await;
    daemons[0].stop().await;
    create_osd_somehow(&client).await;
    let prefix = "large/51/".to_owned();
    match client.request(ControlRequest::RecordsOf { prefix, after: None }).await {
        Ok(ControlReply::Records(delta)) => assert_eq!(delta.records.len(), 4, "the state has arrived"),
        other => panic!("{other:?}"),
    }
    remove_somehow(&client, MdsId(1)).await;
    daemons[0].start();
    let running = daemons[0].running.take().expect("just started");
    let ended = tokio::time::timeout(PATIENCE, running.ended).await.expect("in time").expect("no panic");
    let text = ended.expect_err("it stops").to_string();
    assert!(text.contains("mds.1 was removed from the metadata service"), "{text}");
    wait_for_voters(&client, &[2, 3]).await;
    daemons[1].stop().await;
    daemons[2].stop().await;
}

/// A copy of a stopped node, with another address.
fn clone_of(original: &Daemon) -> Daemon {
    let (data_dir, listen) = (original.config.data_dir.with_extension("clone"), free_address());
    let copied = std::process::Command::new("cp").arg("-a").args([&original.config.data_dir, &data_dir]).status();
    assert!(copied.expect("cp runs").success());
    let mut config = MdsConfig { data_dir, listen: listen.clone(), ..original.config.clone() };
    config.peers.iter_mut().find(|peer| peer.id == original.config.id).expect("it is listed").address = listen;
    Daemon { config, running: None }
}

async fn listed_address(client: &ControlClient, daemon: &Daemon) -> Option<String> {
    match client.request_within(ControlRequest::MdsList, PATIENCE).await {
        Ok(ControlReply::MdsNodes(nodes)) => {
            nodes.into_iter().find(|node| node.id.0 == daemon.config.id).map(|node| node.address)
        }
        other => panic!("{other:?}"),
    }
}

async fn wait_until_listed(client: &ControlClient, daemon: &Daemon) {
    let begin = Instant::now();
    while listed_address(client, daemon).await.as_ref() != Some(&daemon.config.listen) {
        assert!(begin.elapsed() < PATIENCE, "{} is not listed", daemon.config.listen);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// For several election timeouts and reports.
async fn assert_stays_listed(client: &ControlClient, daemon: &Daemon) {
    let begin = Instant::now();
    while begin.elapsed() < Duration::from_secs(3) {
        assert_eq!(listed_address(client, daemon).await.as_ref(), Some(&daemon.config.listen));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns when the node listens.
async fn start_and_wait(daemon: &mut Daemon) {
    daemon.start();
    let begin = Instant::now();
    while TcpStream::connect(&daemon.config.listen).is_err() {
        assert!(begin.elapsed() < PATIENCE, "{} does not listen", daemon.config.listen);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_does_not_serve_beside_the_only_node_and_can_replace_a_stopped_one() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut original = group(folder.path(), 1).remove(0);
    let client = client(std::slice::from_ref(&original));
    original.start();
    create_osd_somehow(&client).await;
    original.stop().await;
    let mut clone = clone_of(&original);
    original.start();
    wait_until_listed(&client, &original).await;
    clone.start();
    assert_stays_listed(&client, &original).await;
    assert!(TcpStream::connect(&clone.config.listen).is_err(), "the clone serves");
    // This waits until the clone has asked, however slowly it has started.
    clone.stop().await;

    original.stop().await;
    clone.start();
    let client = ControlClient::new([clone.config.listen.clone()]).expect("a good address");
    wait_until_listed(&client, &clone).await;
    clone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_keep_out_a_second_process_of_a_node_for_as_long_as_the_first_runs() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 3);
    daemons.iter_mut().for_each(Daemon::start);
    create_osd_somehow(&client(&daemons)).await;
    let mut original = daemons.remove(2);
    let client = client(&daemons);
    original.stop().await;
    let mut clone = clone_of(&original);
    clone.start();
    wait_until_listed(&client, &clone).await;
    // The follower learns of the move meanwhile.
    assert_stays_listed(&client, &clone).await;

    // Its own directory still lists its address, so it asks nobody.
    start_and_wait(&mut original).await;
    assert_stays_listed(&client, &clone).await;
    clone.stop().await;
    wait_until_listed(&client, &original).await;
    original.stop().await;
    for daemon in &mut daemons {
        daemon.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_follow_the_leader() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 3);
    daemons.iter_mut().for_each(Daemon::start);
    let client = client(&daemons);
    let mut changes = client.watch(Revision(0));
    let mut watched = ClusterView::default();
    for daemon in &mut daemons {
        create_osd_somehow(&client).await;
        let mut expected = view(&client).await;
        // The leader makes changes of its own, as the first key of capabilities, and one difference may hold several.
        while watched.revision != expected.revision {
            if watched.revision < expected.revision {
                watched.apply(tokio::time::timeout(PATIENCE, changes.recv()).await.expect("in time").expect("no end"));
            } else {
                expected = view(&client).await;
                assert!(expected.revision >= watched.revision, "a read is older than what the watch told before it");
            }
        }
        assert_eq!(watched, expected);
        daemon.stop().await;
        create_osd_somehow(&client).await;
        daemon.start();
    }
    for daemon in &mut daemons {
        daemon.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_osd_whose_heartbeats_break_off_goes_down_soon() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 1);
    daemons[0].start();
    let client = client(&daemons);
    client.request(create_osd()).await.expect("made");
    let mut heartbeats = client.heartbeats();
    let early = heartbeats.send(&mut |_| first_heartbeat()).await;
    assert!(matches!(early, Err(ControlClientError::Refused(ControlError::Invalid(_)))), "{early:?}");
    client.request(register(1, 11)).await.expect("registered");
    // A busy machine lengthens the grace. Silence alone would take longer than this limit in every attempt.
    let mut times = Vec::new();
    while times.last().is_none_or(|took| *took >= 1400) {
        assert!(times.len() < 8, "a broken stream is followed up after the grace, not after silence: {times:?} ms");
        let begin = Instant::now();
        while heartbeats.send(&mut |_| first_heartbeat()).await.is_err() || begin.elapsed() < Duration::from_secs(2) {
            assert!(begin.elapsed() < PATIENCE, "no heartbeat is answered");
            heartbeats.due().await;
        }
        let before = view(&client).await;
        assert!(before.osds[&OsdId(1)].up, "it was heard longer than silence is borne");
        let (mut changes, broken) = (client.watch(before.revision), Instant::now());
        heartbeats = client.heartbeats();
        let change = tokio::time::timeout(PATIENCE, changes.recv()).await.expect("in time").expect("no end");
        assert!(!change.osds[&OsdId(1)].up);
        times.push(broken.elapsed().as_millis());
    }
    assert!(times.iter().all(|took| *took >= 200), "there was no grace: {times:?} ms");
    daemons[0].stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_reports_of_many_osds_at_once_are_all_counted() {
    const OSDS: u32 = 20;
    const LAYERS: u64 = 2000;
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 1);
    daemons[0].start();
    let (client, mut reports) = (client(&daemons), tokio::task::JoinSet::new());
    for osd in 1..=OSDS {
        client.request(create_osd()).await.expect("made");
        client.request(register(osd, 11)).await.expect("registered");
    }
    for osd in (1..=OSDS).map(OsdId) {
        let (layers, (suspects, usage, view, perf)) = ((1..=LAYERS).map(|id| (LayerId(id), 1)), Default::default());
        let heartbeat = OsdHeartbeat { osd, boot: BootId(11), suspects, usage, view, layers: layers.collect(), perf };
        let client = client.clone();
        reports.spawn(async move { client.request_within(ControlRequest::OsdHeartbeat(heartbeat), PATIENCE).await });
    }
    reports.join_all().await.into_iter().for_each(|reply| drop(reply.expect("taken")));
    let space: SpaceReport = client.call(ControlRequest::SpaceUseOfAll).await.expect("known");
    assert_eq!(space.orphaned, u64::from(OSDS) * LAYERS * 4096);
    daemons[0].stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_an_old_level_serves_once_it_is_raised() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 1);
    backup::restore(&daemons[0].config, &ClusterState::at_level(ClusterId(0xc1), Level(6))).expect("restored");
    daemons[0].start();
    let client = client(&daemons);
    let (mut changes, mut heartbeats) = (client.watch(Revision(0)), client.heartbeats());
    let refused = client.request_within(create_osd(), PATIENCE).await.expect_err("refused");
    assert!(refused.needs_finish() && refused.is_outage(), "{refused:?}");
    assert_eq!(refused.to_string(), ControlError::needs_finish(Level(6)).to_string());
    let begin = Instant::now();
    while !heartbeats.send(&mut |_| first_heartbeat()).await.expect_err("refused").needs_finish() {
        assert!(begin.elapsed() < PATIENCE, "no heartbeat is answered");
    }
    assert!(tokio::time::timeout(Duration::from_millis(300), changes.recv()).await.is_err(), "a view is given out");

    client.request(ControlRequest::LevelRaise { level: Level::NEWEST, force: false }).await.expect("raised");
    let view = tokio::time::timeout(PATIENCE, changes.recv()).await.expect("in time").expect("no end");
    assert!(view.has_level(Level::NEWEST));
    create_osd_somehow(&client).await;
    daemons[0].stop().await;
}

fn first_heartbeat() -> OsdHeartbeat {
    let (suspects, usage, view, layers, perf) = Default::default();
    OsdHeartbeat { osd: OsdId(1), boot: BootId(11), suspects, usage, view, layers, perf }
}

/// The refusals that a program of release 0.3.0 gets for a request, a watch and a heartbeat.
async fn refusals_of_an_old_program(daemon: &Daemon) -> [ControlError; 3] {
    let mut stub = Stub::new(dial(&daemon.config.listen, &Security::Plaintext).await.expect("it listens"));
    let request = proto::ControlRequest { level: 6, ..encode_request(&ControlRequest::ServiceStatus, Level(6)) };
    let answer = stub.request(request).await.expect("answered").into_inner().answer;
    let Some(proto::control_answer::Answer::Error(of_request)) = answer else { panic!("{answer:?}") };
    let mut views = stub.watch(proto::WatchRequest::default()).await.expect("answered").into_inner();
    let item = views.message().await.expect("an item").and_then(|item| item.item);
    let Some(proto::watch_item::Item::Error(of_watch)) = item else { panic!("{item:?}") };
    let heartbeat = proto::OsdHeartbeat { level: 6, ..first_heartbeat().into() };
    let mut answers = stub.heartbeats(tokio_stream::once(heartbeat)).await.expect("answered").into_inner();
    let answer = answers.message().await.expect("an answer").and_then(|answer| answer.answer);
    let Some(proto::heartbeat_answer::Answer::Error(of_heartbeat)) = answer else { panic!("{answer:?}") };
    [of_request, of_watch, of_heartbeat].map(|error| ControlError::try_from(error).expect("readable"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_before_the_previous_release_are_refused_with_the_cause_by_a_leader_only() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 1);
    daemons[0].start();
    // The watch shows that the node has published its leadership.
    let mut changes = client(&daemons).watch(Revision(0));
    tokio::time::timeout(PATIENCE, changes.recv()).await.expect("in time").expect("no end");
    for refusal in refusals_of_an_old_program(&daemons[0]).await {
        assert!(
            matches!(&refusal, ControlError::Invalid(why) if why.contains("older than release 0.4.0")),
            "{refusal}"
        );
    }
    let channel = dial(&daemons[0].config.listen, &Security::Plaintext).await.expect("it listens");
    let cluster = convert::cluster_to_bytes(ClusterId(0xc1));
    let message = proto::RaftMessage { level: 6, from: 2, to: 1, cluster, message: vec![0], host: None };
    let refused = RaftTransportClient::new(channel).deliver(tokio_stream::once(message)).await.expect_err("refused");
    assert!(refused.message().contains("older than release 0.4.0"), "{refused}");
    daemons[0].stop().await;

    // One node of three: the others may be of the old release, and serve the caller.
    let mut follower = group(&folder.path().join("three"), 3).remove(0);
    start_and_wait(&mut follower).await;
    for refusal in refusals_of_an_old_program(&follower).await {
        assert_eq!(refusal, ControlError::NotLeader { leader: None });
    }
    follower.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_wrong_with_the_start_is_said() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut daemons = group(folder.path(), 1);
    let good = daemons[0].config.clone();
    daemons[0].start();
    create_osd_somehow(&client(&daemons)).await;
    let refused = run(MdsConfig { data_dir: folder.path().join("other"), ..good.clone() }, std::future::pending());
    assert!(matches!(refused.await, Err(MdsError::Listen { .. })), "the port is taken");
    daemons[0].stop().await;
    let other_cluster = MdsConfig { cluster: Some("000000000000000000000000000000c2".into()), ..good.clone() };
    let text = run(other_cluster, std::future::pending()).await.expect_err("refused").to_string();
    assert!(text.contains("belongs to mds.1 of cluster 000000000000000000000000000000c1"), "{text}");
    let grown = group(folder.path(), 3).remove(0).config;
    let text = run(grown, std::future::pending()).await.expect_err("refused").to_string();
    assert!(text.contains("mds.1 is a single-node group"), "{text}");
    let nobody = ControlClient::new([good.listen]).expect("a good address");
    let error = nobody.request_within(ControlRequest::PoolList, Duration::from_millis(300)).await;
    assert!(matches!(error, Err(ControlClientError::Unreachable { .. })), "{error:?}");
}
