//! The client against services that do as they are told: C1 (what is sent twice) and C2 (deadlines).

use ashlar_types::control::{ControlError, ControlReply, ControlRequest, MdsNode, OsdHeartbeat};
use ashlar_types::layout::Layout;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, ClusterId, Level, MdsId, Name, OsdId, Revision, VolumeId};
use ashlar_wire_control::proto::control_request::Request as Kind;
use ashlar_wire_control::proto::control_server::{Control, ControlServer};
use ashlar_wire_control::{AnswerForm, ControlClient, ControlClientError, LEVEL_HEADER, encode_request, proto};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status, Streaming};

/// What a node does with a request.
type Script = Arc<dyn Fn(usize, ControlRequest) -> Act + Send + Sync>;

enum Act {
    Answer(Result<ControlReply, ControlError>),
    /// The connection breaks instead of an answer.
    Break,
    Silence,
}

#[derive(Clone)]
struct Node {
    script: Script,
    asked: Arc<Mutex<usize>>,
    has_listed: Arc<AtomicBool>,
    /// For each request, whether it was tagged.
    were_tagged: Arc<Mutex<Vec<bool>>>,
    release: Release,
}

/// What runs the node, and the level of its cluster.
#[derive(Clone, Copy)]
enum Release {
    This(Level),
    /// It sends no level in a header, and none in views below level 6.
    Older(Option<Level>),
    /// It reads only tagged requests.
    Next,
}

impl Node {
    async fn start(script: impl Fn(usize, ControlRequest) -> Act + Send + Sync + 'static) -> (String, Node) {
        Node::start_of(Release::This(Level::NEWEST), script).await
    }

    async fn start_of(
        release: Release,
        script: impl Fn(usize, ControlRequest) -> Act + Send + Sync + 'static,
    ) -> (String, Node) {
        let (asked, has_listed, were_tagged) = Default::default();
        let node = Node { script: Arc::new(script), asked, has_listed, were_tagged, release };
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
        let address = incoming.local_addr().expect("bound").to_string();
        let server = tonic::transport::Server::builder().add_service(ControlServer::new(node.clone()));
        tokio::spawn(server.serve_with_incoming(incoming));
        (address, node)
    }

    fn asked(&self) -> usize {
        *self.asked.lock().expect("no panic")
    }
}

#[tonic::async_trait]
impl Control for Node {
    async fn request(&self, request: Request<proto::ControlRequest>) -> Result<Response<proto::ControlAnswer>, Status> {
        let is_tagged = |message: &proto::ControlRequest| matches!(message.request, Some(Kind::Tagged(_)));
        let (form, was_tagged) = (AnswerForm::of(request.get_ref()), is_tagged(request.get_ref()));
        self.were_tagged.lock().expect("no panic").push(was_tagged);
        let request = ControlRequest::try_from(request.into_inner()).expect("readable");
        let (is_readable, level) = match self.release {
            Release::This(level) => (true, Some(level)),
            Release::Older(_) => (was_tagged == is_tagged(&encode_request(&request, Level::SEVEN)), None),
            Release::Next => (was_tagged, Some(Level::EIGHT)),
        };
        let mut headers = MetadataMap::new();
        if let Some(level) = level {
            headers.insert(LEVEL_HEADER, level.0.into());
        }
        if !is_readable {
            return Err(Status::with_metadata(Code::InvalidArgument, "in the other form", headers));
        }
        let is_first_list = request == ControlRequest::MdsList && !self.has_listed.swap(true, Ordering::Relaxed);
        // A client begins by asking for the level, which is no part of the scripts for this release.
        let act = if is_first_list && level.is_some() {
            done()
        } else {
            let mut asked = self.asked.lock().expect("no panic");
            *asked += 1;
            (self.script)(*asked, request)
        };
        match act {
            Act::Answer(result) => {
                let mut response = Response::new(form.encode(result));
                *response.metadata_mut() = headers;
                Ok(response)
            }
            Act::Break => Err(Status::unavailable("gone")),
            Act::Silence => std::future::pending().await,
        }
    }

    type WatchStream = ReceiverStream<Result<proto::WatchItem, Status>>;

