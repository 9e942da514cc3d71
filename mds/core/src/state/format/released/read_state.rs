//! Reads state version 11. It keeps most properties of volumes and pools in tables of their own, which are folded into
//! the records here.

use crate::state::format::volume::{Past, Record, table};
use crate::state::placement::osds::osd::OsdRecord;
use crate::state::placement::pools::pool::PoolRecord;
use crate::state::rules::FIRST_LEVEL;
use crate::state::volumes::backing::{Backing, User};
use crate::state::volumes::deletion::bin::BinRecord;
use crate::state::volumes::fencing::attachment::AttachmentRecord;
use crate::state::volumes::layers::snapshot::SnapshotRecord;
use crate::state::volumes::volume::{Description, Volume};
use crate::state::{ClusterState, FormatError, Revised};
use ashlar_types::erasure::Coding;
use ashlar_types::{AttachmentId, Name, VolumeId};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

type Result<T> = std::result::Result<T, FormatError>;
type Records = BTreeMap<VolumeId, Record>;

pub(in crate::state::format) fn read_state(payload: &[u8]) -> Result<ClusterState> {
    let mut reader = Reader { rest: payload };
    let mut state = ClusterState::at_level(reader.take()?, FIRST_LEVEL);
    let mut records = reader.records(&mut state)?;
    reader.volume_tables(&mut state, &mut records)?;
    reader.placement_tables(&mut state)?;
    reader.export_tables(&mut state, &mut records)?;
    reader.codings(&mut state)?;
    state.volumes = table(records.into_values()).ok_or(FormatError::Contradiction { what: "snapshot" })?;
    Ok(state)
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl Reader<'_> {
    fn take<T: DeserializeOwned>(&mut self) -> Result<T> {
        let (value, rest) = postcard::take_from_bytes(self.rest)
            .map_err(|source| FormatError::Contents { what: "snapshot", source })?;
        self.rest = rest;
        Ok(value)
    }

    fn map<K: DeserializeOwned + Ord, V>(&mut self, value: impl Fn(&mut Self) -> Result<V>) -> Result<BTreeMap<K, V>> {
        let mut map = BTreeMap::new();
        for _ in 0..self.take::<usize>()? {
            map.insert(self.take()?, value(self)?);
        }
        Ok(map)
    }

    /// Reads a table, and stores each value in the record with the same key. A set is a table of `()`.
    fn fold<K: DeserializeOwned + Ord, R, V: DeserializeOwned>(
        &mut self,
        records: &mut BTreeMap<K, R>,
        store: impl Fn(&mut R, V),
    ) -> Result<()> {
        for (key, value) in self.take::<Vec<(K, V)>>()? {
            // An entry without a record had no effect, since ids are never reused.
            if let Some(record) = records.get_mut(&key) {
                store(record, value);
            }
        }
        Ok(())
    }

    fn records(&mut self, state: &mut ClusterState) -> Result<Records> {
        (state.applied, state.view_revision) = self.take()?;
        state.osds = self.map(|reader| {
            let (modified, info, stopped, replaced) = reader.take()?;
            Ok(Revised { modified, value: OsdRecord::new(info, stopped, replaced) })
        })?;
        state.pools = self.map(|reader| {
            let (modified, info, domain) = reader.take()?;
            Ok(Revised { modified, value: PoolRecord::new(info, domain) })
        })?;
        state.pgs = self.take()?;
        let records = self.map(Self::volume)?;
        let _derived_names: Vec<(Name, VolumeId)> = self.take()?;
        (state.layers, state.gateways, state.barriers) = self.take()?;
        (state.next, state.scrubs, state.merges) = self.take()?;
        Ok(records)
    }

    fn volume(&mut self) -> Result<Record> {
        let (id, name, size, pool, placement_key, stack_revision, top) = self.take()?;
        let mut volume = Volume::new(Description::new(id, name, size), id);
        let mut backing = Backing::new(id, User::Volume(volume.stable_id), pool, placement_key, top);
        backing.stack_revision = stack_revision;
        volume.snapshots = self.map(|reader| {
            let (id, name, layer, size, taken_at, revision) = reader.take()?;
            Ok(SnapshotRecord { id, name, layer, size, taken_at, revision, owner: None, run: None })
        })?;
        (backing.retiring, backing.settled) = self.take()?;
        volume.attachments = self.map(Self::attachment)?;
        (backing.floor, backing.barrier, backing.origin, backing.clones) = self.take()?;
        Ok(Record { backing, volume, is_hidden: self.take()? })
    }

    fn attachment(&mut self) -> Result<AttachmentRecord> {
        let (id, gateway, snapshot) = self.take()?;
        let (generation, shared, read_only, boot, session, opened, active, replaced) = self.take()?;
        Ok(AttachmentRecord {
            overwrites: false,
            local_users: Vec::new(),
            tenure: 0,
            id,
            gateway,
            snapshot,
            generation,
            shared,
            read_only,
            boot,
            session,
            opened,
            active,
            replaced,
            policy: None,
        })
    }

    fn volume_tables(&mut self, state: &mut ClusterState, records: &mut Records) -> Result<()> {
        let pools = &mut state.pools;
        state.reserves.modified = self.take()?;
        self.fold(records, |it, reserve| it.backing.reserve = Some(reserve))?;
        state.reserves.chunks = self.take()?;
        self.fold(pools, |pool, ratio| pool.value.over_commit = Some(ratio))?;
        (state.groups, state.jobs) = self.take()?;
        self.fold(records, |it, ()| it.backing.is_eager = true)?;
        self.fold(records, |it, (deleted_at, expires_at)| {
            it.volume.bin = Some(BinRecord::new(deleted_at, expires_at))
        })?;
        self.fold(pools, |pool, seconds| pool.value.retention = seconds)?;
        state.wipes = self.take()?;
        self.fold(records, |it, mode| it.volume.mode = Some(mode))?;
        state.records = self.take()?;
        self.fold(records, |it, ()| it.backing.wipe_freed = true)?;
        state.wiping = self.take()?;
        Ok(())
    }

    fn placement_tables(&mut self, state: &mut ClusterState) -> Result<()> {
        state.places = self.take()?;
        let _always_true: bool = self.take()?;
        state.trail = self.take()?;
        self.fold(&mut state.osds, |osd, class| osd.value.class = Some(class))?;
        self.fold(&mut state.pools, |pool, scope| pool.value.scope = scope)?;
        (state.data_access, state.recovery, state.splits) = self.take()?;
        self.fold(&mut state.pools, |pool, count| pool.value.fixed_pgs = Some(count))
    }

    /// Export policies, QoS and former backings.
    fn export_tables(&mut self, state: &mut ClusterState, records: &mut Records) -> Result<()> {
        let _always_true: bool = self.take()?;
        let mut attachments: BTreeMap<AttachmentId, _> =
            records.values_mut().flat_map(|it| it.volume.attachments.values_mut()).map(|a| (a.id, a)).collect();
        self.fold(&mut attachments, |attachment, policy| attachment.policy = Some(policy))?;
        self.fold(records, |it, limits| it.volume.qos.get_or_insert_default().limits = limits)?;
        self.fold(records, |it, share| it.volume.qos.get_or_insert_default().share = share)?;
        state.terms = self.take()?;
        self.fold(records, |it, past: Past| (it.volume.stable_id, it.volume.formers) = (past.stable_id, past.formers))
    }

    fn codings(&mut self, state: &mut ClusterState) -> Result<()> {
        state.codings.pgs = self.map(|reader| {
            let (modified, code, positions) = reader.take()?;
            Ok(Revised { modified, value: Coding { code, positions, is_salvaged: false } })
        })?;
        state.codings.modified = self.take()?;
        self.fold(&mut state.codings.pgs, |coding, ()| coding.value.is_salvaged = true)
    }
}
