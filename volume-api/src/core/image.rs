//! Images, as the image service tells them: what of them becomes a volume, and what a volume keeps of them.

use super::Fault;
use ashlar_images::ImageFormat;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

const GIB: u64 = 1 << 30;
/// What a volume keeps of an image's properties, in bytes of its record: as much as anybody ever gave one, and less than a record may have.
const PROPERTIES_BYTES_MAX: usize = 64 << 10;
/// Whose names begin so is the image service's own business.
const RESERVED: [&str; 4] = ["os_glance", "img_signature", "signature_verified", ENCRYPTION_KEY];
/// Properties of images that are encrypted, as Cinder gives them: their key, and when the image service deletes that.
const ENCRYPTION_KEY: &str = "cinder_encryption_key";
const ENCRYPTION_KEY_ID: &str = "cinder_encryption_key_id";
const ENCRYPTION_KEY_END: &str = "cinder_encryption_key_deletion_policy";
/// What belongs to every image, and not to what it is about.
const OF_EACH_IMAGE: [&str; 13] = [
    "owner",
    "visibility",
    "os_hidden",
    "virtual_size",
    "created_at",
    "updated_at",
    "tags",
    "direct_url",
    "locations",
    "self",
    "file",
    "schema",
    "stores",
];

/// Who has asked for what goes on in the background.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asker {
    pub user: String,
    pub project: String,
    /// For messages about what comes of it.
    pub request: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Image {
    pub id: String,
    pub name: Option<String>,
    pub status: String,
    /// Bytes. `None` before it has any.
    pub size: Option<u64>,
    /// Of the disk in it, where that is known.
    pub virtual_size: Option<u64>,
    /// GiB.
    #[serde(default)]
    pub min_disk: u64,
    /// MiB.
    #[serde(default)]
    pub min_ram: u64,
    pub disk_format: Option<String>,
    pub container_format: Option<String>,
    /// MD5.
    pub checksum: Option<String>,
    pub os_hash_algo: Option<String>,
    pub os_hash_value: Option<String>,
    #[serde(default)]
    pub protected: bool,
    /// What else it has: properties that somebody gave it.
    #[serde(flatten)]
    pub properties: BTreeMap<String, Value>,
}

impl Image {
    /// Whether it can become a volume of so many GiB.
    pub fn check(&self, size: u64) -> Result<(), Fault> {
        let invalid = |why: String| Err(Fault::bad_request(format!("Invalid input received: {why}")));
        let gib = |bytes: u64| bytes.div_ceil(GIB);
        if self.status != "active" {
            return invalid(format!("Image {} is not active.", self.id));
        }
        let image_size = match self.size {
            None | Some(0) => return Err(self.unacceptable("it has no data.")),
            Some(size) => gib(size),
        };
        if image_size > size {
            return invalid(format!("Size of specified image {image_size}GB is larger than volume size {size}GB."));
        }
        if size < self.min_disk {
            return invalid(format!(
                "Volume size {size}GB cannot be smaller than the image minDisk size {}GB.",
                self.min_disk
            ));
        }
        let virtual_size = gib(self.virtual_size.unwrap_or(0));
        if virtual_size > size {
            return Err(self.unacceptable(&format!(
                "Image virtual size is {virtual_size}GB and doesn't fit in a volume of size {size}GB."
            )));
        }
        self.format().map(drop)
    }

    /// The format of the disk, inside the archive or the compression that the image may have.
    pub fn format(&self) -> Result<ImageFormat, Fault> {
        if self.container_format.as_deref() == Some("docker") {
            return Err(self.unacceptable("container format docker does not contain a disk image."));
        }
        match self.disk_format.as_deref().unwrap_or("none") {
            "raw" | "iso" | "ami" => Ok(ImageFormat::Raw),
            "qcow2" => Ok(ImageFormat::Qcow2),
            "vmdk" => Ok(ImageFormat::Vmdk),
            "vhd" => Ok(ImageFormat::Vhd),
            "vhdx" => Ok(ImageFormat::Vhdx),
            "vdi" => Ok(ImageFormat::Vdi),
            other => Err(self.unacceptable(&format!(
                "disk format {other} is not supported; use raw, iso, qcow2, vmdk, vhd, vhdx or vdi."
            ))),
        }
    }

    fn unacceptable(&self, why: &str) -> Fault {
        Fault::bad_request(format!("Image {} is unacceptable: {why}", self.id))
    }

    /// What a volume keeps that is made from it. Clients of the compute service look there for how to boot it.
    pub fn metadata(&self) -> BTreeMap<String, String> {
        let mut metadata = BTreeMap::new();
        let mut left = PROPERTIES_BYTES_MAX;
        for (key, value) in self.own_properties() {
            let written = [key, value].map(|text| Value::from(text).to_string().len());
            let Some(rest) = left.checked_sub(written.iter().sum()) else { continue };
            left = rest;
            metadata.insert(key.to_owned(), value.to_owned());
        }
        let number = |number: u64| Some(number.to_string());
        let fields = [
            ("image_id", Some(self.id.clone())),
            ("image_name", self.name.clone().filter(|name| !name.is_empty())),
            ("checksum", self.checksum.clone()),
            ("container_format", self.container_format.clone()),
            ("disk_format", self.disk_format.clone()),
            ("min_disk", number(self.min_disk)),
            ("min_ram", number(self.min_ram)),
            ("size", self.size.and_then(number)),
        ];
        metadata.extend(fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
        metadata
    }

    fn own_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        let is_own = |key: &str| !OF_EACH_IMAGE.contains(&key) && !is_reserved(key);
        let properties = self.properties.iter().filter(move |(key, _)| is_own(key));
        properties.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
    }

