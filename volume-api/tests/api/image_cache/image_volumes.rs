//! Images in Glance's Cinder store. tests/telemetry has the real store.

use super::*;

/// Creates a volume as the store does, and returns its id.
async fn store(cloud: &Cloud, image: &str, owner: &str, is_complete: bool) -> String {
    let metadata = json!({"glance_image_id": image, "image_owner": owner});
    let id = request(cloud, MEMBER, json!({"size": 1, "metadata": metadata})).await;
    let flag = json!({"os-update_readonly_flag": {"readonly": is_complete}});
    cloud.expect(202, MEMBER, &format!("POST /v3/volumes/{id}/action"), flag).await;
    id
}

#[tokio::test]
async fn clones_share_one_snapshot_and_need_no_cache() {
    let (site, cloud) = Site::start(Limits::default()).await;
    let source = store(&cloud, &site.image, "aa01", true).await;
    site.glance.set(&site.image, "locations", json!([{"url": format!("cinder://store/{source}")}]));
    for size in [1_u64, 3] {
        let id = request(&cloud, MEMBER, json!({"size": size, "imageRef": site.image})).await;
        assert_eq!(cloud.until("available", "volumes", &id).await["bootable"], "true");
        let info = site.info(&id);
        assert_eq!((info.size, info.origin.expect("a clone").volume_name), (size << 30, site.info(&source).name));
    }
    assert_eq!((site.glance.transfers(), site.cluster.snapshots().len()), (0, 1));
}

#[tokio::test]
async fn an_image_is_downloaded_unless_it_and_a_complete_volume_name_each_other() {
    let (site, cloud) = Site::start(Limits::default()).await;
    // No location ever names this one.
    store(&cloud, &site.image, "aa01", true).await;
    let own = site.image.as_str();
    for (image, owner, is_complete) in [("another", "aa01", true), (own, "bb02", true), (own, "aa01", false)] {
        let source = store(&cloud, image, owner, is_complete).await;
        site.glance.set(own, "direct_url", json!(format!("cinder://{source}")));
        let id = create(&cloud, own).await;
        assert!(site.info(&id).origin.is_none(), "{image} {owner} {is_complete}");
        assert_eq!(site.disks.content(&id), CONTENT);
    }
}
