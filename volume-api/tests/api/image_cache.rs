//! The image cache. A hit shows as a volume with the right content and no download.

mod faults;
mod image_volumes;
mod sectors;

use crate::deaths::{HASTE, PLACE};
use crate::images::{parts_with_cache, raw};
use crate::support::disks::MemoryDisks;
use crate::support::glance::StandIn;
use crate::support::resources::{name, name_of};
use crate::support::{ADMIN, Cloud, MEMBER, STRANGER, TestCluster, eventually};
use ashlar_types::control::{ControlReply, ControlRequest, Provision, VolumeInfo};
use ashlar_volume_api::core::image_cache::{Entry, Limits};
use ashlar_volume_api::core::task::Pace;
use ashlar_volume_api::service::{Parts, Service, delete_cached_image};
use ashlar_wire_control::MetadataService;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const ROOMY: Limits = Limits { images: 9, gib: 9 };
/// A slow machine causes no takeover, which would download again.
const PATIENT: Pace = Pace { sign_every: Duration::from_secs(600), silence_max: Duration::from_secs(3600), ..HASTE };
const CONTENT: [(u64, u8); 2] = [(0, 1), (2, 3)];

struct Site {
    cluster: Arc<TestCluster>,
    disks: Arc<MemoryDisks>,
    glance: StandIn,
    image: String,
}

impl Site {
    fn new() -> Site {
        let (cluster, glance) = (Arc::new(TestCluster::new()), StandIn::default());
        let image = glance.put("aa01", json!({}), raw());
        Site { disks: Arc::new(MemoryDisks::new(cluster.clone())), cluster, glance, image }
    }

    async fn start(limits: Limits) -> (Site, Cloud) {
        let site = Site::new();
        let cloud = site.instance(limits, PATIENT).await;
        (site, cloud)
    }

    async fn instance(&self, limits: Limits, pace: Pace) -> Cloud {
        let parts = Parts { pace, ..parts_with_cache(&self.glance, self.disks.clone(), true, limits).await };
        Cloud::of(Service::with(self.cluster.clone(), parts), self.cluster.clone())
    }

    /// Takes over at once from the instance that was started in this way before.
    async fn successor(&self, way: Arc<dyn MetadataService>) -> Cloud {
        let parts = parts_with_cache(&self.glance, self.disks.clone(), true, ROOMY).await;
        let parts = Parts { pace: PATIENT, place: Some(PLACE.to_owned()), ..parts };
        Cloud::of(Service::with(way, parts), self.cluster.clone())
    }

    fn entries(&self) -> Vec<Entry> {
        let question = ControlRequest::RecordsOf { prefix: "cached-image/".to_owned(), after: None };
        let Ok(ControlReply::Records(page)) = self.cluster.ask(question) else { panic!("records") };
        page.records.iter().map(|record| serde_json::from_slice(&record.value).expect("an entry")).collect()
    }

    /// Waits until the cache has exactly these images, and the cluster has a volume for each and for no other.
    async fn until_cached(&self, images: &[&String]) {
        eventually("the cached images", || {
            let entries = self.entries();
            let volumes = self.cluster.sizes().into_keys().filter(|name| !name.starts_with("volume-"));
            entries.len() == images.len()
                && entries.iter().all(Entry::is_ready)
                && BTreeSet::from_iter(entries.iter().map(|entry| &entry.image)) == images.iter().copied().collect()
                && volumes.eq(entries.iter().map(|entry| entry.volume.to_string()))
        })
        .await;
    }

    fn info(&self, id: &str) -> VolumeInfo {
        let shown = self.cluster.ask(ControlRequest::VolumeShow { name: name_of(id) });
        let Ok(ControlReply::Volume(info)) = shown else { panic!("{shown:?}") };
        info
    }
}

async fn request(cloud: &Cloud, token: &str, volume: Value) -> String {
    let made = cloud.expect(202, token, "POST /v3/volumes", json!({ "volume": volume })).await;
    made["volume"]["id"].as_str().expect("an id").to_owned()
}

