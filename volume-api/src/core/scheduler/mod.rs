//! Which pool a new volume goes to: filters say where it can be, a weigher which of these is best. What pools report may be a second
//! old; the cluster itself refuses what would be too much.

mod capability;
mod zone;

pub use capability::{Capabilities, Capability, Protocol, requires};
pub use zone::{ZONE, zone, zones_of_pool};

use super::volume_type::{Specs, VolumeType, provision};
use super::{State, Volume, service};
use ashlar_types::control::{OverCommit, PoolSpace, Provision};
use ashlar_types::erasure::Code;
use ashlar_types::layout::{FailureDomain, Layout, Out};
use ashlar_types::view::PoolInfo;
use ashlar_types::{Name, OsdId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const GIB: u64 = 1 << 30;

/// A pool as it reports itself. Bytes are those of volumes: of what the OSDs have, one copy counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    pub name: Name,
    pub total: u64,
    pub free: u64,
    /// The sizes of its volumes.
    pub promised: u64,
    pub over_commit: Option<OverCommit>,
    /// The availability zones that it serves; never empty.
    pub zones: Vec<String>,
    /// On which it may keep data.
    pub hosts: BTreeSet<String>,
    pub class: Option<Name>,
    pub failure_domain: FailureDomain,
    /// `None`: it is replicated.
    pub code: Option<Code>,
    /// The clusters to which its volumes can be mirrored.
    pub peers: Vec<String>,
    /// Whether the data of its volumes follows their gateways.
    pub is_local: bool,
    /// Whether it protects data less than the default pool does, so that a volume's type has to ask for it.
    pub is_less_safe: bool,
}

impl Pool {
    /// `code`: of an erasure-coded pool. `hosts`: of all OSDs.
    pub fn new(
        info: &PoolInfo,
        code: Option<Code>,
        space: &PoolSpace,
        layout: &Layout,
        hosts: &BTreeMap<OsdId, String>,
        peers: &[String],
    ) -> Pool {
        let is_used = |osd: OsdId| layout.place(osd).out != Some(Out::Removed) && layout.admits(info.id, osd);
        let usable = |raw: u64| raw / u64::from(info.replicas).max(1) * u64::from(code.map_or(1, Code::data));
        let used = &space.used;
        let taken = [used.live, used.snapshots, used.shared, used.garbage, used.reserved];
        let taken = taken.into_iter().fold(0, u64::saturating_add);
        Pool {
            name: info.name.clone(),
            total: usable(space.capacity),
            free: usable(space.capacity.saturating_sub(taken)),
            promised: usable(space.provisioned),
            over_commit: space.over_commit,
            code,
            peers: peers.to_vec(),
            is_local: false,
            is_less_safe: false,
            zones: zones_of_pool(layout, info.id),
            hosts: hosts.iter().filter(|(osd, _)| is_used(**osd)).map(|(_, host)| host.clone()).collect(),
            class: layout.scope(info.id).class,
            failure_domain: layout.domains.get(&info.id).copied().unwrap_or(FailureDomain::Host),
        }
    }

    /// Whether it has all that these specs ask for.
    pub fn can(&self, specs: &Specs) -> bool {
        capability::satisfies(&self.capabilities(), specs)
    }

    /// What types can ask for, and administrators see.
    pub fn capabilities(&self) -> Capabilities {
        let text = |text: &str| Capability::Text(text.to_owned());
        let gigabytes = |bytes: u64| Capability::Number(bytes as f64 / GIB as f64);
        let mut all = BTreeMap::from([
            ("volume_backend_name", text(self.name.as_str())),
            ("pool_name", text(self.name.as_str())),
            ("failure_domain", text(self.failure_domain.word())),
            ("vendor_name", text("Ashlar")),
            ("driver_version", text(ashlar_types::VERSION)),
            ("storage_protocol", Capability::Texts(["nbd", "iSCSI", "NVMe-TCP"].map(str::to_owned).into())),
            ("backend_state", text("up")),
            ("total_capacity_gb", gigabytes(self.total)),
            ("free_capacity_gb", gigabytes(self.free)),
            ("provisioned_capacity_gb", gigabytes(self.promised)),
            ("allocated_capacity_gb", gigabytes(self.promised)),
            ("reserved_percentage", Capability::Number(0.0)),
            ("thin_provisioning_support", Capability::Flag(true)),
            ("thick_provisioning_support", Capability::Flag(true)),
            ("cacheable", Capability::Flag(true)),
            ("multiattach", Capability::Flag(true)),
            ("online_extend_support", Capability::Flag(true)),
            ("consistent_group_snapshot_enabled", Capability::Flag(true)),
            ("QoS_support", Capability::Flag(true)),
        ]);
        all.extend(self.class.iter().map(|class| ("device_class", text(class.as_str()))));
        all.insert("data_locality", Capability::Flag(self.is_local));
        all.insert("less_safe", Capability::Flag(self.is_less_safe));
        all.insert("erasure_coded", Capability::Flag(self.code.is_some()));
        all.extend(self.code.iter().map(|code| ("erasure_code", text(&code.to_string()))));
        for key in ["replication_enabled", "group_replication_enabled", "consistent_group_replication_enabled"] {
            all.insert(key, Capability::Optional(!self.peers.is_empty()));
        }
        if !self.peers.is_empty() {
            all.insert("replication_type", Capability::List(vec!["async".to_owned()]));
            all.insert("replication_targets", Capability::List(self.peers.clone()));
        }
        if let Some(ratio) = self.over_commit {
            all.insert("max_over_subscription_ratio", Capability::Number(f64::from(ratio.0) / 100.0));
        }
        all
    }
}

