//! Volume types with 4096-byte sectors, whose volumes bypass the image cache.

use super::*;
use crate::support::intercepted::Intercepted;
use ashlar_types::SectorSize::Bytes4096;

/// The type is named after its provisioning mode.
async fn add_type(cloud: &Cloud, code: u16, provision: &str, sector_size: &str) {
    let specs = json!({"ashlar:provision": provision, "ashlar:sector_size": sector_size});
    cloud
        .expect(code, ADMIN, "POST /v3/types", json!({"volume_type": {"name": provision, "extra_specs": specs}}))
        .await;
}

fn with_gpt_at(offset: usize) -> Vec<u8> {
    let mut disk = vec![1; 1 << 20];
    disk[offset..offset + 8].copy_from_slice(b"EFI PART");
    // The sector of the backup header.
    disk[offset + 32..offset + 40].copy_from_slice(&255u64.to_le_bytes());
    disk
}

async fn assert_fails(cloud: &Cloud, volume: Value, words: &str) {
    let id = request(cloud, MEMBER, volume).await;
    cloud.until("error", "volumes", &id).await;
    let listed = cloud.expect(200, MEMBER, &format!("GET /v3/messages?resource_uuid={id}"), Value::Null).await;
    assert!(listed["messages"][0]["user_message"].to_string().contains(words), "{listed}");
}

#[tokio::test]
async fn empty_volumes_images_and_clones_get_the_sector_size_of_their_type() {
    let (site, cloud) = Site::start(ROOMY).await;
    let image = site.glance.put("aa01", json!({}), with_gpt_at(4096));
    for (of, provision) in [("thin", Provision::Thin), ("lazy", Provision::Lazy), ("eager", Provision::Eager)] {
        add_type(&cloud, 200, of, "4096").await;
        let create = async |volume: Value| {
            let id = request(&cloud, MEMBER, volume).await;
            cloud.until("available", "volumes", &id).await;
            assert_eq!(site.info(&id).properties.sector_size, Bytes4096, "{of}");
            eventually("the provisioning mode", || site.info(&id).provision == provision).await;
            id
        };
        let empty = create(json!({"size": 1, "volume_type": of})).await;
        create(json!({"size": 1, "volume_type": of, "imageRef": image})).await;
        create(json!({"source_volid": empty})).await;
    }
}

#[tokio::test]
async fn data_for_another_sector_size_is_refused_with_the_cause() {
    let (site, cloud) = Site::start(ROOMY).await;
    add_type(&cloud, 400, "thin", "2048").await;
    add_type(&cloud, 200, "thin", "4Kn").await;
    let [small, large] = [512, 4096].map(|offset| site.glance.put("aa01", json!({}), with_gpt_at(offset)));
    assert_fails(&cloud, json!({"size": 1, "imageRef": large}), "has the extra spec ashlar:sector_size=4096").await;
    assert_fails(&cloud, json!({"size": 1, "imageRef": small, "volume_type": "thin"}), "for 512-byte sectors").await;
    let id = create(&cloud, &small).await;
    for (path, body) in [
        ("POST /v3/volumes".to_owned(), json!({"volume": {"source_volid": id, "volume_type": "thin"}})),
        (format!("POST /v3/volumes/{id}/action"), json!({"os-retype": {"new_type": "thin"}})),
    ] {
        let refusal = cloud.expect(400, MEMBER, &path, body).await;
        assert!(refusal.to_string().contains("has 4096-byte sectors"), "{refusal}");
    }
}

#[tokio::test]
async fn a_sector_size_that_the_cluster_refuses_fails_the_volume() {
    let site = Site::new();
    let link = Intercepted::new(site.cluster.clone());
    link.refuse(|command| matches!(command, ControlRequest::VolumeUpdate { .. }));
    let cloud = site.successor(link).await;
    add_type(&cloud, 200, "thin", "4096").await;
    assert_fails(&cloud, json!({"size": 1, "volume_type": "thin"}), "refused the 4096").await;
    assert_fails(&cloud, json!({"size": 1, "volume_type": "thin", "imageRef": site.image}), "refused the 4096").await;
}