async fn begin(cloud: &Cloud, image: &str) -> String {
    request(cloud, MEMBER, json!({"size": 1, "imageRef": image})).await
}

async fn create(cloud: &Cloud, image: &str) -> String {
    cloud.add_until("available", "volume", json!({"size": 1, "imageRef": image})).await
}

async fn create_of_type(cloud: &Cloud, image: &str, (key, value): (&str, &str)) -> String {
    cloud.add_type(value, json!({key: value})).await;
    cloud.add_until("available", "volume", json!({"size": 1, "imageRef": image, "volume_type": value})).await
}

#[tokio::test]
async fn volumes_of_any_size_are_independent_clones_of_one_download() {
    let (site, cloud) = Site::start(ROOMY).await;
    let large = request(&cloud, MEMBER, json!({"size": 5, "imageRef": site.image})).await;
    assert_eq!(cloud.until("available", "volumes", &large).await["bootable"], "true");
    site.disks.write(&large, 0, 9);
    site.glance.set(&site.image, "hw_disk_bus", json!("scsi"));
    let small = begin(&cloud, &site.image).await;
    assert_eq!(cloud.until("available", "volumes", &small).await["volume_image_metadata"]["hw_disk_bus"], "scsi");
    assert_eq!(site.glance.transfers(), 1);
    assert_eq!(site.disks.content(&small), CONTENT);
    for (id, gib) in [(large, 5), (small, 1)] {
        let info = site.info(&id);
        assert_eq!((info.size, info.owner.expect("owned").id), (gib << 30, id));
        assert_eq!(info.origin.expect("a clone").volume_name, site.entries()[0].volume);
    }
    let limits = cloud.expect(200, MEMBER, "GET /v3/limits", Value::Null).await;
    assert_eq!(limits["limits"]["absolute"]["totalGigabytesUsed"], 6);
}

#[tokio::test]
async fn a_cached_image_is_only_for_those_whom_glance_shows_it() {
    let (site, cloud) = Site::start(ROOMY).await;
    create(&cloud, &site.image).await;
    let body = json!({"volume": {"size": 1, "imageRef": site.image}});
    cloud.expect(400, STRANGER, "POST /v3/volumes", body.clone()).await;
    site.glance.set(&site.image, "visibility", json!("public"));
    let theirs = request(&cloud, STRANGER, body["volume"].clone()).await;
    cloud.until("available", "volumes", &theirs).await;
    assert_eq!(site.glance.transfers(), 1);
    site.glance.set(&site.image, "status", json!("deactivated"));
    cloud.expect(400, MEMBER, "POST /v3/volumes", body).await;

    // An image that only claims the same hash does not get the cached data.
    let forged = site.glance.put("aa01", json!({}), vec![7; raw().len()]);
    site.glance.set(&forged, "os_hash_value", site.glance.has(&site.image).expect("there").0["os_hash_value"].clone());
    cloud.until("error", "volumes", &begin(&cloud, &forged).await).await;
    site.until_cached(&[&site.image]).await;

    let manage = json!({"host": "ashlar@default#default", "ref": {"source-name": site.entries()[0].volume}});
    let refusal = cloud.expect(400, ADMIN, "POST /v3/os-volume-manage", json!({ "volume": manage })).await;
    assert!(refusal.to_string().contains("part of the image cache"), "{refusal}");
}

#[tokio::test]
async fn concurrent_requests_at_two_instances_share_a_download() {
    let (site, first) = Site::start(ROOMY).await;
    let second = site.instance(ROOMY, PATIENT).await;
    let image = &site.image;
    let ids =
        tokio::join!(create(&first, image), create(&second, image), create(&first, image), create(&second, image));
    for id in <[String; 4]>::from(ids) {
        assert_eq!(site.disks.content(&id), CONTENT);
    }
    assert_eq!(site.glance.transfers(), 1);
}

