use crate::support::dice::Dice;
use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER, TestCluster};
use ashlar_types::control::ControlRequest;
use ashlar_volume_api::core::quota::{self, Counter, Resource};
use ashlar_volume_api::core::volume::{self, CreateVolume, Delete, InCluster};
use ashlar_volume_api::core::{Caller, Volume};
use ashlar_volume_api::service::Service;
use ashlar_wire_control::{MetadataService, ReplyFuture};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

const OWN: &str = "/v3/os-quota-sets/aa01";

async fn set(cloud: &Cloud, code: u16, limits: Value) -> Value {
    cloud.expect(code, ADMIN, &format!("PUT {OWN}"), json!({ "quota_set": limits })).await
}

async fn make(cloud: &Cloud, code: u16, volume: Value) -> Value {
    cloud.expect(code, MEMBER, "POST /v3/volumes", json!({ "volume": volume })).await
}

#[tokio::test]
async fn a_project_gets_no_more_than_its_quota() {
    let cloud = Cloud::new();
    set(&cloud, 200, json!({"volumes": 2, "gigabytes": 10, "per_volume_gigabytes": 9})).await;
    make(&cloud, 202, json!({"size": 4})).await;
    let refused = make(&cloud, 413, json!({"size": 7})).await;
    assert_eq!(
        refused["overLimit"]["message"],
        "VolumeSizeExceedsAvailableQuota: Requested volume or snapshot exceeds allowed gigabytes quota. Requested 7G, quota is 10G and 4G has been consumed."
    );
    make(&cloud, 413, json!({"size": 10})).await;
    make(&cloud, 202, json!({"size": 6})).await;
    set(&cloud, 200, json!({"gigabytes": -1})).await;
    let refused = make(&cloud, 413, json!({"size": 1})).await;
    assert_eq!(
        refused["overLimit"]["message"],
        "VolumeLimitExceeded: Maximum number of volumes allowed (2) exceeded for quota 'volumes'."
    );
    let usage = cloud.expect(200, READER, &format!("GET {OWN}?usage=True"), Value::Null).await;
    assert_eq!(usage["quota_set"]["volumes"], json!({"limit": 2, "in_use": 2, "reserved": 0}));
    assert_eq!(usage["quota_set"]["gigabytes"], json!({"limit": -1, "in_use": 10, "reserved": 0}));
    // The project's own limit doesn't go below what it has.
    set(&cloud, 400, json!({"volumes": 1})).await;
    cloud.expect(202, STRANGER, "POST /v3/volumes", json!({"volume": {"size": 1}})).await;
}

#[tokio::test]
async fn types_have_quotas_of_their_own_that_follow_their_names() {
    let cloud = Cloud::new();
    let made = cloud.expect(200, ADMIN, "POST /v3/types", json!({"volume_type": {"name": "fast"}})).await;
    let path = format!("/v3/types/{}", made["volume_type"]["id"].as_str().expect("an id"));
    set(&cloud, 200, json!({"volumes_fast": "1"})).await;
    cloud.expect(200, ADMIN, &format!("PUT {path}"), json!({"volume_type": {"name": "faster"}})).await;
    make(&cloud, 202, json!({"size": 1, "volume_type": "faster"})).await;
    let refused = make(&cloud, 413, json!({"size": 1, "volume_type": "faster"})).await;
    let message = refused["overLimit"]["message"].as_str().expect("text");
    assert!(message.ends_with("(1) exceeded for quota 'volumes_faster'."), "{message}");
    make(&cloud, 202, json!({"size": 1})).await;
    let usage = cloud.expect(200, READER, &format!("GET {OWN}?usage=1"), Value::Null).await;
    assert_eq!(usage["quota_set"]["gigabytes_faster"], json!({"limit": -1, "in_use": 1, "reserved": 0}));
}

#[tokio::test]
async fn projects_without_limits_have_those_of_the_default_class() {
    let cloud = Cloud::new();
    let class = "/v3/os-quota-class-sets/default";
    let defaults = cloud.expect(200, READER, &format!("GET {OWN}/defaults"), Value::Null).await;
    assert_eq!((&defaults["quota_set"]["volumes"], &defaults["quota_set"]["id"]), (&json!(10), &json!("aa01")));
    let changed = cloud.expect(200, ADMIN, &format!("PUT {class}"), json!({"quota_class_set": {"volumes": 12}})).await;
    assert_eq!(changed["quota_class_set"]["volumes"], 12);
    cloud.expect(403, MEMBER, &format!("GET {class}"), Value::Null).await;
    set(&cloud, 200, json!({"volumes": 5})).await;
    let volumes =
        async || cloud.expect(200, READER, &format!("GET {OWN}"), Value::Null).await["quota_set"]["volumes"].clone();
    assert_eq!(volumes().await, 5);
    cloud.expect(200, ADMIN, &format!("DELETE {OWN}"), Value::Null).await;
    assert_eq!(volumes().await, 12);
}

