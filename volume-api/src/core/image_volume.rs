//! Image volumes, in which Glance's Cinder store keeps images. New volumes are cloned from them instead of downloaded.
//!
//! A tenant can put any metadata on its own volume, and may be allowed to give its own image any location. So a volume
//! is cloned only if the image names the volume, and the volume names the image and its owner.

use super::image::Image;
use super::volume::Status;
use super::{State, Volume, volume_type};
use ashlar_types::Name;
use serde_json::Value;
use std::sync::Arc;

const IMAGE_KEY: &str = "glance_image_id";
const OWNER_KEY: &str = "image_owner";

/// The snapshot that all clones share; one for each would add a layer each time. `None` for any other kind of volume.
pub fn snapshot_name(volume: &Volume) -> Option<Name> {
    Name::new(&format!("image-{}", volume.metadata.get(IMAGE_KEY)?)).ok()
}

/// Returns the volumes that claim to hold the image as a plain disk. Only the image's locations can confirm that.
pub fn candidates(state: &State, image: &Image) -> Vec<Arc<Volume>> {
    let formats = (image.disk_format.as_deref(), image.container_format.as_deref());
    let is_plain = formats == (Some("raw"), Some("bare")) && image.encryption_key().is_none();
    let owner = image.properties.get("owner").and_then(Value::as_str);
    let Some(owner) = owner.filter(|_| is_plain && image.status == "active") else { return Vec::new() };
    let holds_it = |volume: &&Arc<Volume>| {
        let has = |key: &str, value: &str| volume.metadata.get(key).is_some_and(|found| found == value);
        // Glance sets the flag when it has written the whole image.
        volume.is_read_only == Some(true)
            && has(IMAGE_KEY, &image.id)
            && has(OWNER_KEY, owner)
            && matches!(volume.status, Status::Available | Status::Reserved | Status::Attaching | Status::InUse)
            // A clone would inherit these, whatever its own type says.
            && volume.encryption_key_id.is_none()
            && !volume.encrypts
            && !volume_type::of_volume(state, volume).is_some_and(|of| volume_type::is_4kn(of))
    };
    state.all::<Volume>().filter(holds_it).cloned().collect()
}

/// The locations that Glance shows with `show_image_direct_url` or `show_multiple_locations`.
pub fn shown_locations(image: &Image) -> Vec<String> {
    let listed = image.properties.get("locations").and_then(Value::as_array).into_iter().flatten();
    let urls = listed.map(|location| &location["url"]).chain(image.properties.get("direct_url"));
    urls.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Whether a location is `cinder://VOLUME` or `cinder://STORE/VOLUME`.
pub fn is_location_of(url: &str, volume: &Volume) -> bool {
    url.strip_prefix("cinder://").and_then(|rest| rest.rsplit('/').next()) == Some(volume.id.as_str())
}
