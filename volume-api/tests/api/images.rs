//! Volumes of images and images of volumes, with the Glance of support/glance.rs.

use crate::deaths::until_idle;
use crate::support::disks::MemoryDisks;
use crate::support::glance::{StandIn, Trouble};
use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER, TestCluster, request};
use ashlar_types::control::{ControlRequest, Provision};
use ashlar_volume_api::core::State;
use ashlar_volume_api::core::identity::{DEFAULT_DOMAIN, user_by_name};
use ashlar_volume_api::core::image_cache::Limits;
use ashlar_volume_api::core::task::Pace;
use ashlar_volume_api::glance::{GlanceOptions, Images};
use ashlar_volume_api::http::{Api, app};
use ashlar_volume_api::keystone::KeystoneOptions;
use ashlar_volume_api::service::{Identity, Parts, Proof, Service, Wanted};
use ashlar_wire_control::{MetadataService, ReplyFuture};
use serde_json::{Value, json};
use std::io::Write;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tower::ServiceExt;

const MIB: usize = 1 << 20;

pub struct Site {
    pub cloud: Cloud,
    pub disks: Arc<MemoryDisks>,
    pub glance: StandIn,
}

pub async fn parts(glance: &StandIn, disks: Arc<MemoryDisks>, has_keystone: bool) -> Parts {
    parts_with_cache(glance, disks, has_keystone, Limits::default()).await
}

pub async fn parts_with_cache(glance: &StandIn, disks: Arc<MemoryDisks>, has_keystone: bool, cache: Limits) -> Parts {
    let (url, keystone) = glance.start().await;
    let text = str::to_owned;
    let user = KeystoneOptions {
        url: keystone,
        username: text("cinder"),
        password: "secret".into(),
        user_domain: text("Default"),
        project: text("service"),
        project_domain: text("Default"),
        remember: Duration::ZERO,
    };
    let options = GlanceOptions { url, user: has_keystone.then_some(user), folder: std::env::temp_dir(), cache };
    Parts { disks: Some(disks), images: Some(Images::new(options).expect("right options")), ..Parts::default() }
}

impl Site {
    pub async fn new() -> Site {
        let (cluster, glance) = (Arc::new(TestCluster::new()), StandIn::default());
        let disks = Arc::new(MemoryDisks::new(cluster.clone()));
        let parts = parts(&glance, disks.clone(), true).await;
        Site { cloud: Cloud::of(Service::with(cluster.clone(), parts), cluster), disks, glance }
    }

    /// Of whom the image may be seen.
    pub async fn create(&self, volume: Value) -> String {
        let made = self.cloud.expect(202, MEMBER, "POST /v3/volumes", json!({ "volume": volume })).await;
        assert_eq!((&made["volume"]["status"], &made["volume"]["bootable"]), (&json!("creating"), &json!("false")));
        made["volume"]["id"].as_str().expect("an id").to_owned()
    }

    /// A volume of 8 MiB, for what moves all of it.
    async fn small_volume(&self) -> String {
        let name: ashlar_types::Name = "volume-small".parse().expect("a name");
        let create = ControlRequest::VolumeCreate {
            name,
            size: 8 << 20,
            pool: None,
            provision: Provision::Thin,
            wipe_freed: false,
        };
        self.cloud.cluster.ask(create).expect("made");
        self.disks.write("small", 1, 5);
        self.disks.write("small", 7, 6);
        let manage = json!({"volume": {"host": "ashlar@default#default", "ref": {"source-name": "volume-small"}}});
        let managed = self.cloud.expect(202, ADMIN, "POST /v3/os-volume-manage", manage).await;
        let id = managed["volume"]["id"].as_str().expect("an id").to_owned();
        self.cloud.until("available", "volumes", &id).await;
        id
    }

    async fn upload(&self, code: u16, token: &str, volume: &str, body: Value) -> Value {
        let act = format!("POST /v3/volumes/{volume}/action");
        let answer = self.cloud.expect(code, token, &act, json!({ "os-volume_upload_image": body })).await;
        answer["os-volume_upload_image"].clone()
    }

