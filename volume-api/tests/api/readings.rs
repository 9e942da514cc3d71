//! What an instance reads while answers are late, overtake each other or come in pages (V1, V4). A project's limit of volumes serves as a number to write.

use crate::support::TestCluster;
use crate::support::dice::Dice;
use ashlar_types::control::ControlRequest;
use ashlar_types::records::{RecordKey, RecordsChange};
use ashlar_volume_api::core::State;
use ashlar_volume_api::core::quota::{self, Counter, Resource};
use ashlar_volume_api::service::Service;
use ashlar_wire_control::{MetadataService, ReplyFuture};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

/// Above the limit that a project has by default.
const FIRST: i64 = 1000;

async fn write(service: &Service, project: &str, number: i64) {
    let limits = BTreeMap::from([("volumes".into(), number)]);
    service.change(|draft| quota::set(draft, project, &limits)).await.expect("it is written");
}

fn number_in(state: &State, project: &str) -> i64 {
    quota::limit(state, project, &Counter::of(Resource::Volumes))
}

/// The number in `a`, which is always written before that in `b`.
async fn read(service: Arc<Service>) -> i64 {
    let (a, b) = service.read(|state| (number_in(state, "a"), number_in(state, "b"))).await.expect("an answer");
    assert!(a >= b, "the cluster never had {a} and {b}");
    a
}

/// A link that can hold back the answer to the next request.
struct Holding {
    cluster: Arc<TestCluster>,
    hold: Mutex<Option<oneshot::Receiver<()>>>,
}

impl MetadataService for Holding {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        let (answer, hold) = (self.cluster.ask(request), self.hold.lock().expect("nobody panicked").take());
        Box::pin(async move {
            if let Some(hold) = hold {
                let _ = hold.await;
            }
            answer.map_err(Into::into)
        })
    }
}

struct Pair {
    link: Arc<Holding>,
    /// Behind the link.
    near: Arc<Service>,
    other: Arc<Service>,
}

impl Pair {
    async fn new() -> Pair {
        let cluster = Arc::new(TestCluster::new());
        let link = Arc::new(Holding { cluster: cluster.clone(), hold: Mutex::new(None) });
        let pair = Pair { near: Service::new(link.clone()), other: Service::new(cluster), link };
        write(&pair.near, "a", FIRST).await;
        pair
    }

    /// The next answer arrives when this is dropped.
    fn hold(&self) -> oneshot::Sender<()> {
        let (release, hold) = oneshot::channel();
        *self.link.hold.lock().expect("nobody panicked") = Some(hold);
        release
    }

    /// Two reads that share a reading, which the first makes and which is held.
    async fn held_and_shared(&self) -> (JoinHandle<i64>, JoinHandle<i64>, oneshot::Sender<()>) {
        let (near, (sharer, shared)) = (self.near.clone(), oneshot::channel());
        let first = async move {
            let _ = sharer.send(tokio::spawn(read(near.clone())));
            read(near).await
        };
        let (first, release) = self.held(first).await;
        (first, shared.await.expect("it was spawned"), release)
    }

    /// A request that the cluster has answered. The answer arrives when the sender is dropped.
    async fn held<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
    ) -> (JoinHandle<T>, oneshot::Sender<()>) {
        let (release, request) = (self.hold(), tokio::spawn(request));
        while self.link.hold.lock().expect("nobody panicked").is_some() {
            tokio::task::yield_now().await;
        }
        (request, release)
    }
}

async fn in_the_end<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), what).await.expect("it does not wait for ever")
}

#[tokio::test]
async fn a_late_answer_does_not_undo_a_change_of_the_same_instance() {
    let pair = Pair::new().await;
    let near = pair.near.clone();
    let (writing, written) = pair.held(async move { write(&near, "a", FIRST + 1).await }).await;
    let (reading, answered) = pair.held(read(pair.near.clone())).await;
    drop(written);
    writing.await.expect("it ends");
    write(&pair.near, "a", FIRST + 2).await;
    drop(answered);
    reading.await.expect("it ends");
    assert_eq!(read(pair.near.clone()).await, FIRST + 2);
}

