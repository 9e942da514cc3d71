//! Writes state versions 8 to 11, for clusters at levels 1 to 4. The order mirrors read_state.rs.

use crate::state::format::volume::Past;
use crate::state::volume::Volume;
use crate::state::{ClusterState, Revised};
use ashlar_types::Level;
use ashlar_types::tagged::is_default;
use serde::Serialize;
use std::collections::BTreeMap;

/// Returns the version and the payload.
pub(in crate::state::format) fn write_state(state: &ClusterState) -> (u16, Vec<u8>) {
    assert!(is_default(&state.history) && is_default(&state.operations) && state.deleted_pools.is_empty(), "U1");
    let levels = [Writer::level_1, Writer::level_2, Writer::level_3, Writer::level_4];
    let (reached, above) = levels.split_at(state.level.0 as usize);
    let write = |sections: &[fn(&mut Writer, &ClusterState)], state: &ClusterState| {
        let mut writer = Writer(Vec::new());
        sections.iter().for_each(|section| section(&mut writer, state));
        writer.0
    };
    assert!(write(above, state) == write(above, &ClusterState::new(state.cluster)), "U1: nothing is left out");
    let version = match state.level {
        Level::ONE => 8,
        Level::TWO => 9,
        Level::THREE => 10,
        _ => 11,
    };
    (version, write(reached, state))
}

/// The flag with which the sections of levels 2 and 3 begin.
const LEVEL_REACHED: bool = true;

struct Writer(Vec<u8>);

impl Writer {
    fn put(&mut self, value: impl Serialize) {
        postcard::to_extend(&value, &mut self.0).expect("maps, strings and numbers in memory always encode");
    }

    /// Writes a map of the records for which `value` returns something.
    fn table<'a, K: Serialize, R, V: Serialize>(
        &mut self,
        records: &'a BTreeMap<K, R>,
        value: impl Fn(&'a R) -> Option<V>,
    ) {
        self.put(records.iter().filter_map(|(key, record)| Some((key, value(record)?))).collect::<Vec<_>>());
    }

    fn level_1(&mut self, state: &ClusterState) {
        let ClusterState { volumes, pools, .. } = state;
        self.put((state.cluster, state.applied, state.view_revision));
        self.table(&state.osds, |Revised { modified, value }| {
            Some((modified, &value.info, value.stopped, &value.replaced))
        });
        self.table(pools, |Revised { modified, value }| Some((modified, &value.info, value.failure_domain)));
        self.put((&state.pgs, volumes.len()));
        volumes.values().for_each(|volume| self.volume(volume));
        self.put((&state.volume_names, &state.layers, &state.gateways, &state.barriers, &state.next));
        self.put((&state.scrubs, &state.merges, state.reserves.modified));
        self.table(volumes, |volume| volume.backing.reserve);
        self.put(&state.reserves.chunks);
        self.table(pools, |pool| pool.value.over_commit);
        self.put((&state.groups, &state.jobs));
        self.table(volumes, |volume| volume.backing.is_eager.then_some(()));
        self.table(volumes, |volume| volume.bin().map(|bin| (bin.deleted_at, bin.expires_at)));
        self.table(pools, |pool| unless_default(&pool.value.retention));
        self.put(&state.wipes);
        self.table(volumes, |volume| volume.mode);
        self.put((&state.records, &state.census.wiping, &state.wiping, &state.places));
    }

    /// Writes the map key and the record.
    fn volume(&mut self, v: &Volume) {
        assert!(v.identity.is_none() && v.owner.is_none() && is_default(&v.properties), "U1");
        self.put((
            v.id(),
            v.id(),
            v.name.as_str(),
            v.size,
            v.backing.pool,
            v.backing.placement_key,
            v.backing.stack_revision,
            v.backing.top,
        ));
        self.table(&v.snapshots, |s| Some((s.id, &s.name, s.layer, s.size, s.taken_at, s.revision)));
        self.put((&v.backing.retiring, v.backing.settled, v.attachments.len()));
        for (key, a) in &v.attachments {
            self.put((key, a.id, &a.gateway, a.snapshot, a.generation, a.shared, a.read_only));
            self.put((a.boot, a.session, a.opened, a.active, &a.replaced));
        }
        self.put((&v.backing.floor, v.backing.barrier, v.backing.origin, &v.backing.clones, v.is_hidden()));
    }

    fn level_2(&mut self, state: &ClusterState) {
        self.put((LEVEL_REACHED, &state.trail, state.classes(), state.scopes()));
        self.put((&state.data_access, &state.recovery, &state.splits));
        self.table(&state.pools, |pool| pool.value.fixed_pgs);
    }

    fn level_3(&mut self, state: &ClusterState) {
        let attachments = state.volumes.values().flat_map(|volume| volume.attachments.values());
        let policies: BTreeMap<_, _> = attachments.filter_map(|a| Some((a.id, a.policy.as_ref()?))).collect();
        self.put((LEVEL_REACHED, policies));
        self.table(&state.volumes, |volume| unless_default(&volume.qos.as_ref()?.limits));
        self.table(&state.volumes, |volume| unless_default(&volume.qos.as_ref()?.share));
        self.put(&state.terms);
        self.table(&state.volumes, Past::of);
        self.table(&state.codings.pgs, |Revised { modified, value }| Some((modified, value.code, &value.positions)));
        self.put(state.codings.modified);
    }

    fn level_4(&mut self, state: &ClusterState) {
        self.put(state.salvaged_pgs());
    }
}

fn unless_default<T: Default + PartialEq>(value: &T) -> Option<&T> {
    (!is_default(value)).then_some(value)
}