    pub async fn messages(&self) -> Vec<String> {
        let list = self.cloud.expect(200, MEMBER, "GET /v3/messages", Value::Null).await;
        let events = list["messages"].as_array().expect("a list").iter().map(|message| message["event_id"].clone());
        events.map(|event| event.as_str().expect("text").to_owned()).collect()
    }
}

/// 3 MiB: of each byte one.
pub fn raw() -> Vec<u8> {
    [vec![1; MIB], vec![0; MIB], vec![3; MIB]].concat()
}

#[tokio::test]
async fn a_volume_holds_the_image_that_it_was_made_of() {
    let site = Site::new().await;
    let image = site.glance.put("aa01", json!({"name": "debian", "min_disk": 1, "hw_disk_bus": "scsi"}), raw());
    let other = site.glance.put("bb02", json!({"name": "theirs"}), raw());
    let volume = site.create(json!({"size": 1, "imageRef": image})).await;
    let made = site.cloud.until("available", "volumes", &volume).await;
    assert_eq!(made["bootable"], "true");
    let known = &made["volume_image_metadata"];
    assert_eq!((&known["image_id"], &known["image_name"]), (&json!(image), &json!("debian")));
    assert_eq!((&known["hw_disk_bus"], &known["size"]), (&json!("scsi"), &json!((3 * MIB).to_string())));
    assert_eq!(site.disks.content(&volume), [(0, 1), (2, 3)]);
    assert_eq!(site.glance.last_token(), "own:admin", "a user's token isn't kept");

    let by_name = site.create(json!({"size": 1, "image_id": "debian"})).await;
    site.cloud.until("available", "volumes", &by_name).await;
    for (code, volume) in [
        (400, json!({"size": 1, "imageRef": other})),
        (400, json!({"size": 1, "imageRef": "theirs"})),
        (400, json!({"size": 1, "imageRef": "00000000-0000-4000-8000-000000000000"})),
        (400, json!({"size": 1, "imageRef": image, "source_volid": by_name})),
        (400, json!({"imageRef": image})),
    ] {
        site.cloud.expect(code, MEMBER, "POST /v3/volumes", json!({ "volume": volume })).await;
    }
    site.glance.put("aa01", json!({"name": "debian"}), raw());
    site.cloud.expect(409, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "imageRef": "debian"}})).await;
    site.glance.set(&image, "min_disk", json!(2));
    site.cloud.expect(400, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "imageRef": image}})).await;
}

#[tokio::test]
async fn an_image_says_of_which_type_its_volumes_are() {
    let site = Site::new().await;
    site.cloud.expect(200, ADMIN, "POST /v3/types", json!({"volume_type": {"name": "fast"}})).await;
    let image = site.glance.put("aa01", json!({"cinder_img_volume_type": "fast"}), raw());
    let volume = site.create(json!({"size": 1, "imageRef": image})).await;
    assert_eq!(site.cloud.until("available", "volumes", &volume).await["volume_type"], "fast");
}

#[tokio::test]
async fn an_image_that_breaks_off_is_read_again() {
    let site = Site::new().await;
    let image = site.glance.put("aa01", json!({}), raw());
    site.glance.goes_wrong(Trouble::BreaksOff);
    let volume = site.create(json!({"size": 1, "imageRef": image})).await;
    site.cloud.until("available", "volumes", &volume).await;
    assert_eq!(site.disks.content(&volume), [(0, 1), (2, 3)]);
}

