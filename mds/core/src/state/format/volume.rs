//! The stored form of a volume: one flat record with its backing.

use super::compact::{self, CompactQos};
use crate::state::arrival::Arrival;
use crate::state::attachment::AttachmentRecord;
use crate::state::backing::Backing;
use crate::state::bin::BinRecord;
use crate::state::cutover::Successor;
use crate::state::mode::ModeRecord;
use crate::state::reserve::Reserve;
use crate::state::snapshot::SnapshotRecord;
use crate::state::span::Span;
use crate::state::volume::{Life, Volume};
use crate::state::volume_keys::KeyRecord;
use ashlar_types::control::{BaseLayer, VolumeProperties};
use ashlar_types::owner::Owner;
use ashlar_types::tagged::is_default;
use ashlar_types::view::Floor;
use ashlar_types::{AttachmentId, LayerId, Name, PoolId, Revision, StableId, StackRevision, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

/// The field names are short because a snapshot repeats them for up to a million volumes.
#[derive(Serialize, Deserialize)]
pub(in crate::state) struct StoredVolume {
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

impl Past {
    fn of(volume: &Volume) -> Option<Past> {
        (!volume.formers.is_empty()).then(|| Past { stable_id: volume.stable_id, formers: volume.formers.clone() })
    }
}

impl From<Volume> for StoredVolume {
    fn from(volume: Volume) -> StoredVolume {
        let (hidden, bin, past) = (volume.is_hidden(), volume.bin().copied(), Past::of(&volume).map(Box::new));
        StoredVolume {
            id: volume.backing.id,
            identity: volume.identity,
            name: volume.name,
            size: volume.size,
            pool: volume.backing.pool,
            placement_key: volume.backing.placement_key,
            stack_revision: volume.backing.stack_revision,
            top: volume.backing.top,
            snapshots: volume.snapshots,
            retiring: volume.backing.retiring,
            settled: volume.backing.settled,
            attachments: volume.attachments,
            floor: volume.backing.floor,
            barrier: volume.backing.barrier,
            span: volume.backing.span,
            origin: volume.backing.origin,
            clones: volume.backing.clones,
            hidden,
            bin,
            reserve: volume.backing.reserve,
            is_eager: volume.backing.is_eager,
            mode: volume.mode,
            wipe_freed: volume.wipe_freed,
            qos: volume.qos,
            past,
            released: volume.released,
            successor: volume.backing.successor,
            moves_to: volume.backing.moves_to,
            arrival: volume.backing.arrival,
            key: volume.backing.key,
            owner: volume.owner,
            properties: volume.properties,
        }
    }
}

impl TryFrom<StoredVolume> for Volume {
    type Error = &'static str;

    fn try_from(stored: StoredVolume) -> Result<Volume, Self::Error> {
        let life = match (stored.hidden, stored.bin) {
            (false, None) => Life::Listed,
            (false, Some(bin)) => Life::InBin(bin),
            (true, None) => Life::Hidden,
            (true, Some(_)) => return Err("a volume in the bin is hidden"),
        };
        let first = || Past { stable_id: StableId::of_first(stored.id), formers: BTreeMap::new() };
        let Past { stable_id, formers } = stored.past.map_or_else(first, |past| *past);
        let backing = Backing {
            id: stored.id,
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
            key: stored.key,
            moves_to: stored.moves_to,
            arrival: stored.arrival,
            successor: stored.successor,
        };
        Ok(Volume {
            stable_id,
            life,
            formers,
            backing,
            identity: stored.identity,
            name: stored.name,
            size: stored.size,
            snapshots: stored.snapshots,
            attachments: stored.attachments,
            mode: stored.mode,
            wipe_freed: stored.wipe_freed,
            qos: stored.qos,
            released: stored.released,
            owner: stored.owner,
            properties: stored.properties,
        })
    }
}