    /// Gives one view, of the next revision, then breaks off.
    async fn watch(&self, request: Request<proto::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let (items, stream) = tokio::sync::mpsc::channel(2);
        let revision = Revision(request.into_inner().revision + 1);
        let level = match self.release {
            Release::This(level) => Some(level),
            Release::Older(level) => level,
            Release::Next => Some(Level::EIGHT),
        };
        let view = ClusterView { revision, ..view_at(level) };
        let item = proto::WatchItem { item: Some(view.into()) };
        items.send(Ok(item)).await.expect("room for two");
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    type HeartbeatsStream = ReceiverStream<Result<proto::HeartbeatAnswer, Status>>;

    /// Never answers, like a stalled leader.
    async fn heartbeats(
        &self,
        _: Request<Streaming<proto::OsdHeartbeat>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        std::future::pending().await
    }
}

fn view_at(level: Option<Level>) -> ClusterView {
    ClusterView { cluster: ClusterId(1), layout: Some(Layout { level, ..Layout::default() }), ..ClusterView::default() }
}

fn done() -> Act {
    Act::Answer(Ok(ControlReply::Done { revision: Revision(1) }))
}

fn create() -> ControlRequest {
    ControlRequest::OsdCreate { host: "h".into() }
}

#[tokio::test]
async fn the_leader_named_by_another_node_is_followed_and_remembered() {
    let (leader, leading) = Node::start(|_, _| done()).await;
    let named = leader.clone();
    let (first, asked) =
        Node::start(move |_, _| Act::Answer(Err(ControlError::NotLeader { leader: Some(named.clone()) }))).await;
    let client = ControlClient::new([first]).expect("a good address");
    for _ in 0..3 {
        client.request(create()).await.expect("done");
    }
    assert_eq!((asked.asked(), leading.asked()), (1, 3));
}

#[tokio::test]
async fn a_late_leader_costs_no_second_heartbeat_unless_another_node_may_lead() {
    for is_follower in [true, false] {
        let (leader, _) = Node::start(|_, _| Act::Silence).await;
        let refusal = ControlError::NotLeader { leader: Some(leader.clone()) };
        let (other, asked) =
            Node::start(move |_, _| if is_follower { Act::Answer(Err(refusal.clone())) } else { Act::Silence }).await;
        asked.has_listed.store(true, Ordering::Relaxed);
        let mut stream = ControlClient::new([leader, other]).expect("good addresses").heartbeats();
        let (mut built, mut refused) = (0, 0);
        for _ in 0..6 {
            let mut heartbeat = |_| {
                built += 1;
                let (suspects, usage, view, layers, perf) = Default::default();
                OsdHeartbeat { osd: OsdId(1), boot: BootId(1), suspects, usage, view, layers, perf }
            };
            let error = stream.send(&mut heartbeat).await.expect_err("nobody answers");
            refused += usize::from(matches!(error, ControlClientError::Refused(_)));
        }
        // On a busy machine, a follower's refusal may come too late to count.
        assert_eq!(built == 1, refused == 3, "{built} heartbeats after {refused} refusals");
        assert!(asked.asked() > 0 && (is_follower || built == 2), "{built} heartbeats");
    }
}

#[tokio::test]
async fn a_node_that_is_down_is_passed_over() {
    let down = {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.local_addr().expect("bound").to_string()
    };
    let (up, node) = Node::start(|_, _| done()).await;
    let client = ControlClient::new([down, up]).expect("good addresses");
    client.request(create()).await.expect("nobody was reached before");
    assert_eq!(node.asked(), 1);
}

#[tokio::test]
async fn a_broken_request_is_repeated_only_where_that_is_safe() {
    let script = |number, _| if number == 1 { Act::Break } else { done() };
    let (address, node) = Node::start(script).await;
    let client = ControlClient::new([address]).expect("a good address");
    let read = client.request(ControlRequest::ViewSince { revision: Revision(0) }).await;
    assert!(read.is_ok() && node.asked() == 2);

    let (address, node) = Node::start(script).await;
    let client = ControlClient::new([address]).expect("a good address");
    let made = client.request(create()).await;
    assert!(matches!(made, Err(ControlClientError::Broken { .. })), "{made:?}");
    assert_eq!(node.asked(), 1);
}

#[tokio::test]
async fn an_undecided_answer_is_asked_again_only_where_that_is_safe() {
    let script = |number, _| if number == 1 { Act::Answer(Err(ControlError::Undecided)) } else { done() };
    let (address, node) = Node::start(script).await;
    let client = ControlClient::new([address]).expect("a good address");
    let extend = ControlRequest::VolumeExtend { name: Name::new("v").expect("good"), size: 512 };
    assert!(client.request(extend).await.is_ok() && node.asked() == 2);

    let (address, node) = Node::start(script).await;
    let client = ControlClient::new([address]).expect("a good address");
    let made = client.request(create()).await;
    assert!(matches!(made, Err(ControlClientError::Refused(ControlError::Undecided))), "{made:?}");
    assert_eq!(node.asked(), 1);
}

#[tokio::test]
async fn every_request_ends_by_its_deadline() {
    let (address, _node) = Node::start(|_, _| Act::Silence).await;
    let client = ControlClient::new([address]).expect("a good address");
    let limit = Duration::from_millis(300);
    // Timers of one runtime ring in order, however long the machine stalls.
    let ask = async |request: ControlRequest| {
        tokio::select! {
            biased;
            answer = client.request_within(request, limit) => answer,
            () = tokio::time::sleep(limit * 3 / 2) => panic!("it outlasts its deadline"),
        }
    };
    let write = ask(create()).await;
    assert!(matches!(write, Err(ControlClientError::Refused(ControlError::Undecided))), "{write:?}");
    let read = ask(ControlRequest::PoolList).await;
    assert!(matches!(read, Err(ControlClientError::Unreachable { .. })), "{read:?}");
}

#[tokio::test]
async fn a_leader_that_stays_busy_is_not_called_unreachable() {
    let (address, _node) = Node::start(|_, _| Act::Answer(Err(ControlError::Busy))).await;
    let refused = ControlClient::new([address]).expect("a good address").request(create()).await;
    assert!(matches!(refused, Err(ControlClientError::Refused(ControlError::Busy))), "{refused:?}");
}

#[tokio::test]
async fn a_long_list_is_read_in_pages_and_a_list_without_end_is_an_error() {
    for (last, is_read) in [(None, true), (Some(VolumeId(2)), false)] {
        let (address, node) = Node::start(move |number, request| {
            let ControlRequest::ListPage(query) = request else { return Act::Break };
            assert_eq!(query.after.map_or(0, |id| id.0), number as u64 - 1);
            let next = if number < 3 { Some(VolumeId(number as u64)) } else { last };
            Act::Answer(Ok(ControlReply::Page { items: Box::new(ControlReply::Volumes(Vec::new())), next }))
        })
        .await;
        let list = ControlClient::new([address]).expect("a good address").request(ControlRequest::VolumeList).await;
        assert_eq!((list.ok(), node.asked()), (is_read.then(|| ControlReply::Volumes(Vec::new())), 3));
    }
}

#[tokio::test]
async fn refusals_keep_their_kind_and_a_busy_node_is_asked_again() {
    let (address, node) = Node::start(|number, _| match number {
        1 => Act::Answer(Err(ControlError::Busy)),
        2 => Act::Answer(Ok(ControlReply::OsdCreated { osd: OsdId(4), cluster: ClusterId(1) })),
        _ => Act::Answer(Err(ControlError::Exists { what: "volume".into(), name: "v".into() })),
    })
    .await;
    let client = ControlClient::new([address]).expect("a good address");
    assert!(matches!(client.request(create()).await, Ok(ControlReply::OsdCreated { osd: OsdId(4), .. })));
    assert_eq!(node.asked(), 2);
    let refused = client.request(create()).await;
    assert!(matches!(refused, Err(ControlClientError::Refused(ControlError::Exists { .. }))), "{refused:?}");
}

#[tokio::test]
async fn a_watch_goes_on_where_its_stream_broke() {
    let (address, _node) = Node::start(|_, _| done()).await;
    let client = ControlClient::new([address]).expect("a good address");
    let mut views = client.watch(Revision(5));
    for expected in 6..10 {
        let view = views.recv().await.expect("never ends by itself");
        assert_eq!(view.revision, Revision(expected));
    }
}

#[tokio::test]
async fn a_node_that_came_later_is_found_when_the_first_one_is_gone() {
    let (later, _) = Node::start(|_, _| done()).await;
    let address = later.clone();
    let listing = move |_, request| match request {
        ControlRequest::MdsList => {
            let node = |id: u64, address: &str| MdsNode {
                id: MdsId(id),
                address: address.into(),
                votes: true,
                leads: id == 1,
                behind: 0,
                heard: true,
                host: None,
            };
            Act::Answer(Ok(ControlReply::MdsNodes(vec![node(2, &address), node(3, "nonsense")])))
        }
        _ => Act::Break,
    };
    let (first, node) = Node::start(listing).await;
    let client = ControlClient::new([first]).expect("a good address");
    let mut views = client.watch(Revision(5));
    while node.asked() == 0 {
        views.recv().await.expect("never ends by itself");
    }
    client.request(ControlRequest::PoolList).await.expect("the first one breaks off, the other one answers");
}

#[tokio::test]
async fn a_cluster_that_an_older_release_runs_is_used_only_from_the_oldest_level() {
    for level in [None, Some(Level(6)), Some(Level::SEVEN)] {
        let created = Arc::new(AtomicBool::new(false));
        let seen = created.clone();
        let (address, node) = Node::start_of(Release::Older(level), move |_, request| match request {
            ControlRequest::ViewSince { .. } => Act::Answer(Ok(ControlReply::View(Box::new(view_at(level))))),
            request => {
                seen.fetch_or(request == create(), Ordering::Relaxed);
                done()
            }
        })
        .await;
        let (client, is_served) = (ControlClient::new([address]).expect("a good address"), level == Some(Level::SEVEN));
        let raise = ControlRequest::LevelRaise { level: Level::NEWEST, force: false };
        for request in [ControlRequest::LevelStatus, ControlRequest::ServiceStatus, raise] {
            client.request(request).await.expect("sent at any level");
        }
        match client.request(create()).await {
            Ok(_) => assert!(is_served),
            Err(error) => assert!(error.needs_finish() && error.to_string().contains("with 0.4.0 first"), "{error}"),
        }
        assert_eq!(created.load(Ordering::Relaxed), is_served);
        if is_served {
            let before = node.asked();
            client.request(create()).await.expect("done");
            assert_eq!(node.asked(), before + 1, "the level is asked for once");
        }
        let limit = Duration::from_millis(if is_served { 20_000 } else { 300 });
        let mut views = client.watch(Revision(0));
        assert_eq!(tokio::time::timeout(limit, views.recv()).await.is_ok(), is_served);
    }
}

#[tokio::test]
async fn the_refusal_of_a_cluster_below_the_oldest_level_is_an_outage_and_no_other_is() {
    let raise = || ControlRequest::LevelRaise { level: Level::NEWEST, force: false };
    for (level, request, is_outage) in
        [(Level(6), create(), true), (Level(6), raise(), false), (Level::SEVEN, create(), false)]
    {
        let refuse = |_, _| Act::Answer(Err(ControlError::WrongState("why".into())));
        let (address, _node) = Node::start_of(Release::This(level), refuse).await;
        let error = ControlClient::new([address]).expect("a good address").request(request).await.expect_err("refused");
        assert_eq!((error.needs_finish(), error.is_outage(), error.to_string()), (is_outage, is_outage, "why".into()));
    }
}

#[tokio::test]
async fn requests_are_tagged_once_a_node_has_told_level_eight() {
    // The first request of each case asks for the level.
    let cases: [(Release, &[bool]); 3] = [
        (Release::This(Level::SEVEN), &[false, false]),
        (Release::This(Level::EIGHT), &[false, true]),
        (Release::Next, &[false, true, true]),
    ];
    for (release, expected) in cases {
        let (address, node) = Node::start_of(release, |_, _| done()).await;
        ControlClient::new([address]).expect("a good address").request(create()).await.expect("done");
        assert_eq!(*node.were_tagged.lock().expect("no panic"), expected);
    }
}

#[tokio::test]
async fn an_older_node_that_has_missed_the_raise_gets_its_own_form() {
    let (older, node) = Node::start_of(Release::Older(Some(Level::SEVEN)), |_, _| done()).await;
    let redirect = move |_, _| Act::Answer(Err(ControlError::NotLeader { leader: Some(older.clone()) }));
    let (first, _) = Node::start(redirect).await;
    ControlClient::new([first]).expect("a good address").request(create()).await.expect("done");
    assert_eq!(*node.were_tagged.lock().expect("no panic"), [true, false]);
}

#[test]
fn addresses_are_checked_before_anything_is_asked() {
    for bad in ["", "host", "host:", ":7400", "host:99999", "ho st:1"] {
        let client = ControlClient::new([bad.to_owned()]);
        assert!(matches!(client, Err(ControlClientError::Address { .. })), "{bad:?}");
    }
    assert!(ControlClient::new([]).is_err());
}