#[tokio::test]
async fn a_damaged_image_is_an_error_and_its_user_is_told() {
    let site = Site::new().await;
    let image = site.glance.put("aa01", json!({}), raw());
    site.glance.set(&image, "os_hash_value", json!("00"));
    let volume = site.create(json!({"size": 1, "imageRef": image})).await;
    let failed = site.cloud.until("error", "volumes", &volume).await;
    assert_eq!((&failed["bootable"], failed.get("volume_image_metadata")), (&json!("false"), None));
    assert_eq!(site.messages().await, ["VOLUME_VOLUME_005_001"]);

    let no_qcow2 = site.glance.put("aa01", json!({}), raw());
    site.glance.set(&no_qcow2, "disk_format", json!("qcow2"));
    let act = format!("POST /v3/volumes/{volume}/action");
    site.cloud.expect(202, MEMBER, &act, json!({"os-reimage": {"image_id": no_qcow2}})).await;
    site.cloud.until("error", "volumes", &volume).await;
    assert!(site.messages().await.contains(&"VOLUME_VOLUME_016_029".to_owned()));
}

#[tokio::test]
async fn a_volume_becomes_an_image_and_that_another_volume() {
    let site = Site::new().await;
    let image = site.glance.put("aa01", json!({"os_type": "linux"}), raw());
    let volume = site.create(json!({"size": 1, "name": "v", "imageRef": image})).await;
    site.cloud.until("available", "volumes", &volume).await;
    site.disks.write(&volume, 1023, 9);
    let told = site.upload(202, MEMBER, &volume, json!({"image_name": "i", "disk_format": "qcow2"})).await;
    assert_eq!((&told["status"], &told["volume_type"]["name"]), (&json!("uploading"), &json!("__DEFAULT__")));
    assert_eq!((&told["disk_format"], &told["container_format"]), (&json!("qcow2"), &json!("bare")));
    let made = told["image_id"].as_str().expect("an id");
    site.cloud.until("available", "volumes", &volume).await;
    let (fields, data) = site.glance.has(made).expect("made");
    assert_eq!(
        (&fields["status"], &fields["virtual_size"], &fields["owner"]),
        (&json!("active"), &json!(1 << 30), &json!("aa01"))
    );
    assert_eq!(
        (&fields["os_type"], &fields["visibility"], fields.get("image_id")),
        (&json!("linux"), &json!("private"), None)
    );
    assert!(data.len() < 5 * MIB, "it has only what the volume has: {}", data.len());
    check_by_qemu(&data);
    assert_eq!(site.cloud.cluster.snapshots(), Vec::<String>::new());

    let second = site.create(json!({"size": 1, "imageRef": made})).await;
    site.cloud.until("available", "volumes", &second).await;
    assert_eq!(site.disks.content(&second), [(0, 1), (2, 3), (1023, 9)]);
}

fn check_by_qemu(image: &[u8]) {
    let mut file = tempfile::NamedTempFile::new().expect("made");
    file.write_all(image).expect("written");
    match Command::new("qemu-img").args(["check", "-f", "qcow2"]).arg(file.path()).output() {
        Ok(output) => assert!(output.status.success(), "{output:?}"),
        Err(error) => println!("not checked by qemu-img: {error}"),
    }
}

#[tokio::test]
async fn a_raw_image_is_as_large_as_its_volume() {
    let site = Site::new().await;
    let volume = site.small_volume().await;
    site.upload(404, STRANGER, &volume, json!({"image_name": "i"})).await;
    site.upload(403, READER, &volume, json!({"image_name": "i"})).await;
    let told = site.upload(202, ADMIN, &volume, json!({"image_name": "i", "protected": true})).await;
    site.cloud.until("available", "volumes", &volume).await;
    let (fields, data) = site.glance.has(told["image_id"].as_str().expect("an id")).expect("made");
    assert_eq!((&fields["status"], &fields["protected"], data.len()), (&json!("active"), &json!(true), 8 * MIB));
    assert!(data[MIB..2 * MIB].iter().all(|byte| *byte == 5) && data[7 * MIB..].iter().all(|byte| *byte == 6));
    assert!(data[..MIB].iter().chain(&data[2 * MIB..7 * MIB]).all(|byte| *byte == 0));
}

