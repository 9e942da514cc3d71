//! What a restored volume has besides its data.

use super::Kept;
use crate::support::resources::snapshot;
use crate::support::{ADMIN, MEMBER};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

impl Kept {
    async fn make_bootable(&self, volume: &str, image_metadata: Value) {
        let act = format!("POST /v3/volumes/{volume}/action");
        self.cloud.expect(200, MEMBER, &act, json!({"os-set_image_metadata": {"metadata": image_metadata}})).await;
        self.cloud.expect(200, MEMBER, &act, json!({"os-set_bootable": {"bootable": true}})).await;
    }

    /// Returns the volume as it is after the restore.
    async fn restore(&self, backup: &str, request: Value) -> Value {
        let path = format!("POST /v3/backups/{backup}/restore");
        let begun = self.cloud.expect(202, ADMIN, &path, json!({ "restore": request })).await;
        self.cloud.until("available", "volumes", begun["restore"]["volume_id"].as_str().expect("an id")).await
    }

    /// Exports a backup and imports its record under another id, after `edit` has changed it.
    async fn reimport(&self, backup: &str, edit: impl FnOnce(&mut Value)) -> &'static str {
        const ID: &str = "11111111-0000-4000-8000-000000000000";
        let mut record =
            self.cloud.expect(200, ADMIN, &format!("GET /v3/backups/{backup}/export_record"), Value::Null).await;
        let text = record["backup-record"]["backup_url"].as_str().expect("text");
        let mut fields: Value = serde_json::from_slice(&STANDARD.decode(text).expect("Base64")).expect("JSON");
        fields["id"] = json!(ID);
        edit(&mut fields);
        record["backup-record"]["backup_url"] = json!(STANDARD.encode(fields.to_string()));
        self.cloud.expect(201, ADMIN, "POST /v3/backups/import_record", record).await;
        ID
    }
}

fn boot(volume: &Value) -> Value {
    json!([volume["bootable"], volume["volume_image_metadata"]])
}

#[tokio::test]
async fn a_restored_volume_is_described_as_its_source_was() {
    let kept = Kept::new();
    let source = kept
        .cloud
        .add_until(
            "available",
            "volume",
            json!({"size": 1, "name": "boot", "description": "d", "metadata": {"a": "1"}}),
        )
        .await;
    kept.make_bootable(&source, json!({"hw_firmware_type": "uefi"})).await;
    let backup = kept.backup(json!({"volume_id": source}), "available").await;
    let (uefi, metadata) = (json!(["true", {"hw_firmware_type": "uefi"}]), json!({"a": "1", "src_backup_id": backup}));

    let new = kept.restore(&backup, Value::Null).await;
    assert_eq!((boot(&new), &new["metadata"]), (uefi.clone(), &metadata));
    assert_eq!((&new["name"], &new["description"]), (&json!("boot"), &json!("d")));

    let other =
        kept.cloud.add_until("available", "volume", json!({"size": 1, "name": "other", "metadata": {"b": "2"}})).await;
    kept.make_bootable(&other, json!({"hw_disk_bus": "ide"})).await;
    let other = kept.restore(&backup, json!({"volume_id": other})).await;
    assert_eq!((boot(&other), &other["metadata"], &other["name"]), (uefi.clone(), &metadata, &json!("other")));

    let created =
        kept.cloud.add_until("available", "volume", json!({"backup_id": backup, "metadata": {"c": "3"}})).await;
    let created = kept.cloud.until("available", "volumes", &created).await;
    assert_eq!(
        (boot(&created), &created["metadata"]["a"], &created["metadata"]["c"]),
        (uefi, &json!("1"), &json!("3"))
    );
    assert_eq!(kept.restore(&backup, json!({"volume_id": source})).await["metadata"], json!({"a": "1"}));
}

#[tokio::test]
async fn a_snapshot_keeps_the_image_metadata_of_its_own_time() {
    let kept = Kept::new();
    let source = kept.volume(&[]).await;
    kept.make_bootable(&source, json!({"hw_firmware_type": "bios"})).await;
    let snapshot = snapshot(&kept.cloud, &source, "s").await;
    kept.make_bootable(&source, json!({"hw_firmware_type": "uefi"})).await;
    let backup = kept.backup(json!({"volume_id": source, "snapshot_id": snapshot}), "available").await;
    let clone = kept.cloud.add_until("available", "volume", json!({"snapshot_id": snapshot})).await;
    for volume in [kept.restore(&backup, json!({})).await, kept.cloud.until("available", "volumes", &clone).await] {
        assert_eq!(boot(&volume), json!(["true", {"hw_firmware_type": "bios"}]));
    }
}

#[tokio::test]
async fn long_image_metadata_survives_export_and_import() {
    let kept = Kept::new();
    let source = kept.volume(&[]).await;
    let value = "x".repeat(65_535);
    kept.make_bootable(&source, json!({"a": value})).await;
    kept.make_bootable(&source, json!({"b": value})).await;
    let too_long = json!({"os-set_image_metadata": {"metadata": {"c": format!("{value}x")}}});
    kept.cloud.expect(400, MEMBER, &format!("POST /v3/volumes/{source}/action"), too_long).await;
    let backup = kept.backup(json!({"volume_id": source}), "available").await;
    let imported = kept.reimport(&backup, |_| {}).await;
    assert_eq!(boot(&kept.restore(imported, json!({})).await), json!(["true", {"a": value, "b": value}]));
}

#[tokio::test]
async fn a_backup_of_an_older_version_leaves_the_target_bootable() {
    let kept = Kept::new();
    let source = kept.volume(&[(3, 4)]).await;
    kept.make_bootable(&source, json!({"hw_firmware_type": "uefi"})).await;
    let backup = kept.backup(json!({"volume_id": source}), "available").await;
    let old = kept.reimport(&backup, |fields| drop(fields.as_object_mut().expect("an object").remove("boot"))).await;
    assert_eq!(kept.restored(old).await, [(3, 4)]);
    assert_eq!(
        boot(&kept.restore(old, json!({"volume_id": source})).await),
        json!(["true", {"hw_firmware_type": "uefi"}])
    );
}