#[tokio::test]
async fn a_reading_overtakes_one_that_began_before_a_change_and_is_not_undone_by_it() {
    let pair = Pair::new().await;
    write(&pair.other, "a", FIRST + 1).await;
    let (early, answered) = pair.held(read(pair.near.clone())).await;
    write(&pair.other, "a", FIRST + 2).await;
    assert_eq!(in_the_end(read(pair.near.clone())).await, FIRST + 2);
    drop(answered);
    assert_eq!(early.await.expect("it ends"), FIRST + 2);
}

#[tokio::test]
async fn who_gives_up_a_reading_leaves_it_to_those_who_share_it() {
    let pair = Pair::new().await;
    write(&pair.other, "a", FIRST + 1).await;
    let (first, second, _never) = pair.held_and_shared().await;
    first.abort();
    assert_eq!(in_the_end(second).await.expect("it ends"), FIRST + 1);
}

#[tokio::test]
async fn who_shares_a_reading_does_not_see_the_first_page_of_the_next() {
    let pair = Pair::new().await;
    let (_, sharer, first_answer) = pair.held_and_shared().await;
    write(&pair.other, "a", FIRST + 1).await;
    write(&pair.other, "b", FIRST + 1).await;
    fill_a_page(&pair.link.cluster, 0);
    write(&pair.other, "a", FIRST + 2).await;
    let (_, first_page) = pair.held(read(pair.near.clone())).await;
    let _second_page = pair.hold();
    drop((first_answer, first_page));
    assert_eq!(in_the_end(sharer).await.expect("it ends"), FIRST + 2);
}

/// A link with delays by a seed.
struct Uneven {
    cluster: Arc<TestCluster>,
    dice: Dice,
}

impl MetadataService for Uneven {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        Box::pin(async move {
            self.dice.wait(8).await;
            let answer = self.cluster.ask(request);
            self.dice.wait(24).await;
            answer.map_err(Into::into)
        })
    }
}

/// Records that no instance knows, and that fill a page of an answer.
fn fill_a_page(cluster: &TestCluster, round: i64) {
    for part in 0..4 {
        let key = RecordKey::new(&format!("filler/{round}-{part}")).expect("a key");
        let change = RecordsChange { put: vec![(key, vec![0; RecordsChange::VALUE_BYTES_MAX])], ..Default::default() };
        cluster.ask(ControlRequest::RecordsChange(Box::new(change))).expect("there is room");
    }
}

async fn count(service: Arc<Service>, link: Arc<Uneven>, answered: Arc<AtomicI64>) {
    for number in FIRST..FIRST + 6 {
        write(&service, "a", number).await;
        answered.fetch_max(number, Ordering::SeqCst);
        write(&service, "b", number).await;
        if link.dice.draw(2) == 0 {
            fill_a_page(&link.cluster, number);
        }
    }
}

async fn watch(service: Arc<Service>, link: Arc<Uneven>, answered: Arc<AtomicI64>) {
    for _ in 0..8 {
        link.dice.wait(40).await;
        let before = answered.load(Ordering::SeqCst);
        let a = read(service.clone()).await;
        assert!(a >= before, "{a} is read after {before} was answered");
        answered.fetch_max(a, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn in_any_order_of_answers_a_reading_is_of_one_moment_and_no_older_than_its_request() {
    for seed in 0..1000 {
        let link = Arc::new(Uneven { cluster: Arc::new(TestCluster::new()), dice: Dice::new(seed) });
        let (slow, answered) = ([Service::new(link.clone()), Service::new(link.clone())], Arc::new(AtomicI64::new(0)));
        let writer = if seed % 2 == 0 { slow[0].clone() } else { Service::new(link.cluster.clone()) };
        let mut users = JoinSet::new();
        users.spawn(count(writer, link.clone(), answered.clone()));
        for user in 0..8 {
            users.spawn(watch(slow[user % 2].clone(), link.clone(), answered.clone()));
        }
        while let Some(ended) = in_the_end(users.join_next()).await {
            ended.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
}
