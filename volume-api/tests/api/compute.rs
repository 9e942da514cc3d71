//! What the Nova of support/nova.rs is told of the volumes of its servers.

use crate::deaths::{HASTE, Mortal, until_idle};
use crate::images::parts;
use crate::support::disks::MemoryDisks;
use crate::support::glance::StandIn;
use crate::support::nova::{Compute, SERVER};
use crate::support::resources::volume;
use crate::support::{Cloud, MEMBER, TestCluster};
use ashlar_volume_api::service::{Parts, Service};
use serde_json::{Value, json};
use std::sync::Arc;

/// An instance with one volume.
struct Site {
    cloud: Cloud,
    service: Arc<Service>,
    disks: Arc<MemoryDisks>,
    glance: StandIn,
    compute: Compute,
    volume: String,
}

impl Site {
    async fn new(has_nova: bool) -> Site {
        let (cluster, glance, compute) = (Arc::new(TestCluster::new()), StandIn::default(), Compute::default());
        let disks = Arc::new(MemoryDisks::new(cluster.clone()));
        let nova = if has_nova { Some(compute.start().await) } else { None };
        let parts = Parts { nova, pace: HASTE, ..parts(&glance, disks.clone(), true).await };
        let service = Service::with(cluster.clone(), parts);
        let cloud = Cloud::of(service.clone(), cluster);
        let volume = volume(&cloud).await;
        Site { cloud, service, disks, glance, compute, volume }
    }

    /// Returns the path of the attachment, as the next.
    async fn reserve(&self, server: &str) -> String {
        let body = json!({"attachment": {"volume_uuid": self.volume, "instance_uuid": server}});
        let made = self.cloud.expect(200, MEMBER, "POST /v3/attachments", body).await;
        format!("/v3/attachments/{}", made["attachment"]["id"].as_str().expect("an id"))
    }

    async fn attach(&self, server: &str) -> String {
        let path = self.reserve(server).await;
        let host = json!({"attachment": {"connector": {"host": "one"}}});
        self.cloud.expect(200, MEMBER, &format!("PUT {path}"), host).await;
        self.cloud.expect(204, MEMBER, &format!("POST {path}/action"), json!({"os-complete": null})).await;
        path
    }

    /// Returns when all that follows from it is done.
    async fn act(&self, code: u16, body: Value) {
        self.cloud.expect(code, MEMBER, &format!("POST /v3/volumes/{}/action", self.volume), body).await;
        until_idle(&self.service).await;
    }

    fn image(&self) -> String {
        self.glance.put("aa01", json!({}), vec![1; 1 << 20])
    }

    fn event(&self, name: &str, status: &str) -> Value {
        json!({"name": name, "status": status, "server_uuid": SERVER, "tag": self.volume})
    }

    fn events(&self) -> Vec<Value> {
        self.compute.site().events.clone()
    }

    async fn messages(&self) -> Vec<Value> {
        let list = self.cloud.expect(200, MEMBER, "GET /v3/messages", Value::Null).await;
        list["messages"].as_array().expect("a list").iter().map(|message| message["event_id"].clone()).collect()
    }
}

fn extend(size: u64) -> Value {
    json!({"os-extend": {"new_size": size}})
}

fn reimage(image: &str, reserved: bool) -> Value {
    json!({"os-reimage": {"image_id": image, "reimage_reserved": reserved}})
}

#[tokio::test]
async fn a_server_learns_once_that_its_volume_has_grown_though_nova_was_away() {
    let site = Site::new(true).await;
    site.act(202, extend(2)).await;
    site.attach(SERVER).await;
    site.attach(SERVER).await;
    site.compute.site().refusals = vec![401, 503];
    site.act(202, extend(3)).await;
    assert_eq!(site.events(), [site.event("volume-extended", "completed")]);
    assert!(site.messages().await.is_empty());
}

#[tokio::test]
async fn a_server_that_is_gone_is_no_failure() {
    let site = Site::new(true).await;
    site.attach("7f7b0e5a-4b1c-4c39-a3ac-000000000002").await;
    site.act(202, extend(2)).await;
    assert!(site.messages().await.is_empty());
}

#[tokio::test]
async fn the_user_is_told_where_nova_cannot_be() {
    for refusals in [vec![403], vec![503; 100]] {
        let site = Site::new(true).await;
        site.attach(SERVER).await;
        site.compute.site().refusals = refusals;
        site.act(202, extend(2)).await;
        assert_eq!(site.messages().await, [json!("VOLUME_VOLUME_007_009")]);
        assert_eq!(site.cloud.until("in-use", "volumes", &site.volume).await["size"], 2);
    }
}