#[tokio::test]
async fn nothing_is_left_of_an_image_that_finds_no_room() {
    let site = Site::new().await;
    let volume = site.small_volume().await;
    site.glance.goes_wrong(Trouble::Full);
    site.upload(202, ADMIN, &volume, json!({"image_name": "i", "protected": true})).await;
    site.cloud.until("available", "volumes", &volume).await;
    assert_eq!((site.glance.count(), site.cloud.cluster.snapshots()), (0, Vec::new()));
    let told = site.cloud.expect(200, ADMIN, "GET /v3/messages", Value::Null).await;
    assert_eq!(told["messages"][0]["event_id"], "VOLUME_VOLUME_003_004");
}

#[tokio::test]
async fn what_can_not_be_uploaded_is_refused_and_makes_no_image() {
    let site = Site::new().await;
    let volume = site.create(json!({"size": 1})).await;
    let act = format!("POST /v3/volumes/{volume}/action");
    for body in [
        json!({}),
        json!({"image_name": ""}),
        json!({"image_name": "i", "disk_format": "vmdk"}),
        json!({"image_name": "i", "container_format": "ova"}),
        json!({"image_name": "i", "colour": "red"}),
    ] {
        site.upload(400, MEMBER, &volume, body).await;
    }
    let public = json!({"os-volume_upload_image": {"image_name": "i", "visibility": "public"}});
    site.cloud.expect(403, MEMBER, &act, public.clone()).await;
    site.cloud.expect(400, MEMBER, &format!("{act} 3.0"), public).await;
    site.cloud.expect(202, MEMBER, &act, json!({"os-reserve": null})).await;
    site.upload(400, MEMBER, &volume, json!({"image_name": "i", "force": true})).await;
    assert_eq!(site.glance.count(), 0);
}

#[tokio::test]
async fn a_volume_is_made_anew_from_an_image() {
    let site = Site::new().await;
    let image = site.glance.put("aa01", json!({"name": "new"}), raw());
    let volume = site.create(json!({"size": 1})).await;
    [0, 1, 500].into_iter().for_each(|at| site.disks.write(&volume, at, 8));
    let act = format!("POST /v3/volumes/{volume}/action");
    let reimage = json!({"os-reimage": {"image_id": image}});
    site.cloud.expect(404, MEMBER, &format!("{act} 3.67"), reimage.clone()).await;
    site.cloud.expect(202, MEMBER, &act, reimage).await;
    let made = site.cloud.until("available", "volumes", &volume).await;
    assert_eq!(made["volume_image_metadata"]["image_name"], "new");
    assert_eq!(site.disks.content(&volume), [(0, 1), (2, 3)]);
}

#[tokio::test]
async fn nobody_gets_a_volume_before_its_image_is_there() {
    let site = Site::new().await;
    let image = site.glance.put("aa01", json!({}), raw());
    site.glance.goes_wrong(Trouble::Stalls);
    let volume = site.create(json!({"size": 1, "imageRef": image})).await;
    site.cloud.until("downloading", "volumes", &volume).await;
    let act = format!("POST /v3/volumes/{volume}/action");
    let connector = json!({"host": "h"});
    let connect = json!({"os-initialize_connection": {"connector": connector}});
    site.cloud.expect(400, MEMBER, &act, connect.clone()).await;
    let attach = json!({"attachment": {"volume_uuid": volume, "connector": connector}});
    site.cloud.expect(400, MEMBER, "POST /v3/attachments", attach).await;
    site.cloud.expect(202, ADMIN, &act, json!({"os-reset_status": {"status": "error"}})).await;
    let reimage = json!({"os-reimage": {"image_id": image}});
    site.cloud.expect(400, MEMBER, &act, reimage.clone()).await;
    site.cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;
    site.cloud.until_gone("volumes", &volume).await;
    assert!(site.cloud.cluster.sizes().is_empty());

    let used = site.create(json!({"size": 1})).await;
    let act = format!("POST /v3/volumes/{used}/action");
    site.cloud.expect(200, MEMBER, &act, connect).await;
    site.cloud.expect(400, MEMBER, &act, reimage).await;
}

