//! Crashes, broken downloads and an operator's interference leave no partial entry and no stray volume.

use super::*;
use crate::deaths::Mortal;
use crate::support::glance::Trouble;

/// Returns a volume whose download has stalled after the entry's volume was created.
async fn stall(site: &Site, cloud: &Cloud) -> String {
    site.glance.goes_wrong(Trouble::Stalls);
    let id = begin(cloud, &site.image).await;
    eventually("the entry's volume", || site.cluster.sizes().len() == 1).await;
    id
}

#[tokio::test]
async fn an_instance_may_die_at_any_request() {
    for dies_at in 0..1000 {
        let site = Site::new();
        let way = Mortal::new(&site.cluster, dies_at, true);
        let parts = parts_with_cache(&site.glance, site.disks.clone(), true, ROOMY).await;
        // Without polling, the number of its requests does not depend on the machine's speed.
        let pace = Pace { look_every: PATIENT.sign_every, ..PATIENT };
        let service = Service::with(way.clone(), Parts { pace, place: Some(PLACE.to_owned()), ..parts });
        let mortal = Cloud::of(service, site.cluster.clone());
        let cloned = async {
            request(&mortal, MEMBER, json!({"size": 2, "imageRef": site.image})).await;
            eventually("the clone", || site.cluster.sizes().values().any(|size| *size == 2 << 30)).await;
        };
        let has_died = tokio::select! { () = way.died() => true, () = cloned => false };
        if !has_died {
            return;
        }
        let cloud = site.successor(site.cluster.clone()).await;
        create(&cloud, &site.image).await;
        let list = cloud.expect(200, MEMBER, "GET /v3/volumes", Value::Null).await;
        let volumes = list["volumes"].as_array().expect("a list");
        for id in volumes.iter().map(|volume| volume["id"].as_str().expect("an id")) {
            assert_eq!(cloud.until("available", "volumes", id).await["size"], site.info(id).size >> 30);
            assert_eq!(site.disks.content(id), CONTENT, "request {dies_at}");
        }
        site.until_cached(&[&site.image]).await;
        assert_eq!(site.cluster.sizes().len(), volumes.len() + 1, "request {dies_at}");
    }
    panic!("the instance never finishes");
}

#[tokio::test]
async fn a_half_filled_entry_is_replaced_after_a_takeover() {
    let site = Site::new();
    let id = stall(&site, &site.successor(site.cluster.clone()).await).await;
    let half = site.entries().remove(0);
    site.successor(site.cluster.clone()).await.until("available", "volumes", &id).await;
    assert_eq!(site.disks.content(&id), CONTENT);
    site.until_cached(&[&site.image]).await;
    assert_ne!(site.entries()[0].volume, half.volume);
}

#[tokio::test]
async fn a_waiting_volume_fills_the_cache_when_the_first_is_deleted() {
    let (site, cloud) = Site::start(ROOMY).await;
    let first = stall(&site, &cloud).await;
    let waiting = begin(&cloud, &site.image).await;
    cloud.expect(202, ADMIN, &format!("DELETE /v3/volumes/{first}?force=true"), Value::Null).await;
    cloud.until_gone("volumes", &first).await;
    cloud.until("available", "volumes", &waiting).await;
    assert_eq!(site.disks.content(&waiting), CONTENT);
    site.until_cached(&[&site.image]).await;
}

#[tokio::test]
async fn a_cache_that_is_full_of_downloads_is_bypassed() {
    let (site, cloud) = Site::start(Limits { images: 1, ..ROOMY }).await;
    stall(&site, &cloud).await;
    let id = create(&cloud, &site.glance.put("aa01", json!({}), raw())).await;
    assert_eq!(site.disks.content(&id), CONTENT);
    assert_eq!((site.entries().len(), site.glance.transfers()), (1, 2));
}

#[tokio::test]
async fn a_broken_download_is_not_cached_and_does_not_fail_the_volume() {
    let (site, cloud) = Site::start(ROOMY).await;
    site.glance.goes_wrong(Trouble::BreaksOff);
    assert_eq!(site.disks.content(&create(&cloud, &site.image).await), CONTENT);
    site.until_cached(&[]).await;
}

#[tokio::test]
async fn a_download_past_its_deadline_leaves_nothing() {
    let site = Site::new();
    let pace = Pace { sign_every: HASTE.sign_every, patience: Duration::from_millis(10), ..PATIENT };
    let cloud = site.instance(ROOMY, pace).await;
    site.glance.goes_wrong(Trouble::Stalls);
    cloud.until("error", "volumes", &begin(&cloud, &site.image).await).await;
    site.until_cached(&[]).await;
    assert!(site.cluster.sizes().is_empty());
}

#[tokio::test]
async fn an_entry_that_an_operator_deleted_or_replaced_is_filled_again() {
    let (site, cloud) = Site::start(ROOMY).await;
    create(&cloud, &site.image).await;
    for is_replaced in [false, true] {
        let volume = site.entries().remove(0).volume;
        let ask = |request| site.cluster.ask(request).expect("allowed");
        ask(ControlRequest::VolumeDelete { name: volume.clone(), with_snapshots: true });
        if is_replaced {
            let (size, provision) = (1 << 30, Provision::Thin);
            ask(ControlRequest::VolumeCreate { name: volume.clone(), size, pool: None, provision, wipe_freed: false });
            ask(ControlRequest::SnapshotCreate { volume, name: name("image"), taken_at: 0, thin: false });
        }
        assert_eq!(site.disks.content(&create(&cloud, &site.image).await), CONTENT);
        site.until_cached(&[&site.image]).await;
        let Ok(ControlReply::Bin(bin)) = site.cluster.ask(ControlRequest::BinList) else { panic!("no list") };
        assert_eq!(bin.len(), usize::from(is_replaced), "the operator's own volume can be restored");
    }
}
