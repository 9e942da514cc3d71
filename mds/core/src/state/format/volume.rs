//! The stored form of the volumes: one flat record for each backing, which is `hidden` if no volume has it.

use super::compact::{self, CompactQos};
use crate::state::keys::volume_keys::KeyRecord;
use crate::state::volumes::backing::{Backing, User};
use crate::state::volumes::deletion::bin::BinRecord;
use crate::state::volumes::fencing::attachment::AttachmentRecord;
use crate::state::volumes::fencing::mode::ModeRecord;
use crate::state::volumes::fencing::span::Span;
use crate::state::volumes::jobs::arrival::Arrival;
use crate::state::volumes::jobs::cutover::Successor;
use crate::state::volumes::layers::snapshot::SnapshotRecord;
use crate::state::volumes::space::reserve::Reserve;
use crate::state::volumes::volume::{Description, Volume};
use crate::state::volumes::volume_table::VolumeTable;
use ashlar_types::control::{BaseLayer, VolumeProperties};
use ashlar_types::owner::Owner;
use ashlar_types::tagged::is_default;
use ashlar_types::view::Floor;
use ashlar_types::{AttachmentId, LayerId, Name, PoolId, Revision, StableId, StackRevision, VolumeId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

/// The field names are short because a snapshot repeats them for up to a million volumes.
#[derive(Serialize, Deserialize)]
struct StoredVolume {
    #[serde(rename = "i")]
    id: VolumeId,
    #[serde(rename = "y", default, skip_serializing_if = "is_default")]
    identity: Option<NonZeroU64>,
    #[serde(rename = "n")]
    name: Name,
    #[serde(rename = "s")]
    size: u64,
    #[serde(rename = "p")]
    pool: PoolId,
    #[serde(rename = "k")]
    placement_key: u64,
    #[serde(rename = "r")]
    stack_revision: StackRevision,
    #[serde(rename = "t")]
    top: LayerId,
    #[serde(rename = "sn", default, skip_serializing_if = "is_default")]
    snapshots: BTreeMap<Name, SnapshotRecord>,
    #[serde(rename = "re", default, skip_serializing_if = "is_default")]
    retiring: BTreeSet<LayerId>,
    #[serde(rename = "e")]
    settled: StackRevision,
    #[serde(rename = "at", default, skip_serializing_if = "is_default")]
    attachments: BTreeMap<AttachmentId, AttachmentRecord>,
    #[serde(rename = "fl", default, skip_serializing_if = "is_default", with = "compact::FloorFields")]
    floor: Floor,
    #[serde(rename = "ba", default, skip_serializing_if = "is_default")]
    barrier: Option<u64>,
    #[serde(rename = "sp", default, skip_serializing_if = "is_default")]
    span: Option<Span>,
    #[serde(rename = "or", default, skip_serializing_if = "is_default")]
    origin: Option<BaseLayer>,
    #[serde(rename = "cl", default, skip_serializing_if = "is_default")]
    clones: BTreeMap<LayerId, BTreeSet<VolumeId>>,
    #[serde(rename = "hi", default, skip_serializing_if = "is_default")]
    hidden: bool,
    #[serde(rename = "bi", default, skip_serializing_if = "is_default")]
    bin: Option<BinRecord>,
    #[serde(rename = "rs", default, skip_serializing_if = "is_default")]
    reserve: Option<Reserve>,
    #[serde(rename = "ea", default, skip_serializing_if = "is_default")]
    is_eager: bool,
    #[serde(rename = "mo", default, skip_serializing_if = "is_default")]
    mode: Option<ModeRecord>,
    #[serde(rename = "wf", default, skip_serializing_if = "is_default")]
    wipe_freed: bool,
    #[serde(rename = "qo", default, skip_serializing_if = "is_default")]
    qos: Option<Box<CompactQos>>,
    #[serde(rename = "pa", default, skip_serializing_if = "is_default")]
    past: Option<Box<Past>>,
    #[serde(rename = "rl", default, skip_serializing_if = "is_default")]
    released: Revision,
    #[serde(rename = "su", default, skip_serializing_if = "is_default")]
    successor: Option<Box<Successor>>,
    #[serde(rename = "mt", default, skip_serializing_if = "is_default")]
    moves_to: Option<VolumeId>,
    #[serde(rename = "ar", default, skip_serializing_if = "is_default")]
    arrival: Option<Box<Arrival>>,
    #[serde(rename = "ke", default, skip_serializing_if = "is_default")]
    key: Option<Box<KeyRecord>>,
    #[serde(rename = "ow", default, skip_serializing_if = "is_default")]
    owner: Option<Box<Owner>>,
    #[serde(rename = "pr", default, skip_serializing_if = "is_default")]
    properties: VolumeProperties,
}

/// Stored only for a volume that has, or has had, a second backing.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Past {
    #[serde(rename = "first_id")]
    pub(super) stable_id: StableId,
    pub(super) formers: BTreeMap<VolumeId, PoolId>,
}