#[tokio::test]
async fn without_an_image_service_there_are_no_images() {
    let cloud = Cloud::new();
    let create = json!({"volume": {"size": 1, "imageRef": "00000000-0000-4000-8000-000000000000"}});
    let refused = cloud.expect(400, MEMBER, "POST /v3/volumes", create).await;
    let message = refused["badRequest"]["message"].as_str().expect("text");
    assert_eq!(message, "Invalid image identifier or unable to access requested image.");
}

#[tokio::test]
async fn the_built_in_identity_lets_the_api_go_on_for_who_has_asked() {
    let (cluster, glance) = (Arc::new(TestCluster::new()), StandIn::default());
    let disks = Arc::new(MemoryDisks::new(cluster.clone()));
    let service = Service::with(cluster, parts(&glance, disks, false).await);
    let identity = Arc::new(Identity::new(service.clone(), "http://api/identity/v3".into()));
    identity.begin("first").await.expect("begun");
    let find = |state: &State| user_by_name(state, DEFAULT_DOMAIN, "admin").cloned().map(Arc::new);
    let user = service.read(find).await.expect("read");
    let proof = Proof::Password { user, password: "first".into(), code: None };
    let (token, access) = identity.sign_in(proof, Wanted::Default).await.expect("signed in");
    let image = glance.put("p", json!({}), raw());
    let api = Api {
        service: service.clone(),
        authenticate: identity.clone(),
        gateway: String::new(),
        iscsi_chap: false,
        public_endpoint: None,
    };
    let create = request(&token, "POST /v3/volumes", &json!({"volume": {"size": 1, "imageRef": image}}));
    assert_eq!(app(api).oneshot(create).await.expect("never fails").status().as_u16(), 202);
    tokio::select! {
        () = service.work() => {}
        () = until_idle(&service) => {}
    }
    let used = glance.last_token();
    assert_ne!(used, token, "it isn't kept");
    let used = identity.access(&used).await.expect("a good one").caller();
    assert_eq!((used.user_id, used.project_id), (access.user.id.clone(), access.caller().project_id));
}

/// The way of an instance to the cluster, until it dies.
struct Way {
    cluster: Arc<TestCluster>,
    is_dead: AtomicBool,
}

impl MetadataService for Way {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        match self.is_dead.load(Ordering::SeqCst) {
            true => Box::pin(std::future::pending()),
            false => self.cluster.request(request),
        }
    }
}

#[tokio::test]
async fn an_image_that_one_instance_was_reading_another_one_reads() {
    let (cluster, glance) = (Arc::new(TestCluster::new()), StandIn::default());
    let disks = Arc::new(MemoryDisks::new(cluster.clone()));
    let pace = Pace {
        sign_every: Duration::from_millis(100),
        silence_max: Duration::from_millis(400),
        look_every: Duration::from_millis(10),
        ..Pace::default()
    };
    let way = Arc::new(Way { cluster: cluster.clone(), is_dead: AtomicBool::new(false) });
    let first = Parts { pace, ..parts(&glance, disks.clone(), true).await };
    let first = Cloud::of(Service::with(way.clone(), first), cluster.clone());
    let image = glance.put("aa01", json!({}), raw());
    glance.goes_wrong(Trouble::Stalls);
    let made = first.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "imageRef": image}})).await;
    let volume = made["volume"]["id"].as_str().expect("an id");
    first.until("downloading", "volumes", volume).await;
    glance.until_gone_wrong().await;
    way.is_dead.store(true, Ordering::SeqCst);
    let second = Parts { pace, ..parts(&glance, disks.clone(), true).await };
    let second = Cloud::of(Service::with(cluster.clone(), second), cluster);
    assert_eq!(second.until("available", "volumes", volume).await["bootable"], "true");
    assert_eq!(disks.content(volume), [(0, 1), (2, 3)]);
}