#[tokio::test]
async fn the_least_recently_used_image_is_evicted_and_its_clones_keep_their_data() {
    for limits in [Limits { images: 2, ..ROOMY }, Limits { gib: 2, ..ROOMY }] {
        let (site, cloud) = Site::start(limits).await;
        let [second, third] = [5, 6].map(|byte| site.glance.put("aa01", json!({}), vec![byte; 1 << 20]));
        create(&cloud, &site.image).await;
        let orphan = create(&cloud, &second).await;
        create(&cloud, &site.image).await;
        create(&cloud, &third).await;
        site.until_cached(&[&site.image, &third]).await;
        assert_eq!(site.disks.content(&orphan), [(0, 5)]);
        let _disabled = site.instance(Limits::default(), PATIENT).await;
        site.until_cached(&[]).await;
    }
}

#[tokio::test]
async fn a_changed_image_is_downloaded_again_and_a_deleted_one_leaves_the_cache() {
    let (site, cloud) = Site::start(ROOMY).await;
    let old = create(&cloud, &site.image).await;
    site.glance.replace_data(&site.image, [vec![4; 1 << 20], vec![0; 2 << 20]].concat());
    assert_eq!(site.disks.content(&create(&cloud, &site.image).await), [(0, 4)]);
    let other = site.glance.put("aa01", json!({}), raw());
    create(&cloud, &other).await;
    site.until_cached(&[&site.image, &other]).await;
    site.glance.remove(&site.image);
    let _checking = site.instance(ROOMY, Pace { sign_every: Duration::from_millis(1), ..PATIENT }).await;
    site.until_cached(&[&other]).await;
    assert_eq!(site.disks.content(&old), CONTENT);
}

#[tokio::test]
async fn thick_volumes_are_cloned_too() {
    let (site, cloud) = Site::start(ROOMY).await;
    let lazy = create_of_type(&cloud, &site.image, ("ashlar:provision", "lazy")).await;
    assert_eq!(site.info(&lazy).provision, Provision::Lazy);
    assert_eq!(site.disks.content(&lazy), CONTENT);
    let eager = create_of_type(&cloud, &site.image, ("ashlar:provision", "eager")).await;
    eventually("zero-filling", || site.info(&eager).provision == Provision::Eager).await;
    assert_eq!((site.info(&eager).origin, site.glance.transfers()), (None, 1));
}

#[tokio::test]
async fn each_pool_has_its_own_copy_which_follows_a_rename() {
    let (site, cloud) = Site::start(ROOMY).await;
    create(&cloud, &site.image).await;
    site.cluster.add_pool("other");
    let before = create_of_type(&cloud, &site.image, ("pool_name", "other")).await;
    site.cluster.ask(ControlRequest::PoolRename { name: name("other"), to: name("fast") }).expect("renamed");
    let after = create_of_type(&cloud, &site.image, ("pool_name", "fast")).await;
    assert_eq!(site.glance.transfers(), 2);
    let copy = site.info(&after).origin.expect("a clone").volume_name;
    delete_cached_image(&*site.cluster, &copy).await.expect("deleted");
    for id in [before, after] {
        cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}?permanent=true"), Value::Null).await;
    }
    site.cluster.ask(ControlRequest::PoolDelete { name: name("fast") }).expect("nothing is left in it");
    site.until_cached(&[&site.image]).await;
}

#[test]
fn large_encrypted_and_unhashed_images_are_not_cached() {
    let site = Site::new();
    let is_allowed = |field: &str, value: Value| {
        let (mut image, _) = site.glance.has(&site.image).expect("there");
        image[field] = value;
        ROOMY.allow(&serde_json::from_value(image).expect("an image"))
    };
    assert!(is_allowed("virtual_size", json!(9u64 << 30)));
    assert!(!is_allowed("virtual_size", json!((9u64 << 30) + 1)));
    assert!(!is_allowed("cinder_encryption_key_id", json!("key")));
    assert!(!is_allowed("os_hash_value", Value::Null));
    assert!(!is_allowed("os_hash_algo", json!("md5")));
}