#[tokio::test]
async fn bad_limits_are_refused_whole() {
    let cloud = Cloud::new();
    for wrong in [
        json!({}),
        json!({"volumes": -2}),
        json!({"volumes": "many"}),
        json!({"volumes": 1.5}),
        json!({"volumes": 0x8000_0000_u64}),
        json!({"volumes": 1, "apples": 1}),
        json!({"volumes_none": 1}),
        json!([]),
    ] {
        set(&cloud, 400, wrong).await;
    }
    let shown = cloud.expect(200, ADMIN, &format!("GET {OWN}"), Value::Null).await;
    assert_eq!(shown["quota_set"]["volumes"], 10);
    cloud.expect(403, STRANGER, &format!("GET {OWN}"), Value::Null).await;
    cloud.expect(403, MEMBER, &format!("PUT {OWN}"), json!({"quota_set": {"volumes": 99}})).await;
}

#[tokio::test]
async fn limits_tell_what_there_may_be_and_is() {
    let cloud = Cloud::new();
    make(&cloud, 202, json!({"size": 3})).await;
    let limits = cloud.expect(200, READER, "GET /v3/limits", Value::Null).await;
    let expected = json!({
        "maxTotalVolumes": 10, "maxTotalVolumeGigabytes": 1000, "maxTotalSnapshots": 10, "maxTotalBackups": 10,
        "maxTotalBackupGigabytes": 1000, "totalVolumesUsed": 1, "totalGigabytesUsed": 3, "totalSnapshotsUsed": 0,
        "totalBackupsUsed": 0, "totalBackupGigabytesUsed": 0,
    });
    assert_eq!(limits["limits"], json!({"rate": [], "absolute": expected}));
    let used = async |what: &str| {
        cloud.expect(200, ADMIN, what, Value::Null).await["limits"]["absolute"]["totalVolumesUsed"].clone()
    };
    assert_eq!(
        (used("GET /v3/limits?project_id=aa01").await, used("GET /v3/limits?project_id=aa01 3.38").await),
        (json!(1), json!(0))
    );
}

/// The cluster behind links on which requests and answers overtake each other, as a seed says. After each change somebody looks whether
/// the project has more than it may.
struct Links {
    cluster: Arc<TestCluster>,
    dice: Dice,
    observer: Arc<Service>,
}

const VOLUMES_MAX: u64 = 3;
const GIGABYTES_MAX: u64 = 7;

impl Links {
    async fn check(&self) {
        let used = |resource| self.observer.read(move |state| state.used("aa01", &Counter::of(resource)));
        assert!(used(Resource::Volumes).await.expect("an answer") <= VOLUMES_MAX);
        assert!(used(Resource::Gigabytes).await.expect("an answer") <= GIGABYTES_MAX);
    }
}

impl MetadataService for Links {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        Box::pin(async move {
            self.dice.wait(6).await;
            let is_change = matches!(request, ControlRequest::RecordsChange(_));
            let answer = self.cluster.ask(request);
            if is_change {
                self.check().await;
            }
            self.dice.wait(6).await;
            answer.map_err(Into::into)
        })
    }
}

/// Makes volumes and deletes some again. Says how many it has got.
async fn use_up(links: Arc<Links>, service: Arc<Service>) -> u64 {
    let caller = Caller { project_id: "aa01".into(), roles: vec!["member".into()], ..Caller::default() };
    let pools = service.pools().await.expect("pools");
    let mut made = 0;
    for _ in 0..4 {
        let request = CreateVolume { size: Some(1 + links.dice.draw(4)), ..CreateVolume::default() };
        let id = Uuid::from_u128(u128::from(links.dice.draw(u64::MAX)));
        match service.change(|draft| volume::create(draft, &caller, id, &request, &pools)).await {
            Ok(_) => made += 1,
            Err(error) => {
                assert!(error.to_string().starts_with("413"), "{error}");
                continue;
            }
        }
        if links.dice.draw(2) == 0 {
            let name = id.to_string();
            let delete = service.change(|draft| {
                volume::delete(
                    draft,
                    &caller,
                    &name,
                    Delete::default(),
                    volume::Removal { there: InCluster::Yes, to_bin: true, permanent: false },
                    id,
                )
            });
            delete.await.expect("it is ours");
            made -= 1;
        }
    }
    made
}

#[tokio::test]
async fn no_interleaving_of_two_instances_overruns_a_quota() {
    for seed in 0..40 {
        let cluster = Arc::new(TestCluster::new());
        let observer = Service::new(cluster.clone());
        let limits = BTreeMap::from([("volumes".into(), 3), ("gigabytes".into(), 7)]);
        observer.change(|draft| quota::set(draft, "aa01", &limits)).await.expect("limits");
        let links = Arc::new(Links { cluster, dice: Dice::new(seed), observer: observer.clone() });
        let instances = [Service::new(links.clone()), Service::new(links.clone())];
        let users = (0..4).map(|user| tokio::spawn(use_up(links.clone(), instances[user % 2].clone())));
        let mut left = 0;
        for user in users.collect::<Vec<_>>() {
            left += user.await.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
        let (used, counted) = observer
            .read(|state| {
                let counted = state.of_project::<Volume>("aa01").count();
                (state.used("aa01", &Counter::of(Resource::Volumes)), counted)
            })
            .await
            .expect("an answer");
        assert_eq!((used, counted as u64), (left, left), "seed {seed}");
    }
}