#[tokio::test]
async fn a_server_learns_of_its_larger_volume_whenever_the_instance_dies() {
    let mut extensions = 0;
    for dies_at in 0.. {
        let site = Site::new(true).await;
        site.attach(SERVER).await;
        let way = Mortal::new(&site.cloud.cluster, dies_at, true);
        let parts = Parts { nova: Some(site.compute.start().await), pace: HASTE, ..Parts::default() };
        let mortal = Cloud::of(Service::with(way.clone(), parts), site.cloud.cluster.clone());
        let act = format!("POST /v3/volumes/{}/action", site.volume);
        tokio::spawn(async move { mortal.expect(202, MEMBER, &act, extend(2)).await });
        way.died().await;
        until_idle(&site.service).await;
        let has_grown = site.cloud.until("in-use", "volumes", &site.volume).await["size"] == 2;
        assert_eq!(site.events().contains(&site.event("volume-extended", "completed")), has_grown, "{dies_at}");
        extensions += u32::from(has_grown);
        if extensions == 4 {
            break;
        }
        assert!(dies_at < 100, "it never grows");
    }
}

#[tokio::test]
async fn a_server_is_rebuilt_once_its_host_has_let_go() {
    let site = Site::new(true).await;
    let image = site.image();
    site.disks.write(&site.volume, 5, 8);
    let old = site.attach(SERVER).await;
    site.act(400, reimage(&image, true)).await;
    site.reserve(SERVER).await;
    site.cloud.expect_of_service(200, MEMBER, &format!("DELETE {old}"), Value::Null).await;
    site.act(400, reimage(&image, false)).await;
    site.act(202, reimage(&image, true)).await;
    site.cloud.until("reserved", "volumes", &site.volume).await;
    assert_eq!(site.disks.content(&site.volume), [(0, 1)]);
    assert_eq!(site.events(), [site.event("volume-reimaged", "completed")]);
    site.reserve(SERVER).await;
    site.act(409, reimage(&image, true)).await;
}

#[tokio::test]
async fn nova_does_not_wait_for_a_damaged_image() {
    let site = Site::new(true).await;
    let image = site.image();
    site.glance.set(&image, "os_hash_value", json!("00"));
    site.reserve(SERVER).await;
    site.act(202, reimage(&image, true)).await;
    site.cloud.until("error", "volumes", &site.volume).await;
    assert_eq!(site.events(), [site.event("volume-reimaged", "failed")]);
}

#[tokio::test]
async fn without_a_compute_service_volumes_grow_and_no_server_is_rebuilt() {
    let site = Site::new(false).await;
    site.reserve(SERVER).await;
    site.act(400, reimage(&site.image(), true)).await;
    site.attach(SERVER).await;
    site.act(202, extend(2)).await;
    assert!(site.messages().await.is_empty());
}

#[tokio::test]
async fn an_event_that_nova_drops_for_lack_of_the_admin_role_is_reported() {
    let site = Site::new(true).await;
    site.compute.site().lacks_admin = true;
    site.attach(SERVER).await;
    site.act(202, extend(2)).await;
    assert_eq!(site.messages().await, [json!("VOLUME_VOLUME_007_009")]);
}

#[tokio::test]
async fn a_user_deletes_an_attachment_only_if_nova_says_that_it_is_stale() {
    let site = Site::new(true).await;
    let (stale, used) = (site.attach(SERVER).await, site.attach(SERVER).await);
    site.compute.site().attachment = used.rsplit('/').next().expect("an id").to_owned();
    let delete = async |code, path: &str| site.cloud.expect(code, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    site.compute.site().lacks_admin = true;
    delete(409, &used).await;
    site.compute.site().lacks_admin = false;
    for refusal in [503, 404] {
        site.compute.site().refusals = vec![refusal; 2];
        delete(409, &stale).await;
    }
    delete(409, &used).await;
    delete(200, &stale).await;
    site.cloud.expect_of_service(200, MEMBER, &format!("DELETE {used}"), Value::Null).await;

    let of_deleted_server = site.attach("7f7b0e5a-4b1c-4c39-a3ac-000000000002").await;
    delete(200, &of_deleted_server).await;
    site.cloud.until("available", "volumes", &site.volume).await;
}