    /// Which volumes made from it are to have, unless somebody asks for another.
    pub fn volume_type(&self) -> Option<&str> {
        self.properties.get("cinder_img_volume_type")?.as_str()
    }

    /// With which it is encrypted: it was made of such a volume.
    pub fn encryption_key(&self) -> Option<&str> {
        self.properties.get(ENCRYPTION_KEY_ID)?.as_str()
    }

    /// The compute service makes images of servers that boot from volumes: they are empty, and name the snapshot of the boot volume.
    pub fn snapshot_id(&self) -> Option<String> {
        let mapping: Vec<Device> = serde_json::from_str(self.properties.get("block_device_mapping")?.as_str()?).ok()?;
        let is_boot = |d: &Device| d.boot_index == Some(0) && d.source_type.as_deref() == Some("snapshot");
        mapping.into_iter().find(is_boot)?.snapshot_id
    }
}

fn is_reserved(key: &str) -> bool {
    RESERVED.iter().any(|reserved| key.starts_with(reserved))
}

#[derive(Deserialize)]
struct Device {
    boot_index: Option<i64>,
    source_type: Option<String>,
    snapshot_id: Option<String>,
}

/// What is said of an image that is made of an encrypted volume.
pub fn encrypted_with(key_id: &str) -> [(String, String); 2] {
    [(ENCRYPTION_KEY_ID, key_id), (ENCRYPTION_KEY_END, "on_image_deletion")].map(|(k, v)| (k.to_owned(), v.to_owned()))
}

/// What an image gets of a volume's image metadata: what was said of the first image's content holds for this one too.
pub fn passed_on(metadata: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
    const OF_THE_OLD_IMAGE: [&str; 9] = [
        "image_id",
        "image_name",
        "checksum",
        "container_format",
        "disk_format",
        "min_disk",
        "min_ram",
        "name",
        "size",
    ];
    metadata.iter().filter(|(key, _)| !OF_THE_OLD_IMAGE.contains(&key.as_str()) && !is_reserved(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn image(fields: Value) -> Image {
        let mut whole = json!({
            "id": "i", "name": "debian", "status": "active", "size": 3 * GIB, "virtual_size": 4 * GIB, "min_disk": 5,
            "min_ram": 512, "disk_format": "qcow2", "container_format": "bare", "checksum": "c", "os_hash_algo": "sha512",
            "os_hash_value": "h", "visibility": "public", "protected": false, "os_hidden": false, "owner": "o", "tags": [],
            "created_at": "2026-01-01T00:00:00Z", "updated_at": "2026-01-01T00:00:00Z", "self": "/v2/images/i",
            "file": "/v2/images/i/file", "schema": "/v2/schemas/image", "stores": "ceph", "hw_disk_bus": "scsi",
            "os_glance_importing_to_stores": "",
        });
        whole.as_object_mut().expect("an object").extend(fields.as_object().expect("an object").clone());
        serde_json::from_value(whole).expect("as Glance tells it")
    }

    #[test]
    fn a_volume_holds_the_image_and_the_disk_in_it() {
        assert_eq!(image(json!({})).check(5), Ok(()));
        let refused = |fields: Value, size: u64| image(fields).check(size).expect_err("refused").message;
        assert!(refused(json!({"status": "queued", "size": null}), 9).contains("is not active"));
        assert!(refused(json!({"size": 0}), 9).contains("no data"));
        assert!(refused(json!({}), 2).contains("Size of specified image 3GB"));
        assert!(refused(json!({}), 4).contains("minDisk size 5GB"));
        assert!(refused(json!({"min_disk": 0}), 3).contains("virtual size is 4GB"));
        assert!(refused(json!({"disk_format": "ploop"}), 5).contains("ploop"));
        assert!(refused(json!({"container_format": "docker"}), 5).contains("docker"));
        assert_eq!(image(json!({"disk_format": "vmdk", "container_format": "ova"})).format(), Ok(ImageFormat::Vmdk));
        assert_eq!(image(json!({"disk_format": "iso"})).format(), Ok(ImageFormat::Raw));
    }

    #[test]
    fn a_volume_keeps_what_is_said_of_the_content() {
        let expected = [
            ("checksum", "c"),
            ("container_format", "bare"),
            ("disk_format", "qcow2"),
            ("hw_disk_bus", "scsi"),
            ("image_id", "i"),
            ("image_name", "debian"),
            ("min_disk", "5"),
            ("min_ram", "512"),
            ("size", "3221225472"),
        ];
        // In JSON a control character has six.
        let large = json!({"large": "x".repeat(PROPERTIES_BYTES_MAX), "odd": "\u{1}".repeat(PROPERTIES_BYTES_MAX / 2)});
        let metadata = image(large).metadata();
        assert!(metadata.iter().map(|(key, value)| (key.as_str(), value.as_str())).eq(expected), "{metadata:?}");
        assert_eq!(passed_on(&metadata).map(|(key, _)| key).collect::<Vec<_>>(), ["hw_disk_bus"]);
    }

    #[test]
    fn an_image_of_a_server_names_a_snapshot() {
        let mapping = r#"[{"boot_index": null}, {"boot_index": 0, "source_type": "snapshot", "snapshot_id": "s"}]"#;
        assert_eq!(image(json!({"block_device_mapping": mapping})).snapshot_id().as_deref(), Some("s"));
        assert_eq!(image(json!({"block_device_mapping": "[]"})).snapshot_id(), None);
    }
}