/// Where a volume is to be, seen from others: their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hints {
    pub same_host: Vec<String>,
    pub different_host: Vec<String>,
}

#[derive(Debug)]
pub struct Wish<'a> {
    pub volume_type: &'a VolumeType,
    /// Bytes.
    pub size: u64,
    pub hints: &'a Hints,
    /// `None`: any that the type allows.
    pub zone: Option<&'a str>,
}

/// `None`: nothing fits.
pub fn choose<'p>(state: &State, pools: &'p [Pool], wish: &Wish<'_>) -> Option<&'p Pool> {
    let open = pools.iter().filter(|pool| is_open(pools, pool, wish.volume_type));
    open.filter(|pool| fits(state, pools, pool, wish)).max_by_key(|pool| weight(pool))
}

/// A less safe pool takes only the volumes of a type that names it, or that asks for something which no safe pool has.
/// That a safe pool is full or disabled, or that a tenant asks for a zone or gives a hint, opens no other.
fn is_open(pools: &[Pool], pool: &Pool, volume_type: &VolumeType) -> bool {
    let suits = |safe: &Pool| {
        capability::suits(&safe.capabilities(), &volume_type.extra_specs) && safe.zone_for(volume_type, None).is_some()
    };
    !pool.is_less_safe
        || capability::names_pools(&volume_type.extra_specs)
        || !pools.iter().any(|other| !other.is_less_safe && suits(other))
}

/// Whether data that is in `pool` with the type `old` has to leave it for the type `new`, which promises a safer pool.
pub fn is_too_unsafe_for(pools: &[Pool], pool: &str, old: Option<&VolumeType>, new: &VolumeType) -> bool {
    let Some(pool) = pools.iter().find(|candidate| candidate.name.as_str() == pool) else { return false };
    !is_open(pools, pool, new) && old.is_some_and(|old| is_open(pools, pool, old))
}

/// `pools`: all, among which are those of the volumes that hints name.
pub fn fits(state: &State, pools: &[Pool], pool: &Pool, wish: &Wish<'_>) -> bool {
    !service::is_disabled(state, &service::backend(pool.name.as_str()))
        && has_room(pool, wish.size, provision(wish.volume_type))
        && capability::satisfies(&pool.capabilities(), &wish.volume_type.extra_specs)
        && is_where_hinted(state, pools, pool, wish.hints)
        && pool.zone_for(wish.volume_type, wish.zone).is_some()
}

/// Whether a volume that is in this pool may have a type there.
pub fn can_stay(state: &State, pools: &[Pool], pool: &str, volume_type: &VolumeType) -> bool {
    let own = pools.iter().find(|candidate| candidate.name.as_str() == pool);
    // It has its room already.
    let wish = Wish { volume_type, size: 0, hints: &Hints::default(), zone: None };
    own.is_some_and(|own| fits(state, pools, own, &wish))
}

/// Most of all free space, then least promised; names settle the rest.
fn weight(pool: &Pool) -> (u64, Reverse<u64>, Reverse<&str>) {
    (pool.free, Reverse(pool.promised), Reverse(pool.name.as_str()))
}

/// What is kept free at once needs real space; otherwise only the pool's promises are limited, if at all.
fn has_room(pool: &Pool, size: u64, provision: Provision) -> bool {
    let may_promise = pool.over_commit.is_none_or(|ratio| pool.promised.saturating_add(size) <= ratio.of(pool.total));
    may_promise && (provision == Provision::Thin || size <= pool.free)
}

/// A volume is spread over all hosts of its pool. So two fail together in pools on the same hosts, and apart only in pools that have no host in common.
fn is_where_hinted(state: &State, pools: &[Pool], pool: &Pool, hints: &Hints) -> bool {
    let pool_of = |id: &String| {
        let volume = state.get::<Volume>(id)?;
        pools.iter().find(|other| other.name.as_str() == volume.pool)
    };
    let is_with = hints.same_host.iter().filter_map(pool_of).any(|other| other.hosts == pool.hosts);
    let is_apart = hints
        .different_host
        .iter()
        .filter_map(pool_of)
        .all(|other| other.name != pool.name && other.hosts.is_disjoint(&pool.hosts));
    (hints.same_host.is_empty() || is_with) && is_apart
}

#[cfg(test)]
mod tests;
