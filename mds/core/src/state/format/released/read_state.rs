//! Reads state version 11. It keeps most properties of volumes and pools in tables of their own, which are folded into
//! the records here.

use crate::state::format::fields::Source;
use crate::state::format::volume::{Past, Record, table};
use crate::state::placement::osds::osd::OsdRecord;
use crate::state::placement::pgs::coded::Codings;
use crate::state::placement::pools::pool::PoolRecord;
use crate::state::placement::{Osds, Pools};
use crate::state::rules::FIRST_LEVEL;
use crate::state::volumes::backing::{Backing, User};
use crate::state::volumes::deletion::bin::BinRecord;
use crate::state::volumes::fencing::attachment::AttachmentRecord;
use crate::state::volumes::layers::snapshot::SnapshotRecord;
use crate::state::volumes::space::reserve::Reserves;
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
    let (mut osds, mut pools) = (Osds::new(), Pools::new());
    let mut records = reader.records(&mut state, &mut osds, &mut pools)?;
    let reserves = reader.volume_tables(&mut state, &mut records, &mut pools)?;
    reader.placement_tables(&mut state, &mut osds, &mut pools)?;
    reader.export_tables(&mut state, &mut records)?;
    state.placement.load_converted(osds, pools, reader.codings()?);
    let table = table(records.into_values()).ok_or(FormatError::Contradiction { what: "snapshot" })?;
    state.volumes.load_converted(table, reserves);
    Ok(state)
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl Source for Reader<'_> {
    type Error = FormatError;

    fn take<T: DeserializeOwned>(&mut self) -> Result<T> {
        let (value, rest) = postcard::take_from_bytes(self.rest)
            .map_err(|source| FormatError::Contents { what: "snapshot", source })?;
        self.rest = rest;
        Ok(value)
    }
}

impl Reader<'_> {
    /// Reads fields of the state that have the same type in this version.
    fn fields(&mut self, state: &mut ClusterState, names: &[&str]) -> Result<()> {
        for name in names {
            let is_read = state.read_any(name, self)?;
            assert!(is_read, "the state has a field {name}");
        }
        Ok(())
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

    fn records(&mut self, state: &mut ClusterState, osds: &mut Osds, pools: &mut Pools) -> Result<Records> {
        self.fields(state, &["applied", "view_revision"])?;
        *osds = self.map(|reader| {
            let (modified, info, stopped, replaced) = reader.take()?;
            Ok(Revised { modified, value: OsdRecord::new(info, stopped, replaced) })
        })?;
        *pools = self.map(|reader| {
            let (modified, info, domain) = reader.take()?;
            Ok(Revised { modified, value: PoolRecord::new(info, domain) })
        })?;
        self.fields(state, &["pgs"])?;
        let records = self.map(Self::volume)?;
        let _derived_names: Vec<(Name, VolumeId)> = self.take()?;
        self.fields(state, &["layers", "gateways", "barriers"])?;
        self.fields(state, &["next", "scrubs", "merges"])?;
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

    fn volume_tables(
        &mut self,
        state: &mut ClusterState,
        records: &mut Records,
        pools: &mut Pools,
    ) -> Result<Reserves> {
        let mut reserves = Reserves { modified: self.take()?, ..Reserves::default() };
        self.fold(records, |it, reserve| it.backing.reserve = Some(reserve))?;
        reserves.chunks = self.take()?;
        self.fold(pools, |pool, ratio| pool.value.over_commit = Some(ratio))?;
        self.fields(state, &["groups", "jobs"])?;
        self.fold(records, |it, ()| it.backing.is_eager = true)?;
        self.fold(records, |it, (deleted_at, expires_at)| {
            it.volume.bin = Some(BinRecord::new(deleted_at, expires_at))
        })?;
        self.fold(pools, |pool, seconds| pool.value.retention = seconds)?;
        self.fields(state, &["wipes"])?;
        self.fold(records, |it, mode| it.volume.mode = Some(mode))?;
        self.fields(state, &["records"])?;
        self.fold(records, |it, ()| it.backing.wipe_freed = true)?;
        self.fields(state, &["wiping"])?;
        Ok(reserves)
    }

    fn placement_tables(&mut self, state: &mut ClusterState, osds: &mut Osds, pools: &mut Pools) -> Result<()> {
        self.fields(state, &["places"])?;
        let _always_true: bool = self.take()?;
        self.fields(state, &["trail"])?;
        self.fold(osds, |osd, class| osd.value.class = Some(class))?;
        self.fold(pools, |pool, scope| pool.value.scope = scope)?;
        self.fields(state, &["data_access", "recovery", "splits"])?;
        self.fold(pools, |pool, count| pool.value.fixed_pgs = Some(count))
    }

    /// Export policies, QoS and former backings.
    fn export_tables(&mut self, state: &mut ClusterState, records: &mut Records) -> Result<()> {
        let _always_true: bool = self.take()?;
        let mut attachments: BTreeMap<AttachmentId, _> =
            records.values_mut().flat_map(|it| it.volume.attachments.values_mut()).map(|a| (a.id, a)).collect();
        self.fold(&mut attachments, |attachment, policy| attachment.policy = Some(policy))?;
        self.fold(records, |it, limits| it.volume.qos.get_or_insert_default().limits = limits)?;
        self.fold(records, |it, share| it.volume.qos.get_or_insert_default().share = share)?;
        self.fields(state, &["terms"])?;
        self.fold(records, |it, past: Past| (it.volume.stable_id, it.volume.formers) = (past.stable_id, past.formers))
    }

    fn codings(&mut self) -> Result<Codings> {
        let pgs = self.map(|reader| {
            let (modified, code, positions) = reader.take()?;
            Ok(Revised { modified, value: Coding { code, positions, is_salvaged: false } })
        })?;
        let mut codings = Codings { pgs, modified: self.take()? };
        self.fold(&mut codings.pgs, |coding, ()| coding.value.is_salvaged = true)?;
        Ok(codings)
    }
}