impl Serialize for VolumeTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let store = |(backing, description, volume): (&Backing, &Description, Option<&Volume>)| {
            (backing.id, StoredVolume::new(backing.clone(), description.clone(), volume))
        };
        serializer.collect_map(self.iter().map(store))
    }
}

impl<'de> Deserialize<'de> for VolumeTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<VolumeTable, D::Error> {
        let stored = BTreeMap::<VolumeId, StoredVolume>::deserialize(deserializer)?;
        table(stored.into_values().map(Record::from)).ok_or_else(|| serde::de::Error::custom("inconsistent volumes"))
    }
}

/// A record as it is read. If it is hidden, only the description of its volume counts.
pub(super) struct Record {
    pub(super) backing: Backing,
    pub(super) volume: Volume,
    pub(super) is_hidden: bool,
}

/// `None` if two volumes have one stable id, or a hidden record has what only a volume can have.
pub(super) fn table(records: impl Iterator<Item = Record>) -> Option<VolumeTable> {
    let mut table = VolumeTable::default();
    for Record { backing, volume, is_hidden } in records {
        let is_consistent = if is_hidden {
            let Volume { description, bin, snapshots, attachments, mode, .. } = volume;
            table.insert_backing(Backing { user: User::Nobody(Box::new(description)), ..backing });
            bin.is_none() && snapshots.is_empty() && attachments.is_empty() && mode.is_none()
        } else {
            table.insert_backing(backing);
            table.insert_volume(volume)
        };
        if !is_consistent {
            return None;
        }
    }
    Some(table)
}

impl StoredVolume {
    fn new(backing: Backing, description: Description, volume: Option<&Volume>) -> StoredVolume {
        let Description { stable_id, identity, name, size, qos, released, owner, properties, formers } = description;
        StoredVolume {
            id: backing.id,
            identity,
            name,
            size,
            pool: backing.pool,
            placement_key: backing.placement_key,
            stack_revision: backing.stack_revision,
            top: backing.top,
            snapshots: volume.map(|volume| volume.snapshots.clone()).unwrap_or_default(),
            retiring: backing.retiring,
            settled: backing.settled,
            attachments: volume.map(|volume| volume.attachments.clone()).unwrap_or_default(),
            floor: backing.floor,
            barrier: backing.barrier,
            span: backing.span,
            origin: backing.origin,
            clones: backing.clones,
            hidden: volume.is_none(),
            bin: volume.and_then(|volume| volume.bin),
            reserve: backing.reserve,
            is_eager: backing.is_eager,
            mode: volume.and_then(|volume| volume.mode),
            wipe_freed: backing.wipe_freed,
            qos,
            past: (!formers.is_empty()).then(|| Box::new(Past { stable_id, formers })),
            released,
            successor: backing.successor,
            moves_to: backing.moves_to,
            arrival: backing.arrival,
            key: backing.key,
            owner,
            properties,
        }
    }
}

impl From<StoredVolume> for Record {
    fn from(stored: StoredVolume) -> Record {
        let StoredVolume { id, identity, name, size, qos, released, owner, properties, .. } = stored;
        let first = || Past { stable_id: StableId::of_first(id), formers: BTreeMap::new() };
        let Past { stable_id, formers } = stored.past.map_or_else(first, |past| *past);
        let backing = Backing {
            id,
            user: User::Volume(stable_id),
            pool: stored.pool,
            placement_key: stored.placement_key,
            stack_revision: stored.stack_revision,
            top: stored.top,
            retiring: stored.retiring,
            settled: stored.settled,
            floor: stored.floor,
            barrier: stored.barrier,
            span: stored.span,
            origin: stored.origin,
            clones: stored.clones,
            reserve: stored.reserve,
            is_eager: stored.is_eager,
            wipe_freed: stored.wipe_freed,
            key: stored.key,
            moves_to: stored.moves_to,
            arrival: stored.arrival,
            successor: stored.successor,
        };
        let volume = Volume {
            description: Description { stable_id, identity, name, size, qos, released, owner, properties, formers },
            backing: id,
            bin: stored.bin,
            snapshots: stored.snapshots,
            attachments: stored.attachments,
            mode: stored.mode,
        };
        Record { backing, volume, is_hidden: stored.hidden }
    }
}
