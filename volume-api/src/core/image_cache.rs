//! The image cache (docs/openstack/setup.md): cluster volumes that each hold one image, and whose snapshot new volumes are cloned from.
//! I1: an entry's record is written before its volume is created, and deleted together with it, so no volume leaks.
//! I2: each attempt to fill has a new entry and a new volume, so a worker that was replaced cannot write to one that is in use.
//! I3: an entry is ready only when the whole image has matched its hash and the snapshot is frozen.

use super::image::{Asker, Image};
use super::task::Task;
use super::{Document, Draft, State, Time};
use ashlar_types::{DiskName, Name, SnapshotId};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;

const VOLUME_PREFIX: &str = "image-cache-";

/// Limits for the whole cluster. The default disables the cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    pub images: usize,
    pub gib: u64,
}

impl Limits {
    /// Whether an image may be cached, as far as is known before it is downloaded.
    pub fn allow(&self, image: &Image) -> bool {
        self.images > 0 && expected_gib(image) <= self.gib && fingerprint(image).is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Filling { task: String },
    Ready { snapshot: SnapshotId },
    Evicted,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The name of the cluster's volume, which is also the entry's id.
    pub volume: Name,
    pub image: String,
    pub fingerprint: String,
    pub pool: String,
    /// GiB. An estimate until the volume exists.
    pub size: u64,
    pub status: Status,
    pub used_at: Time,
    /// With the built-in identity, Glance is asked in this user's name whether the image still exists.
    pub used_by: Asker,
}

impl Document for Entry {
    const KIND: &'static str = "cached-image";
    const NAME: &'static str = "Cached image";
    fn id(&self) -> &str {
        self.volume.as_str()
    }
    fn parent(&self) -> Option<&str> {
        Some(&self.image)
    }
}

impl Entry {
    pub fn snapshot(&self) -> DiskName {
        DiskName { volume: self.volume.clone(), snapshot: Some(snapshot_name()) }
    }

    pub fn is_ready(&self) -> bool {
        matches!(self.status, Status::Ready { .. })
    }

    fn is_live(&self, state: &State) -> bool {
        match &self.status {
            Status::Filling { task } => state.get::<Task>(task).is_some(),
            Status::Ready { .. } => true,
            Status::Evicted => false,
        }
    }
}

pub fn volume_name(id: uuid::Uuid) -> Name {
    Name::new(&format!("{VOLUME_PREFIX}{id}")).expect("a UUID is letters, digits and '-'")
}

pub fn snapshot_name() -> Name {
    Name::new("image").expect("a valid name")
}

/// Identifies what a volume would get from an image. `None` if the image must not be cached: without a hash a change of its data
/// would go unnoticed, and an encrypted one must not outlive its key.
pub fn fingerprint(image: &Image) -> Option<String> {
    let algorithm = image.os_hash_algo.as_deref().filter(|name| ["sha256", "sha384", "sha512"].contains(name))?;
    let (hash, size, format) = (image.os_hash_value.as_ref()?, image.size?, image.format().ok()?);
    let is_usable = image.status == "active" && image.encryption_key().is_none();
    is_usable.then(|| format!("{format}:{size}:{algorithm}:{hash}"))
}

pub fn expected_gib(image: &Image) -> u64 {
    image.size.max(image.virtual_size).unwrap_or(0).div_ceil(1 << 30).max(1)
}

/// Returns the entry, ready or being filled, with the same content and pool as `wanted`.
pub fn find<'a>(state: &'a State, wanted: &'a Entry) -> Option<&'a Arc<Entry>> {
    let mut of_image = state.of_parent::<Entry>(&wanted.image);
    of_image.find(|entry| entry.fingerprint == wanted.fingerprint && entry.pool == wanted.pool && entry.is_live(state))
}

/// Puts an entry that is being filled, and evicts what it replaces or displaces. Returns `false`, without a change, if the other
/// entries being filled leave no room.
pub fn admit(draft: &mut Draft<'_>, entry: &Entry, limits: Limits) -> bool {
    let state = draft.state();
    let (outdated, mut kept): (Vec<_>, Vec<_>) = live(state)
        .filter(|other| other.volume != entry.volume)
        .partition(|other| other.is_ready() && other.image == entry.image && other.fingerprint != entry.fingerprint);
    kept.push(entry);
    let displaced = beyond(kept, limits);
    if !displaced.iter().all(|other| other.is_ready()) {
        return false;
    }
    for other in outdated.into_iter().chain(displaced) {
        // Those that do not fit into this transaction are still found by `garbage`.
        if draft.has_room() {
            draft.put(&Entry { status: Status::Evicted, ..other.clone() });
        }
    }
    draft.put(entry);
    true
}

/// Returns the volumes of the entries to delete: evicted and abandoned ones, and those beyond limits that were lowered.
pub fn garbage(state: &State, limits: Limits) -> Vec<Name> {
    let dead = state.all::<Entry>().map(|entry| &**entry).filter(|entry| !entry.is_live(state));
    let excess = beyond(live(state).collect(), limits).into_iter().filter(|entry| entry.is_ready());
    dead.chain(excess).map(|entry| entry.volume.clone()).collect()
}

fn live(state: &State) -> impl Iterator<Item = &Entry> {
    state.all::<Entry>().map(|entry| &**entry).filter(|entry| entry.is_live(state))
}

/// Returns the entries that exceed the limits. Those being filled are kept first, and then the most recently used.
fn beyond(mut entries: Vec<&Entry>, limits: Limits) -> Vec<&Entry> {
    entries.sort_by_key(|entry| (entry.is_ready(), Reverse(entry.used_at)));
    let fitting = entries.iter().take(limits.images).scan(limits.gib, |left, entry| {
        *left = left.checked_sub(entry.size)?;
        Some(())
    });
    let count = fitting.count();
    entries.split_off(count)
}
